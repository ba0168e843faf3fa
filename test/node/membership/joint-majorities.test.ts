// Decisions outside the core need both majorities of a joint configuration too.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { handleCallResponse } from '../../../src/node/peers/calls.ts';
import { givenUpChanges } from '../../../src/node/replica/skips/decisions.ts';
import { shipperMemory } from '../../../src/node-backup/progress-exchange.ts';
import { Role } from '../../../src/raft/types.ts';
import { connect, layersOf } from '../../support/layers.ts';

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
  const memory = shipperMemory(host.api, {
    localState: { summary: { storedStamp: { term: 0, count: 0 } }, maps: [] },
    watch: {},
  } as never);
  async function isMajorityWith(peer: string): Promise<boolean> {
    connect(host, peer);
    const merging = memory.mergeFromPeers();
    // Each peer answers that it has no backup.
    for (const [requestId, call] of host.peers.calls) {
      const answer = { requestId, bytes: Uint8Array.of(0), mayHaveCommitted: false };
      handleCallResponse(host.peers, call.peer, {
        kind: 'callResponse',
        ...answer,
        refused: undefined,
      });
    }
    return (await merging).isMajority;
  }
  assert.equal(await isMajorityWith('b'), false);
  assert.equal(await isMajorityWith('c'), true);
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
