// What the supervisor does about processes that end, with stand-ins under a virtual clock.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { virtualClock } from '../testing/virtual-clock.ts';
import type { NodeChild, NodeExit } from './child.ts';
import { superviseNodes } from './supervisor.ts';

/** Nodes a and b. A process gets ready at once, unless `startCodes` has an exit code for it. */
function supervised(startCodes: Record<string, number | Error> = {}) {
  const clock = virtualClock();
  const started: string[] = [];
  const ends = new Map<string, (code: number) => void>();
  const start = (nodeId: string) => (): NodeChild => {
    const { promise: exited, resolve } = Promise.withResolvers<NodeExit>();
    const end = (code: number): void => resolve({ code, reason: `exit code ${code}` });
    const code = startCodes[nodeId];
    if (code instanceof Error) throw code;
    started.push(nodeId);
    ends.set(nodeId, end);
    if (code !== undefined) end(code);
    return {
      pid: 1,
      ready: Promise.resolve(code === undefined),
      exited,
      stop: () => end(0),
      kill() {},
    };
  };
  const starts = new Map(['a', 'b'].map((nodeId) => [nodeId, start(nodeId)]));
  const supervisor = superviseNodes({ clock, observer() {} }, starts);
  const crash = async (nodeId: string, thenMs: number): Promise<void> => {
    ends.get(nodeId)?.(137);
    await new Promise(setImmediate);
    clock.advance(thenMs);
    await new Promise(setImmediate);
  };
  return { supervisor, started, crash, clock };
}

test('a node that does not start ends all nodes, with its exit code', async () => {
  const { supervisor, started } = supervised({ b: 1 });
  assert.equal(await supervisor.ready, false);
  assert.deepEqual(await supervisor.ended, { nodeId: 'b', code: 1, reason: 'exit code 1' });
  assert.deepEqual(started, ['a', 'b']);
});

test('a node that crashes is started again six times in a row, and then all end', async () => {
  const { supervisor, started, crash } = supervised();
  await supervisor.ready;
  for (let count = 0; count < 7; count++) await crash('b', 10_000);
  assert.equal((await supervisor.ended)?.code, 137);
  assert.equal(started.join(''), 'abbbbbbb');
});

test('a restart that the system refuses is tried again', async () => {
  const startCodes: Record<string, Error> = {};
  const { supervisor, started, crash } = supervised(startCodes);
  await supervisor.ready;
  startCodes.b = Object.assign(new Error('spawn ENOMEM'), { syscall: 'spawn' });
  await crash('b', 10_000);
  delete startCodes.b;
  await crash('b', 10_000);
  assert.equal(started.join(''), 'abb');
});

test('crashes that lie a minute apart never end the nodes', async () => {
  const { supervisor, started, crash, clock } = supervised();
  await supervisor.ready;
  for (let count = 0; count < 10; count++) {
    await crash('b', 250);
    clock.advance(60_000);
  }
  assert.equal(started.length, 12);
  await crash('b', 0);
  supervisor.stop();
  assert.equal(await supervisor.ended, undefined);
  assert.equal(started.length, 12);
});

test('a removed node is left out, and the last one ends the supervisor', async () => {
  const { supervisor } = supervised({ a: 3 });
  assert.equal(await supervisor.ready, true);
  supervisor.stop();
  assert.equal(await supervisor.ended, undefined);
  assert.equal((await supervised({ a: 3, b: 3 }).supervisor.ended)?.code, 3);
});
