// Event loops on one virtual clock. Each runs one callback at a time, and work keeps it busy
// without stopping the others, as on hosts of their own.

import type { Clock, Timer } from '../../src/ports/clock.ts';
import type { VirtualClock } from '../../src/testing/virtual-clock.ts';

export interface BusyLoop extends Clock {
  /** Blocks this loop. */
  spend(ms: number): void;
  /** Calls back outside all loops, `ms` after this loop's present. */
  after(ms: number, callback: () => void): Timer;
  wait(ms: number): Promise<void>;
  run<Result>(work: () => Promise<Result>): Promise<Result>;
}

/** @param onEnter is called before each of the loop's callbacks */
export function busyLoop(time: VirtualClock, onEnter: (loop: BusyLoop) => void): BusyLoop {
  const queue: (() => void)[] = [];
  let freeAtMs = 0;
  let isAwake = false;
  const aheadMs = (): number => Math.max(0, freeAtMs - time.monotonicMs());
  function next(): void {
    isAwake = queue.length > 0;
    if (!isAwake) return;
    if (aheadMs() > 1e-6) return void time.setTimer(aheadMs(), next);
    onEnter(loop);
    time.defer(next);
    queue.shift()?.();
  }
  const loop: BusyLoop = {
    monotonicMs: () => Math.max(freeAtMs, time.monotonicMs()),
    wallMs: () => Date.UTC(2026, 0, 1) + Math.floor(loop.monotonicMs()),
    spend(ms) {
      freeAtMs = loop.monotonicMs() + ms;
    },
    after: (ms, callback) => time.setTimer(aheadMs() + ms, callback),
    defer(callback) {
      queue.push(callback);
      if (!isAwake) time.defer(next);
      isAwake = true;
    },
    setTimer(ms, callback) {
      let isCancelled = false;
      const timer = loop.after(ms, () => {
        queue.push(() => isCancelled || callback());
        if (!isAwake) next();
      });
      return {
        cancel() {
          isCancelled = true;
          timer.cancel();
        },
      };
    },
    wait: (ms) => new Promise((resolve) => loop.setTimer(ms, resolve)),
    run: (work) => new Promise((resolve) => loop.defer(() => resolve(work()))),
  };
  return loop;
}

/** Repeats `pass`, which lets some time go by, until the promise has settled. */
export async function driveUntil<Result>(
  promise: Promise<Result>,
  pass: () => Promise<unknown>,
): Promise<Result> {
  let isOver = false;
  void Promise.allSettled([promise]).then(() => {
    isOver = true;
  });
  while (!isOver) await pass();
  return await promise;
}
