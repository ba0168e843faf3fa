// Which of two announcements of a member's endpoint counts.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { noteAddress } from './addresses.ts';
import { newPeer } from './table.ts';

test('an announcement that looks older counts only from the member itself', () => {
  const peer = newPeer('b');
  const peers = { table: new Map([['b', peer]]), transport: { setPeer() {} }, observe() {} };
  const heard = (from: string, endpoint: string, startedAt: number): string | undefined => {
    noteAddress(peers, { nodeId: 'b', endpoint, startedAt }, from);
    return peer.endpoint;
  };
  assert.equal(heard('b', 'old:1', 9), 'old:1');
  assert.equal(heard('c', 'new:1', 5), 'old:1');
  assert.equal(heard('b', 'new:1', 5), 'new:1');
  assert.equal(heard('c', 'old:1', 9), 'new:1');
});
