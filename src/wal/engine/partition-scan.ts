// Builds the state of a partition while an engine opens its store: first from its records (hard
// state, base and compaction mark), then from its runs (contiguous entries of one term, encoded) in
// order. The runs must follow each other without a gap from the compaction mark (the last removed
// index) on, or the store is WAL_CORRUPT. Only their headers are checked here; their checksums are
// checked when they are read.

import { readRunHeader } from '../../ports/run.ts';
import type { StoreItem } from '../../ports/store-items.ts';
import type { PartitionId, StoredPartition } from '../../ports/wal.ts';
import type { LogIndex, TermRun } from '../../raft/types.ts';
import { corrupt, decodeOrThrowCorrupt, missingEntryError } from './damage.ts';
import type { IndexedPartition } from './run-index.ts';
import { addRun, type IndexedRun, lastRun, type RunIndex } from './run-index.ts';
import { emptyPartition } from './stored-partition.ts';

/** A partition that is being read. `Place` names the fields with which the engine locates a run. */
export interface PartitionScan<Place extends string = never> {
  /** The state so far. Its `lastIndex` and `termRuns` are collected in the fields below. */
  stored: StoredPartition;
  lastIndex: LogIndex;
  readonly runs: RunIndex<Place>;
  readonly termRuns: TermRun[];
}

/** A partition of which nothing has been read yet. */
export function newPartitionScan<Place extends string>(
  partitionId: PartitionId,
  runs: RunIndex<Place>,
): PartitionScan<Place> {
  return { stored: emptyPartition(partitionId), lastIndex: 0, runs, termRuns: [] };
}

/**
 * Adds a record of the partition: its hard state, its base (the point from which the log is
 * replayed) or its compaction mark.
 */
export function addScannedRecord<Place extends string>(
  partition: PartitionScan<Place>,
  record: Extract<StoreItem, { readonly kind: 'hardState' | 'base' | 'compaction' }>,
): void {
  const { stored } = partition;
  if (record.kind === 'hardState') partition.stored = { ...stored, hardState: record.hardState };
  else if (record.kind === 'base') partition.stored = { ...stored, base: record.base };
  else {
    const { index, term } = record.mark;
    partition.stored = { ...stored, compactedIndex: index, compactedTerm: term };
    partition.lastIndex = index;
  }
}

/**
 * Adds the next run of the log. All records of the partition must have been read.
 *
 * @param indexed where the engine stores the run
 * @throws WAL_CORRUPT the header is damaged, or the run does not follow the previous one
 */
export function addScannedRun<Place extends string>(
  partition: PartitionScan<Place>,
  indexed: IndexedRun<Place>,
  bytes: Uint8Array,
): void {
  const { stored, lastIndex, runs, termRuns } = partition;
  const { partitionId, compactedIndex, compactedTerm } = stored;
  const where = { partitionId, index: indexed.firstIndex, record: 'run' };
  const { firstIndex, term, entryCount, totalBytes } = decodeOrThrowCorrupt(where, () =>
    readRunHeader(bytes),
  );
  if (firstIndex !== indexed.firstIndex) throw corrupt(`run of index ${firstIndex}`, where);
  if (totalBytes !== bytes.byteLength)
    throw corrupt(`run of ${totalBytes} bytes in ${bytes.byteLength}`, where);
  const isFirst = lastRun(runs) === undefined;
  const joins = isFirst ? firstIndex <= lastIndex + 1 : firstIndex === lastIndex + 1;
  if (!joins) throw missingEntryError(partitionId, lastIndex + 1);
  const runLastIndex = firstIndex + entryCount - 1;
  if (runLastIndex <= compactedIndex) throw corrupt('run below the compaction mark', where);
  const lastTerm = termRuns.at(-1)?.term;
  if (term < (lastTerm ?? compactedTerm)) throw corrupt(`term falls to ${term}`, where);
  if (term !== lastTerm)
    termRuns.push({ firstIndex: Math.max(firstIndex, compactedIndex + 1), term });
  addRun(runs, indexed);
  partition.lastIndex = runLastIndex;
}

/**
 * Completes a partition whose last run has been added.
 *
 * @throws WAL_CORRUPT its base is outside of its log
 */
export function finishScan<Place extends string>(
  partition: PartitionScan<Place>,
): IndexedPartition<Place> {
  const { lastIndex, termRuns, runs } = partition;
  const stored: StoredPartition = { ...partition.stored, lastIndex, termRuns };
  const { partitionId, base, compactedIndex } = stored;
  if (base.index < compactedIndex)
    throw corrupt('base below the compaction mark', { partitionId, index: base.index });
  if (base.index > lastIndex) throw missingEntryError(partitionId, lastIndex + 1);
  return { stored, runs };
}
