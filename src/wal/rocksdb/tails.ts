// Caches the short logs that `open` has read anyway, until the node asks for them. A tail is the
// part of a log after its base (the point from which it is replayed), as runs: contiguous entries
// of one term, encoded. A node that starts reads every log from its base on, and with thousands of
// partitions an iterator for each would take a fifth of the start.

import type { PartitionId, ReadRange, WalBatch } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import type { PartitionScan } from '../engine/partition-scan.ts';

export const tailLimits = {
  /** Stores with fewer partitions cache nothing. */
  partitionsMin: 256,
  tailBytesMax: 65_536,
  totalBytesMax: 16_777_216,
} as const;
/** What a run takes in memory beyond its bytes. */
const runOverheadBytes = 256;

/** All runs of a partition, from the one with `fromIndex` to the last one. */
interface Tail {
  readonly fromIndex: LogIndex;
  readonly runs: Uint8Array[];
  bytes: number;
}

export interface Tails {
  readonly byPartition: Map<PartitionId, Tail>;
  /** The size of all runs that were ever kept. */
  bytes: number;
}

/**
 * Keeps the run that was just added to the scan, if it is after the base. A tail beyond the limits
 * is dropped whole.
 */
export function keepRun(
  tails: Tails,
  { stored: { partitionId, base }, lastIndex }: PartitionScan,
  run: { readonly firstIndex: LogIndex; readonly value: Uint8Array },
): void {
  const fromIndex = base.index + 1;
  if (lastIndex < fromIndex) return;
  if (run.firstIndex <= fromIndex)
    tails.byPartition.set(partitionId, { fromIndex, runs: [], bytes: 0 });
  const tail = tails.byPartition.get(partitionId);
  if (tail === undefined) return;
  const bytes = run.value.byteLength + runOverheadBytes;
  tail.bytes += bytes;
  if (tail.bytes > tailLimits.tailBytesMax || tails.bytes + bytes > tailLimits.totalBytesMax) {
    tails.byPartition.delete(partitionId);
    return;
  }
  tails.bytes += bytes;
  tail.runs.push(run.value);
}

/**
 * Drops all tails if the batch has entries: new entries may overwrite cached ones, and they show
 * that the node has finished starting.
 */
export function dropTails({ byPartition }: Tails, { writes }: WalBatch): void {
  if (byPartition.size > 0 && writes.some(({ entries }) => entries.length > 0)) byPartition.clear();
}

/** Runs that contain the range, if they were kept. Each tail is given out once. */
export function takeTail(
  { byPartition }: Tails,
  range: ReadRange,
): readonly Uint8Array[] | undefined {
  const tail = byPartition.get(range.partitionId);
  if (tail === undefined || range.fromIndex < tail.fromIndex) return undefined;
  byPartition.delete(range.partitionId);
  return tail.runs;
}
