// Reports to the node any work that has blocked the event loop for a long time (`heldMs`).
// `unmovable` says why a slow query could not move to a reader process.

import { thresholds } from '../../base/thresholds.ts';
import type { SlowWork } from '../incidents.ts';
import type { Instance } from '../instance.ts';

type WorkDescription = Pick<SlowWork, 'kind' | 'name' | 'unmovable' | 'hasViews'>;

/** Reports work that has just ended, if it was slow. */
export function reportIfSlow(
  instance: Instance<unknown>,
  what: WorkDescription,
  heldMs: number,
): void {
  const { kind, name, unmovable, hasViews } = what;
  const isAvoidable = unmovable !== undefined && unmovable !== 'process';
  if (heldMs < (isAvoidable ? thresholds.unmovableMs : thresholds.slowMs)) return;
  const { partitionId = 0, onIncident, slowStatement } = instance;
  const work = {
    kind,
    name,
    partitionId,
    elapsedMs: heldMs,
    heldMs,
    ...(hasViews && { hasViews }),
  };
  onIncident?.({ ...work, ...(unmovable && { unmovable }), ...slowStatement?.() });
}

/** Runs work on the event loop, and reports it if it was slow, even if it has thrown. */
export function runAndReportIfSlow<Result>(
  instance: Instance<unknown>,
  what: WorkDescription,
  run: () => Result,
): Result {
  const beganMs = instance.clock?.monotonicMs() ?? 0;
  try {
    return run();
  } finally {
    reportIfSlow(instance, what, (instance.clock?.monotonicMs() ?? 0) - beganMs);
  }
}
