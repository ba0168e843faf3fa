// Outcomes are compared when the machines run in another thread than their nodes.
// Slow: none of its cases is quick.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine } from '../../src/index.ts';
import { realNodes } from '../support/real-nodes.ts';

function counter(isFaulty: boolean) {
  return defineMachine({
    initial: () => ({ count: 0 }),
    commands: { add: (state) => (state.count += isFaulty ? 100 : 1) },
    queries: { count: (state) => state.count },
  });
}

test('a replica in a worker thread takes the state of the majority', async (t) => {
  const nodes = await realNodes(['a', 'b', 'c'], t);
  const [sound, faulty] = [counter(false), counter(true)];
  const rebuilt = Promise.withResolvers<void>();
  await nodes.form((nodeId) =>
    nodes.open(nodeId, {
      worker: nodeId === 'c',
      stateMachine: nodeId === 'c' ? faulty : sound,
      logger: ({ name }) => {
        if (name === 'replica-rebuilt') rebuilt.resolve();
      },
    }),
  );
  const [a, c] = [nodes.node('a'), nodes.node('c')];
  const patience = { timeoutMs: 60_000 };
  assert.equal(await a.service(sound).add(undefined, patience), 1);
  await rebuilt.promise;
  assert.equal(await c.partition(1, faulty).read((state) => state.count, patience), 1);
});
