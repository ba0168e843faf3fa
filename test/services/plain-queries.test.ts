// The queries of a machine with `apply` alone get the state and their argument, and no context.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine, type QueryContext } from '../../src/index.ts';
import { checkMachine } from '../../src/testing/index.ts';
import { nodeCluster } from '../support/node-cluster.ts';

test('a third parameter of a query is its own, unless the query cannot do without', async () => {
  const seen: unknown[] = [];
  const needsTime = (_names: string[], _: void, { timeMs }: QueryContext): number => timeMs;
  const machine = defineMachine({
    initial: (): string[] => [],
    apply: (names, name: string) => names.push(name),
    queries: {
      first: (names: string[], from: number, count = 2) => names.slice(from, from + count),
      optional: (_names: string[], _: void, more?: unknown) => void seen.push(more),
      time: needsTime as (names: string[]) => number,
    },
  });
  await using cluster = nodeCluster({ nodes: 1, settings: { stateMachine: machine } });
  await cluster.openAll();
  const users = cluster.node('a').partition(1, machine);
  await cluster.drive(users.replicateAll(['ada', 'bob', 'eve']));
  assert.deepEqual(await cluster.drive(users.query('first', 0)), ['ada', 'bob']);
  assert.equal(await cluster.drive(users.query('time')), 0);
  await cluster.drive(users.query('optional'));
  await checkMachine(machine, { commands: ['ada'], queries: { first: [0] } });
  assert.deepEqual(new Set(seen), new Set([undefined]));
});
