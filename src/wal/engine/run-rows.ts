// Plans which rows a write adds and deletes in RocksDB and SQLite. These engines keep one row per
// run: contiguous entries of one term, encoded. A run that is truncated in the middle is stored
// again without its end. Compaction inside a run only moves the compaction mark (the last removed
// index), and the row is deleted once the mark has passed the whole run.

import { assert, must } from '../../base/assert.ts';
import { encodeRuns, readRunHeader } from '../../ports/run.ts';
import type { PartitionWrite, StoredPartition } from '../../ports/wal.ts';
import type { Entry, LogIndex } from '../../raft/types.ts';
import { encodeCompactionMark } from './record.ts';
import type { IndexedPartition, IndexedRun } from './run-index.ts';
import { addRun, removeFrom, removeThrough, runOf } from './run-index.ts';
import { dropsLog } from './stored-partition.ts';

/** Adds operations on the rows of one partition to a batch. */
export interface RunRows<Place extends string> {
  /** @returns where the run will be stored */
  put(firstIndex: LogIndex, run: Uint8Array): IndexedRun<Place>;
  delete(run: IndexedRun<Place>): void;
}

/**
 * The run that `write` truncates in the middle. The engine shortens this run before it calls
 * `planRuns`.
 */
export function straddledRun<Place extends string>(
  { stored, runs }: IndexedPartition<Place>,
  write: PartitionWrite,
): IndexedRun<Place> | undefined {
  const [first] = write.entries;
  if (first === undefined || first.index > stored.lastIndex) return undefined;
  if (first.index === stored.compactedIndex + 1 || dropsLog(stored, write)) return undefined;
  const run = runOf(runs, first.index);
  return run?.firstIndex === first.index ? undefined : run;
}

/** Encodes the entries of a straddled run that are below `endIndex`. */
export function shortenedRun(run: readonly Entry[], endIndex: LogIndex): Uint8Array {
  const [bytes] = encodeRuns(run.filter((entry) => entry.index < endIndex));
  return must(bytes, 'a truncated run begins before the cut');
}

/**
 * Plans the rows for one part of a batch, and updates the partition and its index.
 *
 * @param after the state of the partition after `write`
 * @returns the encoded compaction mark, if the mark has changed
 */
export function planRuns<Place extends string>(
  partition: IndexedPartition<Place>,
  { write, after }: { readonly write: PartitionWrite; readonly after: StoredPartition },
  rows: RunRows<Place>,
): Uint8Array | undefined {
  const { stored: before, runs } = partition;
  partition.stored = after;
  if (dropsLog(before, write)) for (const run of removeFrom(runs, 0)) rows.delete(run);
  const [first] = write.entries;
  if (first !== undefined) {
    // If the write replaces all entries above the mark, a run that begins below the mark is deleted
    // too.
    const replacesAllEntries = first.index === before.compactedIndex + 1;
    for (const run of removeFrom(runs, replacesAllEntries ? 0 : first.index)) rows.delete(run);
    let firstIndex = first.index;
    for (const run of encodeRuns(write.entries)) {
      addRun(runs, rows.put(firstIndex, run));
      firstIndex += readRunHeader(run).entryCount;
    }
    assert(firstIndex === after.lastIndex + 1, 'the runs hold all entries');
  }
  const { compactedIndex: index, compactedTerm: term, lastIndex } = after;
  // Compare the term too: a log can be reset to the same compacted index with a different term.
  if (index === before.compactedIndex && term === before.compactedTerm) return undefined;
  for (const run of removeThrough(runs, { throughIndex: index, lastIndex })) rows.delete(run);
  return encodeCompactionMark({ index, term });
}
