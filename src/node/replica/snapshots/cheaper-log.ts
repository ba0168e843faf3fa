// A replica that was unavailable catches up more cheaply from the log than from a snapshot, as long
// as the entries that it lacks are smaller than the state. So below a checkpoint, the log is kept
// up to the size of the state. Every replica does so, because any of them may lead when that one
// returns. This extra log is bounded for the whole node, and is given up when the disk gets full.
//
// The options `trailingEntries` and `trailingBytes` alone would allow compaction up to
// `trailingIndex`. This file sets the actual limit, `allowedIndex`, which may be lower. The entries
// between the two are the extra log, of about `cheaperBytes`. Sizes are estimated from `byteMarks`,
// samples of how many bytes had been applied at an index since the start: `bytesAt` turns an index
// into that count, and `indexAt` does the reverse.

import { assert } from '../../../base/assert.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { usualCheckpoint } from '../../shared/index.ts';
import { memoryUseOf } from '../memory/state-sizes.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { isDiskFull } from '../storage/queue.ts';
import { bytesAt, indexAt } from './marks.ts';
import { forgetLatestSnapshot, lastSnapshotBytes } from './stored.ts';

/**
 * Limits on the extra log of all partitions of a node, as shares of the disk's size and free space.
 */
export const cheaperLogLimits: Readonly<Record<'diskShare' | 'freeShare' | 'blindBytes', number>> =
  {
    diskShare: 0.1,
    freeShare: 0.25,
    /** The limit if the store has no disk, or cannot tell its size. */
    blindBytes: usualCheckpoint.bytes,
  };

/**
 * Called after a checkpoint at `index`. Keeps as many bytes of log below it as the state has.
 */
export function keepCheaperLog(replicas: Replicas, partition: Partition, index: LogIndex): void {
  const { retention, snapshots } = partition;
  const stateBytes = snapshotCostOf(replicas, partition);
  const cheaperIndex =
    stateBytes === 0 ? index : indexAt(partition, bytesAt(partition, index) - stateBytes);
  allowUpTo(replicas, partition, cheaperIndex);
  // A snapshot of a machine's own store, once made for a peer, must not stay on disk for as long as
  // this extra log does.
  const isOld = (snapshots.latest?.index ?? 0) < retention.trailingIndex;
  if (retention.cheaperBytes > 0 && isOld) forgetLatestSnapshot(partition);
}

/**
 * At a start, accounts for the log that is kept below the last checkpoint, before any entry is
 * applied. Reading that log would delay the start, so it is assumed to have its maximum size, that
 * of the state.
 */
export function adoptCheaperLog(replicas: Replicas, partition: Partition): void {
  const { retention, storage, raft } = partition;
  const { baseIndex } = storage;
  const { compactedIndex } = raft.log;
  if (baseIndex <= compactedIndex || retention.appliedBytes > 0) return;
  const stateBytes = snapshotCostOf(replicas, partition);
  if (stateBytes === 0) return;
  const { trailingEntries, trailingBytes } = replicas.settings;
  // Bytes are counted from the start, so the entries before it have negative counts.
  const first = { index: compactedIndex, bytes: -stateBytes };
  retention.byteMarks.splice(0, retention.byteMarks.length, first, { index: baseIndex, bytes: 0 });
  const trailingIndex = Math.max(baseIndex - trailingEntries, indexAt(partition, -trailingBytes));
  retention.trailingIndex = Math.max(retention.trailingIndex, trailingIndex);
  allowUpTo(replicas, partition, compactedIndex);
}

/**
 * If the partitions keep more than the disk allows, each gives up the same share.
 * @returns the partitions that may compact more now
 */
export function shedCheaperLogs(replicas: Replicas): readonly Partition[] {
  const { retainingEntries } = replicas.checkpoints;
  let keptBytes = 0;
  for (const partition of retainingEntries) {
    const isGone = replicas.partitions.get(partition.id) !== partition;
    if (isGone || partition.stopError !== undefined) retainingEntries.delete(partition);
    else keptBytes += partition.retention.cheaperBytes;
  }
  const share = keptBytes === 0 ? 1 : diskBudgetBytesOf(replicas) / keptBytes;
  if (share >= 1) return [];
  const partitions = [...retainingEntries];
  for (const partition of partitions) {
    const { trailingIndex, cheaperBytes } = partition.retention;
    const bytes = bytesAt(partition, trailingIndex) - share * cheaperBytes;
    allowUpTo(replicas, partition, share === 0 ? trailingIndex : indexAt(partition, bytes));
  }
  return partitions;
}

function allowUpTo({ checkpoints }: Replicas, partition: Partition, index: LogIndex): void {
  const { retention } = partition;
  const { trailingIndex } = retention;
  retention.allowedIndex = Math.max(retention.allowedIndex, Math.min(index, trailingIndex));
  assert(retention.allowedIndex <= trailingIndex, 'Invariant: allowedIndex <= trailingIndex');
  retention.cheaperBytes =
    retention.allowedIndex === trailingIndex
      ? 0
      : bytesAt(partition, trailingIndex) - bytesAt(partition, retention.allowedIndex);
  if (retention.cheaperBytes > 0) checkpoints.retainingEntries.add(partition);
  else checkpoints.retainingEntries.delete(partition);
}

/** About the bytes of a snapshot for a peer; 0 if no log is kept for that reason. */
function snapshotCostOf({ settings }: Replicas, partition: Partition): number {
  const { machine, retention } = partition;
  if (settings.hasExplicitTrailing || machine === undefined) return 0;
  if (machine.appliedIndex === undefined) return lastSnapshotBytes(partition);
  return retention.storeBytes ?? memoryUseOf(machine).stateBytes ?? settings.trailingBytes;
}

function diskBudgetBytesOf(replicas: Replicas): number {
  const { diskShare, freeShare, blindBytes } = cheaperLogLimits;
  // A quota does not show in the free space.
  const hasFullStore = [...replicas.stores.troubledPartitions].some(
    ({ trouble }) => trouble?.kind === 'full',
  );
  if (isDiskFull(replicas) || hasFullStore) return 0;
  const space = replicas.wal.space?.();
  if (space === undefined) return blindBytes;
  return Math.min(diskShare * space.totalBytes, freeShare * space.freeBytes);
}
