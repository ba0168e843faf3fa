// Rebuilds the state of each partition when a segment store is opened. The store is a series of
// append-only files (segments), and a segment's summary is the net effect of its records. The
// summaries are applied oldest first. Nothing is read or written here. Both `open.ts` and the
// reader of damaged stores use these rules.
//
// A run is a record with contiguous entries of one term. The base is the point from which a log is
// replayed, and the compaction mark is its last removed index. To free an old segment, the cleaner
// copies the runs that are still needed to the newest one, so low indexes may follow high ones.

import type { LogBase, PartitionId } from '../../ports/wal.ts';
import { emptyHardState, type HardState, type LogIndex } from '../../raft/types.ts';
import { corrupt, missingEntryError } from '../engine/damage.ts';
import type { PartitionScan } from '../engine/partition-scan.ts';
import { addScannedRecord, finishScan, newPartitionScan } from '../engine/partition-scan.ts';
import type { CompactionMark } from '../engine/record.ts';
import { lastRun } from '../engine/run-index.ts';
import { partitionIn } from '../engine/stored-partition.ts';
import type { PlacedBase, PlacedMetadata, RunLocation, SegmentPartition } from './places.ts';
import { addPlacedRun, emptyPlacedRuns } from './places.ts';
import {
  firstRunPositionFrom,
  type PartitionSummary,
  type SegmentSummary,
  type SummaryRun,
} from './summary.ts';
import { type Cuts, noteCut, type Tombstone, wholeLogCut } from './tombstone.ts';

export interface SummedSegment {
  readonly number: number;
  readonly summary: SegmentSummary;
}

export interface MergedRun extends SummaryRun {
  readonly segmentNumber: number;
}

/** A partition while the segments are merged. */
export interface MergedPartition {
  readonly partitionId: PartitionId;
  hardState: HardState;
  /** The number of the segment with the newest hard state. Likewise `compactionAt`. */
  hardStateAt: number | undefined;
  base: PlacedBase | undefined;
  compaction: CompactionMark;
  compactionAt: number | undefined;
  /** Ascending. There may be gaps until the copies of runs from removed segments are merged. */
  runs: MergedRun[];
}

/** Adds the changes of the next segment. @returns its cuts that have removed any entry */
export function mergeSegment(
  partitions: Map<PartitionId, MergedPartition>,
  metadata: Map<string, PlacedMetadata>,
  { number, summary }: SummedSegment,
): Cuts {
  for (const [name, record] of summary.metadata) {
    if (record === undefined) metadata.delete(name);
    else metadata.set(name, { record: record.slice(), segmentNumber: number });
  }
  const cuts: Cuts = new Map();
  for (const [partitionId, changes] of summary.partitions) {
    const partition = partitionIn(partitions, partitionId, emptyMergedPartition);
    // `discardedAt`: a new base in this segment has discarded the whole log before it. Otherwise
    // the segment's own runs replace all older entries from `cutIndex` on.
    const cutIndex = changes.discardedAt === undefined ? changes.cutIndex : wholeLogCut;
    if (cutIndex > 0 && cutRuns(partition.runs, cutIndex)) noteCut(cuts, partitionId, cutIndex);
    mergeChanges(partition, changes, number);
  }
  return cuts;
}

/** Adds the changes of the next segments, which were removed. */
export function mergeTombstone(
  partitions: Map<PartitionId, MergedPartition>,
  metadata: Map<string, PlacedMetadata>,
  { cuts, removedNames }: Tombstone,
): void {
  for (const name of removedNames) metadata.delete(name);
  for (const [partitionId, index] of cuts) cutRuns(partitions.get(partitionId)?.runs ?? [], index);
}

/** Removes the entries from `index` on. @returns whether there were any */
function cutRuns(runs: MergedRun[], index: LogIndex): boolean {
  const countBefore = runs.length;
  runs.length = firstRunPositionFrom(runs, index);
  const last = runs.at(-1);
  if (last === undefined || last.firstIndex + last.entryCount <= index)
    return runs.length < countBefore;
  // The run that replaces its end may be gone, so the next run cannot be relied on to show it.
  runs[runs.length - 1] = { ...last, entryCount: index - last.firstIndex };
  return true;
}

function emptyMergedPartition(partitionId: PartitionId): MergedPartition {
  return {
    partitionId,
    hardState: emptyHardState,
    hardStateAt: undefined,
    base: undefined,
    compaction: { index: 0, term: 0 },
    compactionAt: undefined,
    runs: [],
  };
}

