// Divides the time of a continuous backup, up to the present, into what can be restored and what
// cannot.

import { shellWord } from '../base/shell-word.ts';
import type { BackupTimesJson } from '../http/operators/backup-times.ts';
import type { BackupStatus } from '../index.ts';

export interface TimeRange {
  /** `lacks` is the stretch since the backup was last known to have every write. */
  readonly kind: 'restorable' | 'gap' | 'lacks';
  readonly fromMs: number;
  readonly untilMs: number;
}

/** The stretches, sorted by their beginnings. They overlap only where the clock was set back. */
export function timeRangesOf(
  { periods, isDamaged }: BackupTimesJson,
  { ageMs, newestCutMs }: Pick<BackupStatus, 'ageMs' | 'newestCutMs'>,
  nowMs: number,
): TimeRange[] {
  const newest = periods.at(-1);
  if (newest === undefined) return [];
  // An idle cluster creates no recovery points (cuts), so the newest period is extended to when the
  // backup was last known to be current. This is valid only if `periods` includes the newest cut:
  // otherwise a gap may precede that cut.
  const hasNewest = !isDamaged && newestCutMs !== undefined && newestCutMs <= newest.untilMs;
  const untilMs = Math.max(newest.untilMs, hasNewest ? nowMs - ageMs : 0);
  const sorted = periods.with(-1, { ...newest, untilMs }).sort((a, b) => a.fromMs - b.fromMs);
  const stretches: TimeRange[] = [];
  let endMs = sorted[0]?.fromMs ?? 0;
  for (const period of sorted) {
    if (period.fromMs > endMs)
      stretches.push({ kind: 'gap', fromMs: endMs, untilMs: period.fromMs });
    stretches.push({ kind: 'restorable', ...period });
    endMs = Math.max(endMs, period.untilMs);
  }
  return endMs < nowMs
    ? [...stretches, { kind: 'lacks', fromMs: endMs, untilMs: nowMs }]
    : stretches;
}

/**
 * The range that contains a time. At the ends of a gap, the restorable neighbour wins. Undefined
 * before the first recovery point, and in the future.
 */
export function timeRangeAt(
  stretches: readonly TimeRange[],
  timeMs: number,
): TimeRange | undefined {
  const around = stretches.filter(({ fromMs, untilMs }) => fromMs <= timeMs && timeMs <= untilMs);
  return around.find(({ kind }) => kind === 'restorable') ?? around[0];
}

/** The command that makes a read-only copy of a time. */
export function restoreCommand(to: string, timeMs: number): string {
  return `kommander restore --from ${shellWord(to)} --at ${new Date(timeMs).toISOString()} --data ./then --read-only`;
}
