// The time of the log follows the true time once all clocks are right: it neither stays shifted nor
// stands still.

import { timestampWallMs } from '../../../../src/time/timestamp.ts';
import type { ModelProcess } from '../support/model.ts';
import { boundMs, inside, type ProgressRun, put } from './calls.ts';

/** A right clock is up to ten seconds off, and a restart sets a hybrid clock somewhat ahead. */
const toleranceMs = 60_000;

/** Makes a write in this process, and judges its timestamp. */
export async function checkLogTime(
  run: ProgressRun,
  { node, random }: ModelProcess,
): Promise<void> {
  const [calledMs, calledWallMs] = [run.nowMs(), run.wallMs()];
  const key = run.key(random.below(8));
  const { timestamp, partitionId } = await put(node, { key }, { timeoutMs: 2_000 });
  if (calledMs - run.clocksRightSinceMs < boundMs(run)) return;
  const stampedMs = timestampWallMs(timestamp);
  run.check(
    stampedMs >= calledWallMs - toleranceMs && stampedMs <= run.wallMs() + toleranceMs,
    'The time of the log is right once all clocks are',
    () => `a write is stamped ${Math.round(stampedMs - calledWallMs)} ms after its call`,
    partitionId,
  );
  if (Number.isFinite(run.clocksRightSinceMs)) run.count('timely');
}

/** Checks the time of the log at the end of a run, after waiting out a wrong clock. */
export async function checkLastLogTime(
  run: ProgressRun,
  processes: readonly ModelProcess[],
): Promise<void> {
  await run.sleep(Math.max(0, run.clocksRightSinceMs + boundMs(run) + 1 - run.nowMs()));
  await Promise.all(processes.map((each) => inside(each, () => checkLogTime(run, each))));
}
