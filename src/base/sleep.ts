// The two waits on a clock as promises. Neither can be aborted; `ports/pauses.ts` has one that can.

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
