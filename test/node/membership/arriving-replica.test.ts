// A node that gets a replica shows its callers no older state than the leader has shown them.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine } from '../../../src/index.ts';
import { codeOf, electionMs, nodeCluster } from '../../support/node-cluster.ts';

test('a local query sees a write that the leader made before the snapshot arrived (slow)', async () => {
  const counter = defineMachine({
    initial: () => ({ total: 0 }),
    commands: { add: (state) => (state.total += 1) },
    queries: { total: (state) => state.total },
  });
  const settings = { stateMachine: counter, trailingEntries: 0 };
  await using cluster = nodeCluster({ nodes: 2, firstMembers: 1, settings });
  await cluster.openAll();
  const a = cluster.node('a');
  const b = await cluster.open('b', { join: [cluster.seat('a').endpoint], joinAs: 'none' });
  const { add, total } = b.service(counter);
  await cluster.drive(add());
  const statusOf = (node: typeof a) => node.status().partitions[1];
  let isSnapshotLost = true;
  cluster.network.dropWhen(({ to, frame }) =>
    frame.items.some((item) => {
      if (to !== 'b' || item.kind !== 'raft' || item.partitionId !== 1) return false;
      const isAppend = item.message.type === 'appendEntries' && item.message.entries.length > 0;
      return isSnapshotLost || (isAppend && statusOf(b)?.lastIndex !== 0);
    }),
  );
  const adding = a.setMembers({ b: 'learner' }, { partitions: [1] }).catch(codeOf);
  await cluster.until(() => statusOf(a)?.confState.learners.length === 1, 'b is a learner');
  await cluster.drive(a.checkpoint(1));
  await cluster.run(electionMs);
  assert.equal(await cluster.drive(add()), 2);
  isSnapshotLost = false;
  await cluster.until(() => statusOf(b)?.hasReplica === true, 'the snapshot has arrived');
  await cluster.until(() => statusOf(b)?.lastApplied !== 0, 'it is restored');
  assert.equal(await cluster.drive(total(undefined, { consistency: 'local' })), 2);
  cluster.network.dropWhen(undefined);
  await cluster.drive(adding);
});
