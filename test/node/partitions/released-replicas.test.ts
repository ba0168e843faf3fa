// A removed replica that has freed its data keeps the end of its log, for votes. A vote request can
// tell it that those entries are committed.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { type CounterCluster, counterCluster } from '../../support/counter-cluster.ts';
import { electionMs } from '../../support/node-cluster.ts';

const statusOf = (cluster: CounterCluster, nodeId: string) =>
  must(cluster.node(nodeId).status({ fromPartition: 1 }).partitions[0], 'there is a partition');

/** Nodes c and d miss their removal. Both have the tail, and only d knows of its commit. */
async function releaseWithTail(cluster: CounterCluster, tail: string): Promise<void> {
  const { network } = cluster;
  const leader = cluster.node('a');
  await cluster.drive(leader.createPartition());
  for (const partitionId of [0, 1]) await cluster.makeLeader('a', partitionId);
  await cluster.countAll('a');
  await cluster.run(electionMs);
  const { lastIndex } = statusOf(cluster, 'c');
  network.dropWhen(({ to }) => to === 'c' && statusOf(cluster, 'c').lastIndex > lastIndex);
  cluster.isolate(['b', 'e']);
  if (tail === 'writes') await cluster.countAll('a');
  else await cluster.drive(leader.checkpoint(1));
  await cluster.until(() => statusOf(cluster, 'd').commitIndex > lastIndex, 'd knows the commit');
  network.heal();
  for (const nodeId of ['c', 'd']) cluster.isolate([nodeId]);
  network.dropWhen(undefined);
  await cluster.drive(leader.setMembers({ c: 'none', d: 'none' }, { partitions: [1] }));
  network.heal();
  cluster.isolate(['d']);
  const isReleased = () => cluster.seat('c').observed.some((e) => e.name === 'replica-released');
  await cluster.until(isReleased, 'c frees its data');
  assert.equal(statusOf(cluster, 'c').commitIndex, lastIndex);
  assert.ok(statusOf(cluster, 'c').lastIndex > lastIndex);
}

for (const tail of ['writes', 'a checkpoint'])
  for (const isRestarted of [false, true])
    test(`a released replica that learns of the commit of ${tail} is not behind, and can come back${isRestarted ? ' after a restart' : ''} (slow)`, async () => {
      await using cluster = await counterCluster({ nodes: 5 });
      await releaseWithTail(cluster, tail);
      const { lastIndex } = statusOf(cluster, 'c');
      cluster.network.setLink('c', 'd', 'up');
      cluster.network.setLink('d', 'c', 'up');
      await cluster.until(() => statusOf(cluster, 'c').commitIndex === lastIndex, 'd asks c');
      await cluster.run(3 * electionMs);
      if (isRestarted) await cluster.restart('c');
      await cluster.run(electionMs);
      assert.partialDeepStrictEqual(statusOf(cluster, 'c'), {
        hasReplica: false,
        commitIndex: lastIndex,
        lastApplied: lastIndex,
      });
      assert.equal(cluster.machine('c', 1).counts.size, 0);

      cluster.network.heal();
      await cluster.drive(cluster.node('a').setMembers({ c: 'voter', d: 'voter' }));
      await cluster.countAll('c');
      await cluster.check();
    });
