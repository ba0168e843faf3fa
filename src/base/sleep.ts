// Promise wrappers for the timers of a `Clock`. None can be aborted; `ports/pauses.ts` has one that
// can.

/** Resolves after `delayMs`. */
export function sleep(
  clock: { setTimer(delayMs: number, callback: () => void): unknown },
  delayMs: number,
): Promise<void> {
  return new Promise((resolve) => clock.setTimer(delayMs, resolve));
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
