// Outcomes are compared when the machines run in another thread than their nodes.
// Slow: none of its cases is quick.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { defineMachine, openNode } from '../../src/index.ts';
import { freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

function counter(isFaulty: boolean) {
  return defineMachine({
    initial: () => ({ count: 0 }),
    commands: { add: (state) => (state.count += isFaulty ? 100 : 1) },
    queries: { count: (state) => state.count },
  });
}

test('a replica in a worker thread takes the state of the majority', async (t) => {
  const directory = temporaryDirectory(t);
  await using stack = new AsyncDisposableStack();
  const members: Record<string, string> = {};
  const ports = await freePorts(3);
  for (const [at, nodeId] of ['a', 'b', 'c'].entries()) members[nodeId] = `127.0.0.1:${ports[at]}`;
  const [sound, faulty] = [counter(false), counter(true)];
  const rebuilt = Promise.withResolvers<void>();
  const open = async (nodeId: string) => {
    const node = await openNode({
      nodeId,
      members,
      listen: members[nodeId] as string,
      data: join(directory, nodeId),
      worker: nodeId === 'c',
      stateMachine: nodeId === 'c' ? faulty : sound,
      logger: ({ name }) => void (name === 'replica-rebuilt' && rebuilt.resolve()),
    });
    return stack.use(node);
  };
  const [a, , c] = await Promise.all([open('a'), open('b'), open('c')]);
  const patience = { timeoutMs: 60_000 };
  await a.waitForLeader(1, patience);
  assert.equal(await a.service(sound).add(undefined, patience), 1);
  await rebuilt.promise;
  assert.equal(await c.partition(1, faulty).read((state) => state.count, patience), 1);
});
