// Waits in real time, with a bound. The time-out of a test does not stop its body: a wait without a
// bound would go on, and keep the test's process and its servers alive.

import { setTimeout as sleep } from 'node:timers/promises';
import { systemClock } from '../../src/time/system-clock.ts';
import { sized } from './test-size.ts';

/** Below the minute that most tests have, so that the failure names the wait. */
const waitMsMax = sized(45_000, 600_000);

/** Waits until `isSo`, and rejects if that takes too long. */
export async function until(isSo: () => boolean | Promise<boolean>, pauseMs = 2): Promise<void> {
  const endMs = systemClock.monotonicMs() + waitMsMax;
  while (!(await isSo())) {
    if (systemClock.monotonicMs() > endMs)
      throw new Error(`not so after ${waitMsMax} ms: ${String(isSo)}`);
    await sleep(pauseMs);
  }
}
