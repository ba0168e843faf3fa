// Promise wrappers for the timers of a `Clock`. Whether a wait keeps the process alive depends on
// those timers.

import { onAbort, type Signal } from './on-abort.ts';

export interface Timers {
  setTimer(delayMs: number, callback: () => void): { cancel(): void };
}

/** Resolves after `delayMs`, or as soon as `signal` is aborted. A negative delay counts as 0. */
export function sleep(clock: Timers, delayMs: number, signal?: Signal): Promise<void> {
  if (signal !== undefined) return wakeableSleep(clock, delayMs, { signal });
  return new Promise((resolve) => clock.setTimer(Math.max(0, delayMs), resolve));
}

/**
 * Like `sleep`.
 * @param onWakeable receives a function that ends the sleep
 */
export async function wakeableSleep(
  clock: Timers,
  delayMs: number,
  { signal, onWakeable }: { readonly signal: Signal; onWakeable?: (wake: () => void) => void },
): Promise<void> {
  if (signal.aborted) return;
  const { promise, resolve } = Promise.withResolvers<void>();
  const wake = (): void => resolve();
  const timer = clock.setTimer(Math.max(0, delayMs), wake);
  const stopListening = onAbort(signal, wake);
  onWakeable?.(wake);
  await promise;
  timer.cancel();
  stopListening();
}

/** Resolves after the input that is already waiting has been handled. */
export function nextTurn(clock: { defer(callback: () => void): void }): Promise<void> {
  return new Promise((resolve) => clock.defer(resolve));
}

/**
 * Like `Promise.reject`, for the refusals of an overload. It rejects only after the caller has
 * added its handler, so Node.js need not track the rejection as unhandled, which costs five times
 * as much.
 */
export function rejectSoon(error: Error): Promise<never> {
  const { promise, reject } = Promise.withResolvers<never>();
  void Promise.resolve(error).then(reject);
  return promise;
}

/**
 * Like `nextTurn`, but only `countMax` callers resume in each turn of the event loop, in the order
 * of their calls.
 */
export function pacedTurns(
  clock: { defer(callback: () => void): void },
  countMax: number,
): () => Promise<void> {
  let latestTurn = Promise.resolve();
  let freeSlots = 0;
  return () => {
    if (freeSlots === 0) {
      const turn: Promise<void> = latestTurn.then(async () => {
        await nextTurn(clock);
        if (latestTurn === turn) freeSlots = 0;
      });
      [latestTurn, freeSlots] = [turn, countMax];
    }
    freeSlots -= 1;
    return latestTurn;
  };
}
