// A semaphore: limits how many tasks run at a time. The others wait in the order of their calls.
// How many may wait is not decided here: each caller has its own bound on its tasks.

import { assert } from './assert.ts';

/** Runs `task` when its turn has come, and settles as it does. */
export type ConcurrencyLimit = <Result>(task: () => Promise<Result>) => Promise<Result>;

/** A limit of `countMax` tasks. A task that finds a free slot begins within the call. */
export function concurrencyLimit(countMax: number): ConcurrencyLimit {
  assert(countMax >= 1, 'some task can run');
  const waiting = new Set<() => void>();
  let runningCount = 0;
  return async (task) => {
    if (runningCount < countMax) runningCount += 1;
    else await new Promise<void>((resolve) => waiting.add(resolve));
    try {
      return await task();
    } finally {
      // The slot goes straight to the first task that waits, so that no later call can take it.
      const [next] = waiting;
      if (next === undefined) runningCount -= 1;
      else {
        waiting.delete(next);
        next();
      }
    }
  };
}
