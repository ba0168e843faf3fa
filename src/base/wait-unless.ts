// Ends a wait that has become pointless. A clean stop waits for answers of the cluster in several
// places, and without a quorum all their time limits would add up.

/** Milliseconds between two checks of the condition. */
const pollMs = 100;

interface Timers {
  setTimer(delayMs: number, callback: () => void): { cancel(): void };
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
