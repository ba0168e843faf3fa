// Takes a snapshot of a replica during a graceful shutdown. It becomes the base (starting state) of
// the log, so the next start replays nothing. It is stored by the same code as a checkpoint's
// snapshot, but has none of a checkpoint's other effects: the log keeps its entries for feeds and
// followers, and the count towards the next checkpoint continues after the start.

import { isKommanderError } from '../../../base/errors.ts';
import { changeOf } from '../../../cluster/partition-map.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { descriptorOf, isBorrowed } from '../../shared/index.ts';
import { addPause } from '../pauses.ts';
import { isNeededBySplit } from '../range-versions.ts';
import type { Replicas } from '../state/context.ts';
import { hasReplica, isUnusable, type Partition } from '../state/partition.ts';
import { wantCheckpoint } from './checkpoints.ts';
import { takeDueSnapshot } from './snapshots.ts';
import { lastSnapshotBytes } from './stored.ts';

/** A larger snapshot would not be ready in time. */
const snapshotBytesMax = 67_108_864;

/** How near a replica is to its next checkpoint. */
export interface CheckpointProgress {
  readonly index: LogIndex;
  readonly entries: number;
  readonly bytes: number;
  readonly isDue: boolean;
}

/** Whether a start would replay commands that a snapshot would make unnecessary. */
export function needsSnapshotAtStop(replicas: Replicas, partition: Partition): boolean {
  const { id, machine, applyState, keyRange, snapshots, storage } = partition;
  if (machine?.snapshot === undefined || machine.appliedIndex !== undefined) return false;
  if (partition.stopError !== undefined || !hasReplica(partition)) return false;
  // Its state lacks the entries that it has skipped.
  if (isUnusable(partition)) return false;
  // This replica's state differs from its peers'. A replay may fix that, whereas a snapshot would
  // preserve it.
  if (replicas.comparisons.replicas.get(id)?.difference !== undefined) return false;
  // Splits and merges take their own snapshots, in an order that they rely on. So take none during
  // one: not of a source that is frozen for a merge (`sealedFor`), of a split's target whose state
  // is still stored only in the source's log (`isBorrowed`), or of that source.
  if (changeOf(replicas.cluster.map, id) !== undefined || keyRange.applied.sealedFor !== undefined)
    return false;
  if (isBorrowed(storage.durableBase) || isNeededBySplit(replicas, partition)) return false;
  const base = descriptorOf(snapshots.latest?.data) ?? storage.durableBase;
  const isChanged = applyState.machineIndex > (base?.machineIndex ?? 0);
  return isChanged && lastSnapshotBytes(partition) <= snapshotBytesMax;
}

/**
 * Stores the state once all committed entries are applied. Never rejects, but the caller must limit
 * its wait.
 *
 * @param drained no further entry is applied before it resolves
 * @returns the name of the snapshot, if one was stored
 */
export function snapshotAtStop(
  replicas: Replicas,
  partition: Partition,
  drained: Promise<void>,
): Promise<string | undefined> {
  return new Promise((resolve) => {
    addPause(replicas, partition, {
      index: Math.max(partition.raft.log.commitIndex, partition.applyState.lastApplied),
      // The replica has already applied past that index.
      onMissed: () => resolve(undefined),
      async run() {
        resolve(await storeFinalSnapshot(replicas, partition));
        await drained;
      },
    });
  });
}

async function storeFinalSnapshot(
  replicas: Replicas,
  partition: Partition,
): Promise<string | undefined> {
  const { id: partitionId, snapshots, applyState } = partition;
  await snapshots.pendingSnapshot;
  if (replicas.node.isDrained || !needsSnapshotAtStop(replicas, partition)) return undefined;
  try {
    await takeDueSnapshot(replicas, partition, 'checkpoint', { keepsLog: true });
    await snapshots.pendingSnapshot;
  } catch (error) {
    // The log has every entry, so the shutdown continues.
    const level = isKommanderError(error) ? 'warn' : 'error';
    replicas.observe({ level, name: 'snapshot-not-stored', fields: { partitionId, error } });
  }
  return storedNameAt(partition, applyState.lastApplied);
}

/** The name of the latest snapshot, if it has that index. */
export function storedNameAt(
  { snapshots: { latest } }: Partition,
  index: LogIndex,
): string | undefined {
  return latest?.index === index ? descriptorOf(latest.data)?.stored?.name : undefined;
}

export function checkpointProgressOf(replicas: Replicas, partition: Partition): CheckpointProgress {
  const { index, entries, bytes } = partition.checkpoints;
  return { index, entries, bytes, isDue: replicas.checkpoints.duePartitions.has(partition) };
}

/**
 * Restores the progress that was saved at the shutdown. Called at a start, before the first entry.
 */
export function resumeCheckpoints(
  replicas: Replicas,
  partition: Partition,
  { isDue, ...counts }: CheckpointProgress,
): void {
  Object.assign(partition.checkpoints, counts);
  if (isDue) wantCheckpoint(replicas, partition);
}
