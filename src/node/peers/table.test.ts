// What follows from the record of a peer.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { oldestGeneration } from '../../base/release.ts';
import { takesCalls } from './calls.ts';
import { noteDisconnected, tryNoteConnected } from './contact.ts';
import { connectedIds, newPeer, type Peer } from './table.ts';

test('a peer takes calls while it is connected with its admitted directory, unless it is unheard or too old', () => {
  const gossipedVersions = {
    generation: oldestGeneration,
    holdGeneration: oldestGeneration,
    rosterVersion: 0,
    mapVersion: 0,
  };
  const takes = (facts: Partial<Peer>): boolean =>
    takesCalls(
      {
        table: new Map([['b', { ...newPeer('b'), isConnected: true, gossipedVersions, ...facts }]]),
      },
      'b',
    );
  assert.ok(takes({}));
  assert.ok(!takes({ isConnected: false }));
  assert.ok(!takes({ unknownDirectory: { nonce: 'other', isEmpty: true } }));
  assert.ok(!takes({ gossipedVersions: undefined }));
  assert.ok(
    !takes({ gossipedVersions: { ...gossipedVersions, generation: oldestGeneration - 1 } }),
  );
});

test('connected peers come in the order of their connections, and a stranger never', () => {
  const peers = { table: new Map(['b', 'c', 'd'].map((nodeId) => [nodeId, newPeer(nodeId)])) };
  for (const nodeId of ['d', 'x', 'b', 'c', 'd']) tryNoteConnected(peers, nodeId);
  assert.deepEqual(connectedIds(peers), ['d', 'b', 'c']);
  noteDisconnected(peers, 'd');
  tryNoteConnected(peers, 'd');
  assert.deepEqual(connectedIds(peers), ['b', 'c', 'd']);
});
