// A semaphore: limits how many tasks run at a time. The others wait in the order of their calls.
// How many may wait is not decided here: each caller has its own bound on its tasks.

import { assert } from './assert.ts';

/**
 * Runs `task` when its turn has come, and settles as it does. If `signal` is aborted before, the
 * task leaves the queue, and the call rejects with the signal's reason. A task that has begun keeps
 * its slot until it settles.
 */
export type ConcurrencyLimit = <Result>(
  task: () => Promise<Result>,
  signal?: Cancellation,
) => Promise<Result>;

/** The part of an `AbortSignal` that a limit uses. */
interface Cancellation {
  throwIfAborted(): void;
  readonly reason: Error;
  addEventListener(type: 'abort', listener: () => void): void;
  removeEventListener(type: 'abort', listener: () => void): void;
}

/** A limit of `countMax` tasks. A task that finds a free slot begins within the call. */
export function concurrencyLimit(countMax: number): ConcurrencyLimit {
  assert(countMax >= 1, 'some task can run');
  const waiting = new Set<() => void>();
  let runningCount = 0;
  const untilTurn = (signal: Cancellation | undefined): Promise<void> =>
    new Promise((resolve, reject) => {
      const begin = (): void => {
        signal?.removeEventListener('abort', leave);
        resolve();
      };
      const leave = (): void => {
        waiting.delete(begin);
        if (signal !== undefined) reject(signal.reason);
      };
      signal?.addEventListener('abort', leave);
      waiting.add(begin);
    });
  return async (task, signal) => {
    signal?.throwIfAborted();
    if (runningCount < countMax) runningCount += 1;
    else await untilTurn(signal);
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
