// Ends the wait for a promise early: when its time is up, or when it has become pointless. A clean
// stop needs the latter, because it waits for answers of the cluster in several places, and without
// a quorum all their time limits would add up.

import type { Timers } from './sleep.ts';

/** Milliseconds between two checks of the condition. */
const pollMs = 100;

/**
 * Waits for `work`, but at most for `timeoutMs`. The work itself continues then, and its outcome is
 * ignored. Whether the wait keeps the process alive depends on the timers of `clock`.
 *
 * @returns whether the work has ended
 * @throws the error of `work`
 */
export async function waitAtMost(
  clock: Timers,
  timeoutMs: number,
  work: Promise<unknown>,
): Promise<boolean> {
  const late = Promise.withResolvers<boolean>();
  const timer = clock.setTimer(timeoutMs, () => late.resolve(false));
  try {
    return await Promise.race([work.then(() => true), late.promise]);
  } finally {
    timer.cancel();
  }
}

/**
 * Waits for `work`, but no longer once `isHopeless` is true. The work itself continues then, and
 * its outcome is ignored.
 *
 * @returns whether the work has ended
 * @throws the error of `work`
 */
export async function waitUnless(
  clock: Timers,
  work: Promise<unknown>,
  isHopeless: () => boolean,
): Promise<boolean> {
  const hopeless = Promise.withResolvers<boolean>();
  const poll = (): void => {
    if (isHopeless()) hopeless.resolve(false);
    else timer = clock.setTimer(pollMs, poll);
  };
  let timer = clock.setTimer(pollMs, poll);
  try {
    return await Promise.race([work.then(() => true), hopeless.promise]);
  } finally {
    timer.cancel();
  }
}
