// Takes a refused batch back from the index in memory (which row has which run). Nothing is copied
// beforehand, so that a batch costs the same however long the log is. Row ids only grow: they tell
// the runs that the batch has added, and those that it has removed are noted on the way.

import { must } from '../../base/assert.ts';
import type { PartitionId, StoredPartition, WalBatch } from '../../ports/wal.ts';
import {
  addRun,
  type IndexedPartition,
  type IndexedRun,
  lastRun,
  type RunIndex,
  removeFrom,
  runOf,
} from '../engine/run-index.ts';

type Run = IndexedRun<'rowId'>;

interface RowIndex {
  readonly partitions: Map<PartitionId, IndexedPartition<'rowId'>>;
  lastRowId: number;
}

/** What the index was before a batch. */
export interface IndexUndo {
  readonly lastRowId: number;
  /** The partitions of the batch; undefined for one that the batch creates. */
  readonly partitions: Map<PartitionId, SavedPartition | undefined>;
}

interface SavedPartition {
  readonly stored: StoredPartition;
  /** The runs from before the batch that it has removed. */
  readonly removed: Run[];
}

/** Called before the batch changes the index. */
export function beginUndo({ partitions, lastRowId }: RowIndex, batch: WalBatch): IndexUndo {
  const undo: IndexUndo = { lastRowId, partitions: new Map() };
  for (const { partitionId } of batch.writes) {
    const stored = partitions.get(partitionId)?.stored;
    undo.partitions.set(partitionId, stored && { stored, removed: [] });
  }
  return undo;
}

export function noteRemoved(undo: IndexUndo, partitionId: PartitionId, run: Run): void {
  if (run.rowId <= undo.lastRowId) undo.partitions.get(partitionId)?.removed.push(run);
}

export function undoBatch(index: RowIndex, undo: IndexUndo): void {
  index.lastRowId = undo.lastRowId;
  for (const [partitionId, saved] of undo.partitions) {
    if (saved === undefined) {
      index.partitions.delete(partitionId);
      continue;
    }
    const partition = must(index.partitions.get(partitionId), 'a batch removes no partition');
    partition.stored = saved.stored;
    removeRowsAfter(partition.runs, undo.lastRowId);
    if (saved.removed.length === 0) continue;
    const runs = [...removeFrom(partition.runs, 0), ...saved.removed];
    runs.sort((one, other) => one.firstIndex - other.firstIndex);
    for (const run of runs) addRun(partition.runs, run);
  }
}

/** A batch adds runs only at the end of a log. */
function removeRowsAfter(runs: RunIndex<'rowId'>, rowId: number): void {
  for (let index = lastRun(runs); index !== undefined; index = lastRun(runs)) {
    if (must(runOf(runs, index), 'the last run is there').rowId <= rowId) return;
    removeFrom(runs, index);
  }
}