function mergeChanges(
  partition: MergedPartition,
  changes: PartitionSummary,
  segmentNumber: number,
): void {
  const { hardState, base, discardedAt, compaction, movedRuns, runs } = changes;
  if (hardState !== undefined) {
    partition.hardState = hardState;
    partition.hardStateAt = segmentNumber;
  }
  if (base !== undefined) partition.base = { ...base, segmentNumber };
  const mark = compaction ?? discardedAt;
  if (mark !== undefined) {
    partition.compaction = mark;
    partition.compactionAt = segmentNumber;
  }
  // `movedRuns` are the cleaner's copies of older runs.
  if (movedRuns.length > 0) partition.runs = withMoved(partition.runs, movedRuns, segmentNumber);
  for (const run of runs) partition.runs.push(mergedRun(run, segmentNumber));
}

/** The fields are spelled out, because a spread takes several times the time and the memory. */
export function mergedRun(run: SummaryRun, segmentNumber: number): MergedRun {
  const { firstIndex, term, entryCount, offset, byteLength } = run;
  return { firstIndex, term, entryCount, offset, byteLength, segmentNumber };
}

/**
 * Merges two sorted lists. A copy replaces the run with the same first index. Both lists may be
 * long.
 */
function withMoved(
  runs: readonly MergedRun[],
  moved: readonly SummaryRun[],
  segmentNumber: number,
): MergedRun[] {
  const merged: MergedRun[] = [];
  let at = 0;
  for (const run of moved) {
    for (; at < runs.length; at++) {
      const existing = runs[at] as MergedRun;
      if (existing.firstIndex >= run.firstIndex) break;
      merged.push(existing);
    }
    if (runs[at]?.firstIndex === run.firstIndex) at += 1;
    merged.push(mergedRun(run, segmentNumber));
  }
  for (; at < runs.length; at++) merged.push(runs[at] as MergedRun);
  return merged;
}

/**
 * The partition after the last segment.
 * @throws WAL_CORRUPT its runs and its base do not fit together
 */
export function finishMerge(
  partition: MergedPartition,
  base: LogBase | undefined,
): SegmentPartition {
  const { partitionId, hardState, hardStateAt, compaction, compactionAt } = partition;
  // A scan collects the records of one partition, and `finishScan` checks that they fit together.
  const scan = newPartitionScan(partitionId, emptyPlacedRuns());
  addScannedRecord(scan, { kind: 'hardState', partitionId, hardState });
  addScannedRecord(scan, { kind: 'compaction', partitionId, mark: compaction });
  if (base !== undefined) addScannedRecord(scan, { kind: 'base', partitionId, base });
  joinRuns(partition, scan);
  const { stored, runs } = finishScan(scan);
  return { stored, storedBatch: 0, runs, hardStateAt, base: partition.base, compactionAt };
}

/**
 * The index after the run's last entry that was not replaced; 0 if no entry above the compaction
 * mark is left.
 *
 * A new leader may have overwritten the end of a run. Normally the next run shows that: it replaces
 * all entries from its first index on. But that next run may have been compacted and removed, while
 * the cleaner's copy of this run still contains the overwritten entries.
 *
 * For example, this run has entries 1 to 10 of term 1, a run of term 2 replaced them from 6 on, and
 * the log was compacted through 8. Entries 9 and 10 must not come back. The term reveals the case:
 * terms never fall along a log, so a run that starts at or below the compaction mark with a lower
 * term than the mark's has no valid entry above it.
 */
export function liveEnd(
  run: MergedRun,
  around: { readonly next: MergedRun | undefined; readonly compaction: CompactionMark },
): LogIndex {
  const { next, compaction } = around;
  if (run.firstIndex <= compaction.index && run.term < compaction.term) return 0;
  const ownEnd = run.firstIndex + run.entryCount;
  return Math.min(ownEnd, next?.firstIndex ?? ownEnd);
}

/** Adds the runs above the compaction mark to `scan`. There must be no gap between them. */
function joinRuns(
  { partitionId, compaction, runs }: MergedPartition,
  scan: PartitionScan<RunLocation>,
): void {
  const { runs: runIndex, termRuns } = scan;
  let lastTerm = compaction.term;
  for (let i = 0; i < runs.length; i++) {
    const run = runs[i] as MergedRun;
    const endIndex = liveEnd(run, { next: runs[i + 1], compaction });
    if (endIndex <= compaction.index + 1) continue;
    if (run.firstIndex > scan.lastIndex + 1)
      throw missingEntryError(partitionId, scan.lastIndex + 1);
    if (run.term < lastTerm) {
      throw corrupt(`term falls to ${run.term}`, { partitionId, index: run.firstIndex });
    }
    if (run.firstIndex <= (lastRun(runIndex) ?? 0)) {
      throw corrupt('runs out of order', { partitionId, index: run.firstIndex });
    }
    if (run.term !== termRuns.at(-1)?.term) {
      const firstIndex = Math.max(run.firstIndex, compaction.index + 1);
      termRuns.push({ firstIndex, term: run.term });
    }
    addPlacedRun(runIndex, run);
    scan.lastIndex = endIndex - 1;
    lastTerm = run.term;
  }
}
