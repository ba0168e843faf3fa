// Decisions outside the core need both majorities of a joint configuration too.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { shipperMemory } from '../../../src/node/api/backup/progress-exchange.ts';
import { tryNoteConnected } from '../../../src/node/peers/index.ts';
import { givenUpChanges } from '../../../src/node/replica/skips/decisions.ts';
import { Role } from '../../../src/raft/types.ts';
import { layersOf } from '../../support/layers.ts';

/** Node "a", whose partition changes from the voters "a" and "c" to "a" and "b". */
async function inJoint(partitionId: number) {
  const { host } = await layersOf();
  const partition = host.replicas.partitions.get(partitionId) ?? assert.fail();
  const { raft } = partition;
  raft.confState = { ...raft.confState, voters: [1, 2], votersOutgoing: [1, 3] };
  return { host, partition };
}

test('a new shipper has heard a majority only once it has heard both', async () => {
  const { host } = await inJoint(0);
  const memory = shipperMemory(host.api, {} as never);
  // A peer whose release is not known counts as heard without a call.
  tryNoteConnected(host.peers, 'b');
  assert.equal((await memory.mergeFromPeers()).isMajority, false);
  tryNoteConnected(host.peers, 'c');
  assert.equal((await memory.mergeFromPeers()).isMajority, true);
});

test('a skipped split is given up only once both majorities have agreed', async () => {
  const { host, partition } = await inJoint(1);
  const { replicas } = host;
  const changes = [{ kind: 'split', sourceId: 1, version: 4 }];
  Object.assign(replicas.cluster, { map: { ...replicas.cluster.map, changes } });
  Object.assign(partition.raft, { role: Role.leader });
  const skips = { entries: [{ index: 0, split: { version: 4 } }], agreedReplicas: new Set([2]) };
  replicas.skips.byPartition.set(1, skips as never);
  assert.equal(givenUpChanges(replicas).length, 0);
  skips.agreedReplicas.add(3);
  assert.equal(givenUpChanges(replicas).length, 1);
});
