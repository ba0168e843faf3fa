// Converts between log indexes and bytes of log, for retention limits such as `trailingBytes`. A
// mark records how many bytes a replica had applied at some index. Between two marks, all entries
// are assumed to have the same size.

import { must } from '../../../base/assert.ts';
import type { LogIndex } from '../../../raft/types.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { Mark } from '../state/snapshots.ts';

export const markLimits = {
  /** Marks per `trailingBytes`: the resolution at which that limit is applied. */
  fineCount: 16,
  /**
   * The most marks in total. Beyond that, those older than the newest `fineCount` are thinned out.
   */
  countMax: 64,
} as const;

/** Records that entries up to `index`, `bytes` in total, were applied. */
export function weighApplied(
  { settings: { trailingBytes } }: Replicas,
  { retention, raft }: Partition,
  { index, bytes }: Mark,
): void {
  const { byteMarks } = retention;
  retention.appliedBytes += bytes;
  const markedBytes = byteMarks.at(-1)?.bytes ?? 0;
  if (retention.appliedBytes - markedBytes < trailingBytes / markLimits.fineCount) return;
  byteMarks.push({ index, bytes: retention.appliedBytes });
  if (byteMarks.length <= markLimits.countMax) return;
  const isCompacted = (byteMarks[1] as Mark).index <= raft.log.compactedIndex;
  byteMarks.splice(isCompacted ? 0 : closestMark(byteMarks), 1);
}

/** The position of the old mark whose removal leaves the smallest gap. */
function closestMark(marks: readonly Mark[]): number {
  const gapAt = (at: number): number =>
    (marks[at + 1] as Mark).bytes - (marks[at - 1] as Mark).bytes;
  let closest = 1;
  for (let at = 2; at < marks.length - markLimits.fineCount - 1; at++)
    if (gapAt(at) < gapAt(closest)) closest = at;
  return closest;
}

/** The lowest marked index such that the applied entries after it take at most `trailingBytes`. */
export function trailingBytesIndex(replicas: Replicas, { retention }: Partition): LogIndex {
  const { byteMarks, appliedBytes } = retention;
  const isWithinLimit = ({ bytes }: Mark): boolean =>
    appliedBytes - bytes <= replicas.settings.trailingBytes;
  return (byteMarks.find(isWithinLimit) ?? must(byteMarks.at(-1), 'there is always one mark'))
    .index;
}

/** About the bytes that had been applied at `index`. */
export function bytesAt(partition: Partition, index: LogIndex): number {
  return interpolated(partition, 'index', index);
}

/** About the index at which `bytes` had been applied. */
export function indexAt(partition: Partition, bytes: number): LogIndex {
  return Math.ceil(interpolated(partition, 'bytes', bytes));
}

function interpolated({ retention, applyState }: Partition, by: keyof Mark, value: number): number {
  const other = by === 'index' ? 'bytes' : 'index';
  const end = { index: applyState.lastApplied, bytes: retention.appliedBytes };
  let before: Mark | undefined;
  for (const mark of [...retention.byteMarks, end]) {
    if (mark[by] < value) before = mark;
    else if (before === undefined) return mark[other];
    else {
      const share = (value - before[by]) / (mark[by] - before[by]);
      return before[other] + share * (mark[other] - before[other]);
    }
  }
  return end[other];
}
