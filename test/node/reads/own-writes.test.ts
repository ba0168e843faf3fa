// A node that gets its answers from the leader shows its own writes, also if a new leader has not
// applied them yet.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { command, defineMachine, query } from '../../../src/index.ts';
import { codeOf, nodeCluster } from '../../support/node-cluster.ts';

type Counts = { count: number };

const counter = defineMachine({
  initial: (): Counts => ({ count: 0 }),
  commands: { add: command({}, (state: Counts) => ++state.count) },
  queries: {
    count: query({}, (state: Counts) => state.count),
    atLeast: query({}, (state: Counts, min: number, { refuse }) =>
      state.count < min ? refuse('TOO_FEW') : state.count,
    ),
  },
});

for (const options of [
  { consistency: 'local' },
  { consistency: 'bounded', maxStalenessMs: 60_000 },
] as const)
  test(`${options.consistency} queries without a replica neither miss nor refuse an own write after a failover`, async () => {
    await using cluster = nodeCluster({ nodes: 4, settings: { stateMachine: counter } });
    await cluster.openAll();
    await cluster.makeLeader('a');
    await cluster.drive(cluster.node('a').setMembers({ d: 'none' }, { partitions: [1] }));
    const { add, count, atLeast } = cluster.node('d').service(counter);
    await cluster.drive(add());
    for (const nodeId of 'bc')
      await cluster.drive(cluster.node(nodeId).service(counter).count(undefined, options));
    await cluster.run(100);
    const commitIndex = () => cluster.node('a').status().partitions[1]?.commitIndex;
    const former = commitIndex();
    const hasNewLeader = () => cluster.node('b').isLeader(1) || cluster.node('c').isLeader(1);
    // The followers learn neither of the commit, nor, for a while, of their new leader.
    cluster.network.dropWhen(
      ({ from, to }) =>
        ![from, to].includes('d') && (from === 'a' ? commitIndex() !== former : hasNewLeader()),
    );
    assert.equal(await cluster.drive(add()), 2);
    cluster.isolate(['a'], 'cut');
    await cluster.until(hasNewLeader, 'an election');
    const calls = [count(undefined, options), atLeast(2, options)].map((it) => it.catch(codeOf));
    await cluster.run(80);
    cluster.network.dropWhen(undefined);
    assert.deepEqual(await cluster.drive(Promise.all(calls)), [2, 2]);
  });
