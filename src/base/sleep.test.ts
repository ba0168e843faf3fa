// How a sleep ends, and that it leaves no timer or listener behind.

import assert from 'node:assert/strict';
import { getEventListeners } from 'node:events';
import { test } from 'node:test';
import { sleep, type Timers, wakeableSleep } from './sleep.ts';

/** Timers that fire only by hand. `pending` has the delay of each callback. */
function manualTimers(): Timers & { readonly pending: Map<() => void, number> } {
  const pending = new Map<() => void, number>();
  return {
    pending,
    setTimer(delayMs, callback) {
      pending.set(callback, delayMs);
      return { cancel: () => void pending.delete(callback) };
    },
  };
}

test('a sleep ends with its timer, its signal or its waker, and leaves nothing behind', async () => {
  for (const end of ['timer', 'signal', 'waker']) {
    const [timers, controller] = [manualTimers(), new AbortController()];
    const wakers: (() => void)[] = [];
    const { signal } = controller;
    const sleeping = wakeableSleep(timers, 5, { signal, onWakeable: (wake) => wakers.push(wake) });
    assert.deepEqual([...timers.pending.values()], [5]);
    if (end === 'signal') controller.abort();
    else for (const call of end === 'timer' ? timers.pending.keys() : wakers) call();
    await sleeping;
    assert.deepEqual([timers.pending.size, getEventListeners(signal, 'abort')], [0, []], end);
  }
});

test('a sleep whose signal is aborted already sets no timer', async () => {
  await sleep({ setTimer: () => assert.fail('no timer is set') }, 5, AbortSignal.abort());
});

test('a negative delay counts as 0', () => {
  const timers = manualTimers();
  void sleep(timers, -1);
  void sleep(timers, -1, new AbortController().signal);
  assert.deepEqual([...timers.pending.values()], [0, 0]);
});
