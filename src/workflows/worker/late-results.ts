// Submits a late result: that of a step's attempt which has succeeded after it was given up, or
// after the worker had lost the run. Without the result, the step would run again, or its effect
// could not be undone (compensated).

import { doubled } from '../../base/backoff.ts';
import { isTemporary, type Link, pauseMs } from '../link.ts';
import { hasRule } from '../service/earlier/rules.ts';
import { type Change, stepOf } from '../service/entries.ts';
import { type ClaimedRun, versionIn } from '../service/views.ts';

/**
 * How often a result is sent. The pauses double, so all tries take about four minutes. After that,
 * the outcome stays unknown.
 */
export const submitAttemptsMax = 10;

/** The service ignores a result that it has, so a call may be repeated. @throws its last error */
export async function submitLateResult(
  link: Link,
  claim: ClaimedRun,
  change: Change,
): Promise<void> {
  if (!hasRule(versionIn(claim), 'takesLateResults')) return;
  const { run, uid, repeats } = claim;
  const repeat = repeats?.get(stepOf(change.name)) ?? 0;
  for (let count = 1; ; count++) {
    try {
      return await link.service.late({ run, uid, repeat, change });
    } catch (error) {
      if (!isTemporary(error) || count === submitAttemptsMax) throw error;
    }
    await link.pause(doubled(pauseMs, count - 1));
  }
}
