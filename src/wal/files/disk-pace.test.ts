// Which thread makes a sync, after syncs of the given durations.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { newPace, noteShortSync, shortCall } from './disk-pace.ts';

async function threadAfter(durationsMs: readonly number[]): Promise<string> {
  const pace = newPace();
  for (const ms of durationsMs) noteShortSync(pace, ms);
  let thread = 'pool';
  const runInline = (): void => {
    thread = 'caller';
  };
  await shortCall(pace, { runInline, runInPool: () => Promise.resolve() }, false);
  return thread;
}

const repeated = (...durationsMs: number[]): number[] =>
  Array.from({ length: 40 }, () => durationsMs).flat();

test('a good disk stays out of the pool although some syncs wait for a core', async () => {
  assert.equal(await threadAfter(repeated(0.3, 2, 3)), 'caller');
});

test('a slow disk goes to the pool, and returns with its first quick sync', async () => {
  assert.equal(await threadAfter(repeated(1.5)), 'pool');
  assert.equal(await threadAfter([...repeated(1.5), 0.8]), 'caller');
});

test('a disk that stalls stays in the pool until many syncs were quick', async () => {
  assert.equal(await threadAfter([...repeated(0.3), 10]), 'pool');
  assert.equal(await threadAfter(repeated(100, 0.3, 0.3, 0.3)), 'pool');
  assert.equal(await threadAfter([500, ...repeated(0.3)]), 'caller');
});

test('the first call of a batch gives the sockets a turn, unless the batch is urgent', async () => {
  const pace = { ...newPace(), isUrgent: true };
  const order: string[] = [];
  const call = { runInline: () => void order.push('disk'), runInPool: () => Promise.resolve() };
  for (let batch = 0; batch < 2; batch++) {
    const sent = new Promise(setImmediate).then(() => order.push('socket'));
    await Promise.all([shortCall(pace, call, true), sent]);
  }
  assert.deepEqual(order, ['disk', 'socket', 'socket', 'disk']);
});
