// The one function by which tests wait in real time. Its deadline only ends a test that hangs: the
// time-out of a test does not stop its body, so a wait without a bound would go on, and keep the
// test's process and its servers alive.

import { setTimeout as sleep } from 'node:timers/promises';
import { systemClock } from '../../src/time/system-clock.ts';
import { sized } from './test-size.ts';

/** Below the runner's limit for a test, so that the failure names the wait. */
export const waitMsMax: number = sized(240_000, 600_000);

/** A falsy answer means "not yet". So does an error that is returned, which also says why. */
export type Condition<Answer> = () => Answer | Promise<Answer>;

export type Found<Answer> = Answer extends true
  ? void
  : Exclude<Answer, false | null | undefined | Error>;

type Wait<Answer> =
  | [isSo: Condition<Answer>, pauseMs?: number]
  | [what: string, isSo: Condition<Answer>, pauseMs?: number, deadlineMs?: number];

/**
 * Waits until `isSo`, and returns its answer. An error that it throws ends the wait. By default it
 * is asked every 2 ms, and with a description, as waits for servers have, every 25 ms. Another
 * deadline needs a reason.
 */
export async function until<Answer>(...wait: Wait<Answer>): Promise<Found<Answer>> {
  if (typeof wait[0] !== 'string')
    return await until(String(wait[0]), wait[0], Number(wait[1] ?? 2));
  const [what, isSo, pauseMs = 25, deadlineMs = waitMsMax] = wait as [
    string,
    Condition<Answer>,
    number?,
    number?,
  ];
  const endMs = systemClock.monotonicMs() + deadlineMs;
  for (;;) {
    const answer = await isSo();
    if (answer && !(answer instanceof Error)) return answer as Found<Answer>;
    if (systemClock.monotonicMs() > endMs)
      throw new Error(`not so after ${deadlineMs} ms: ${what}`, { cause: answer });
    await sleep(pauseMs);
  }
}

/** Waits until `attempt` does not throw: for programs of others, which fail while they start. */
export function untilPasses(attempt: () => unknown, pauseMs = 500): Promise<void> {
  const passes = async (): Promise<true | Error> => {
    try {
      await attempt();
      return true;
    } catch (cause) {
      return new Error('the last attempt has failed', { cause });
    }
  };
  return until(String(attempt), passes, pauseMs);
}
