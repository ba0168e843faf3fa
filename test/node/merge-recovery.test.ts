// Merges whose replicas change after they were aligned.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { counterCluster } from '../support/counter-cluster.ts';
import { electionMs } from '../support/node-cluster.ts';

test('a merge that is appended but lacks a quorum with its source aligns the members again', async () => {
  const stored = Promise.withResolvers<void>();
  await using cluster = await counterCluster({ nodes: 4, partitions: 2 }, (machine, nodeId) => ({
    ...machine,
    async snapshot() {
      if (nodeId === 'c') await stored.promise;
      return machine.snapshot?.() ?? [];
    },
  }));
  const unreached = new Map<string, number>();
  const transport = cluster.network.transport();
  const node = await cluster.restart('a', {
    transport: {
      ...transport,
      send(peer, lane, frame, sent) {
        const items = frame.items.filter(
          (item) => item.kind !== 'raft' || item.partitionId !== unreached.get(peer),
        );
        return transport.send(peer, lane, { ...frame, items }, sent);
      },
    },
  });
  for (const id of [0, 1, 2]) await cluster.makeLeader('a', id);
  await cluster.countAll('a');
  unreached.set('d', 2).set('c', 1);
  const merge = node.mergePartitions(1, 2);
  await cluster.until(() => node.partitionMap().changes[0]?.phase === 'applying', 'it is aligned');
  await cluster.drive(node.changeMembership(2, [{ kind: 'remove', nodeId: 'd' }]));
  stored.resolve();
  await cluster.run(electionMs / 2);
  unreached.delete('d');
  await cluster.drive(merge, 100 * electionMs);
  assert.deepEqual(node.partitionIds(), [0, 1]);
  unreached.clear();
  await cluster.check();
});
