// How many tasks run at a time, and in which order the others follow.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { concurrencyLimit } from './concurrency-limit.ts';

test('tasks beyond the limit begin in order, each when another has ended', async () => {
  const limited = concurrencyLimit(2);
  const running = new Map<string, (result: string) => void>();
  const run = (name: string): Promise<string> =>
    limited(() => new Promise<string>((resolve) => running.set(name, resolve)));
  const runningAfter = async (name: string): Promise<string> => {
    running.get(name)?.(name);
    running.delete(name);
    await setImmediate();
    return [...running.keys()].join('');
  };
  const results = ['a', 'b', 'c', 'd'].map(run);
  assert.deepEqual([...running.keys()], ['a', 'b']);
  assert.equal(await runningAfter('b'), 'ac');
  results.push(run('e'));
  assert.equal(await runningAfter('a'), 'cd');
  assert.equal(await runningAfter('c'), 'de');
  assert.equal(await runningAfter('d'), 'e');
  assert.equal(await runningAfter('e'), '');
  assert.deepEqual(await Promise.all(results), ['a', 'b', 'c', 'd', 'e']);
});

test('a task that fails frees its place', async () => {
  const limited = concurrencyLimit(1);
  await assert.rejects(
    limited(() => assert.fail('at once')),
    /at once/,
  );
  await assert.rejects(
    limited(() => Promise.reject(new Error('later'))),
    /later/,
  );
  assert.equal(await limited(async () => 1), 1);
});
