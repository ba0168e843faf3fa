// The in-memory index of a segment store: where its runs (contiguous entries of one term) and other
// records are on disk. A "placed" value carries its location in a segment file.

import { assert } from '../../base/assert.ts';
import type { IndexedPartition } from '../engine/run-index.ts';
import {
  addRun,
  emptyRunIndex,
  exactCountMax,
  type IndexedRun,
  lastRun,
  type RunIndex,
} from '../engine/run-index.ts';
import type { SummaryBase } from './summary.ts';

/**
 * The segment of a run, the offset of its first byte in the file, and its size. `extents.ts` says
 * what they mean for an extent.
 */
export type RunLocation = 'segmentNumber' | 'offset' | 'byteLength';

export type PlacedRun = IndexedRun<RunLocation>;

export type PlacedRuns = RunIndex<RunLocation>;

/** The newest record of a base (the point from which a log is replayed). */
export interface PlacedBase extends SummaryBase {
  readonly segmentNumber: number;
}

export interface PlacedMetadata {
  /** The record of the value. */
  readonly record: Uint8Array;
  readonly segmentNumber: number;
}

export interface SegmentPartition extends IndexedPartition<RunLocation> {
  /** The number of the batch that last updated `stored`; 0 if there was none since `open`. */
  storedBatch: number;
  /** Numbers of the segments with the newest records. */
  hardStateAt: number | undefined;
  base: PlacedBase | undefined;
  compactionAt: number | undefined;
}

export function emptyPlacedRuns(): PlacedRuns {
  return emptyRunIndex('segmentNumber', 'offset', 'byteLength');
}

/** `addRun` for these columns, several times as fast as its loop over their names. */
export function addPlacedRun(runs: PlacedRuns, run: PlacedRun): void {
  assert(run.firstIndex > (lastRun(runs) ?? 0), 'runs ascend');
  const { columns } = runs;
  if (columns.firstIndex.length < exactCountMax) {
    addRun(runs, run);
    return;
  }
  columns.firstIndex.push(run.firstIndex);
  columns.segmentNumber.push(run.segmentNumber);
  columns.offset.push(run.offset);
  columns.byteLength.push(run.byteLength);
}
