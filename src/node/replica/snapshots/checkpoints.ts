// Schedules automatic checkpoints. Every replica counts what it has applied since the last
// checkpoint, so a new leader knows when the next one is due. Only the leader proposes it; all
// replicas take the checkpoint when they apply the entry. A node runs few checkpoints at a time, in
// the order in which the partitions became due.
//
// A checkpoint waits until the log is as large as the last snapshot, because a large state would
// otherwise be written again and again. It bypasses the queue of writes, which is always full under
// constant load.

import { KommanderError } from '../../../base/errors.ts';
import { entryBytesOf } from '../../../raft/log.ts';
import { type Entry, type LogIndex, Role } from '../../../raft/types.ts';
import type { CommitResult } from '../../shared/index.ts';
import { metaKeys, nowMs, retryAtMs, Wait } from '../../shared/index.ts';
import { submitProposal } from '../proposals/proposals.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { automaticCheckpointProposal } from '../state/proposals.ts';
import { storeMetaLazily } from '../storage/queue.ts';
import { noteNewestApplied } from './dropped-entries.ts';
import { weighApplied } from './marks.ts';
import { hasReached, isKeptForListener } from './restore-listener.ts';
import { checkpointBytesOf } from './stored.ts';

/** Checkpoints that a node runs at a time; each may hold a whole state in memory. */
const underWayMax = 2;
/**
 * Election timeouts after which a proposed checkpoint with an unknown outcome no longer blocks
 * others.
 */
const outcomeElectionTimeoutsMax = 60;

/** Counts applied entries. A restart applies them again, which restores the counts. */
export function countApplied(
  replicas: Replicas,
  partition: Partition,
  entries: readonly Entry[],
): void {
  const { checkpoints } = partition;
  const bytes = entryBytesOf(entries);
  checkpoints.entries += entries.length;
  checkpoints.bytes += bytes;
  weighApplied(replicas, partition, { index: entries.at(-1)?.index ?? 0, bytes });
  noteNewestApplied(partition, entries);
  if (isDue(replicas, partition)) wantCheckpoint(replicas, partition);
}

/** Makes a checkpoint due. The leader proposes it when the node runs fewer than `underWayMax`. */
export function wantCheckpoint(replicas: Replicas, partition: Partition): void {
  replicas.checkpoints.duePartitions.add(partition);
}

function isDue(replicas: Replicas, partition: Partition): boolean {
  const { checkpointBytes: bytes, checkpointEntries: entries } = replicas.settings;
  // Each replica of a named log moves its base by itself (`named-logs.ts`).
  if (partition.namedLog !== undefined) return false;
  // Without `snapshot()`, the log is never compacted, so a checkpoint would only make it longer.
  if (partition.machine !== undefined && partition.machine.snapshot === undefined) return false;
  // At most one byte of snapshot is written per byte of log, so a large state gets fewer
  // checkpoints.
  return (
    hasReached(partition, { entries, bytes }) &&
    partition.checkpoints.bytes >= checkpointBytesOf(replicas, partition)
  );
}

/**
 * Marks the checkpoint as running when the state machine starts to produce its state, on leaders
 * and followers.
 */
export function beginCheckpoint(replicas: Replicas, partition: Partition): void {
  partition.checkpoints.isTaking = true;
  replicas.checkpoints.inProgress.add(partition);
}

/**
 * Resets the counts after a checkpoint was applied, or a snapshot replaced the log up to `index`.
 */
export function noteCheckpoint(replicas: Replicas, partition: Partition, index: LogIndex): void {
  const { checkpoints } = partition;
  checkpoints.index = Math.max(checkpoints.index, index);
  checkpoints.entries = 0;
  checkpoints.bytes = 0;
  checkpoints.isTaking = false;
  replicas.checkpoints.duePartitions.delete(partition);
  if (!isSnapshotting(partition)) replicas.checkpoints.inProgress.delete(partition);
}

/** Whether the state is being produced or written. */
function isSnapshotting({ checkpoints, snapshots }: Partition): boolean {
  return checkpoints.isTaking || snapshots.pendingSnapshot !== undefined;
}

/** Proposes the checkpoints that are due. Called at every tick. */
export function proposeDueCheckpoints(replicas: Replicas): void {
  const { duePartitions, inProgress } = replicas.checkpoints;
  for (const partition of inProgress) {
    // After this replica stopped or lost the leadership, the outcome may never arrive, and must not
    // block other checkpoints.
    const isLost = partition.raft.role !== Role.leader || !partition.checkpoints.isProposed;
    if (partition.stopError !== undefined || (isLost && !isSnapshotting(partition))) {
      inProgress.delete(partition);
    }
  }
  if (replicas.node.state !== 'running') return;
  // A failed attempt moves to the end of the queue. The copy keeps this loop from trying it twice.
  for (const partition of [...duePartitions]) {
    if (inProgress.size >= underWayMax) return;
    const isKept = isKeptForListener(replicas, partition);
    // A start without the listener, such as that of a script, must not drop the log either.
    if (isKept) storeMetaLazily(replicas, metaKeys.restoreListener, Uint8Array.of(1));
    if (partition.stopError !== undefined || isKept) duePartitions.delete(partition);
    else if (mayPropose(replicas, partition)) proposeCheckpoint(replicas, partition);
  }
}

/** Whether few enough states are being written. Proposed checkpoints do not count. */
export function maySnapshotAnother({ checkpoints }: Replicas): boolean {
  return [...checkpoints.inProgress].filter(isSnapshotting).length < underWayMax;
}

function mayPropose(replicas: Replicas, partition: Partition): boolean {
  const { raft, checkpoints } = partition;
  if (raft.role !== Role.leader || raft.transferee !== undefined) return false;
  if (isSnapshotting(partition)) return false;
  return (
    !replicas.checkpoints.inProgress.has(partition) && nowMs(replicas) >= checkpoints.notBeforeMs
  );
}

function proposeCheckpoint(replicas: Replicas, partition: Partition): void {
  const { inProgress } = replicas.checkpoints;
  const { entries, bytes } = partition.checkpoints;
  const partitionId = partition.id;
  const onApplied = ({ index }: CommitResult): void => {
    partition.checkpoints.isProposed = false;
    const fields = { partitionId, index, entries, bytes };
    replicas.observe({ level: 'info', name: 'checkpoint-made', fields });
  };
  const onFailed = (error: Error): void => {
    partition.checkpoints.isProposed = false;
    // The entry was applied; only producing the state takes longer than the deadline.
    if (partition.checkpoints.isTaking) return;
    inProgress.delete(partition);
    postpone(replicas, partition);
    const fields = { partitionId, reason: error.message };
    replicas.observe({ level: 'warn', name: 'checkpoint-failed', fields });
  };
  const deadlineMs = nowMs(replicas) + outcomeElectionTimeoutsMax * replicas.settings.electionMs;
  const wait = new Wait(onApplied, onFailed, { deadlineMs, signal: undefined });
  inProgress.add(partition);
  partition.checkpoints.isProposed = true;
  try {
    submitProposal(replicas, partition, automaticCheckpointProposal(wait));
  } catch (error) {
    if (!(error instanceof KommanderError)) throw error;
    wait.fail(error);
  }
}

/** Moves the partition to the end of the queue. */
function postpone(replicas: Replicas, partition: Partition): void {
  const { duePartitions } = replicas.checkpoints;
  partition.checkpoints.notBeforeMs = retryAtMs(replicas);
  if (duePartitions.delete(partition)) duePartitions.add(partition);
}
