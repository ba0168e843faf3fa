// The new partition of a split is led without an election only where no other node can have led it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { counterCluster } from '../../support/counter-cluster.ts';
import { loseAppends } from '../../support/lost-appends.ts';

/** "a" leads partition 1, and begins a split, which `slowIds` apply only after `resume`. */
async function splitting(slowIds: readonly string[]) {
  const { promise: resumed, resolve: resume } = Promise.withResolvers<void>();
  const cluster = await counterCluster({}, (machine, nodeId) => ({
    ...machine,
    async snapshotRange(...given) {
      if (slowIds.includes(nodeId)) await resumed;
      return must(machine.snapshotRange?.(...given), 'counters can be split');
    },
  }));
  await cluster.makeLeader('a');
  await cluster.countAll('a');
  void Promise.allSettled([cluster.node('a').splitPartition(1)]);
  const targetOn = (nodeId: string) => cluster.seat(nodeId).layers?.replicas.partitions.get(2);
  const termOn = (nodeId: string): number => targetOn(nodeId)?.raft.currentTerm ?? 0;
  const knowsLeader = (nodeId: string): boolean => targetOn(nodeId)?.raft.leader !== undefined;
  return { ...cluster, resume, termOn, knowsLeader };
}

test('a later leader of the source does not lead the new partition in the term of the split (slow)', async () => {
  await using cluster = await splitting(['b', 'c']);
  const endLosses = loseAppends(cluster, ({ partitionId }) => partitionId === 2);
  await cluster.until(() => cluster.knowsLeader('a'), 'a leads the new partition');
  const splitTerm = cluster.termOn('a');
  await cluster.crash('a');
  endLosses();
  const successor = await cluster.leader(1);
  cluster.resume();
  await cluster.until(() => cluster.knowsLeader(successor), 'the new partition is led again');
  assert.ok(cluster.termOn(successor) > splitTerm);
  await cluster.open('a');
  await cluster.check();
});

test('the leader of a split does not inherit a new partition that has had an election (slow)', async () => {
  await using cluster = await splitting(['a']);
  await cluster.until(() => cluster.knowsLeader('a'), 'the others elect a leader');
  assert.ok(cluster.node('a').isLeader(1));
  cluster.resume();
  await cluster.countAll('a');
  await cluster.check();
});
