// Handles the problems of a state machine's own store: damaged, unusable, full or locked. A
// replica whose store is damaged keeps its log and its vote, so the partition has no fewer voters.
// If the store is unusable, the replica skips the entries of the machine and leaves its callers to
// the leader, until a copy replaces its state (`api/divergence/automatic-rebuild.ts`).

import { KommanderError } from '../../../base/errors.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { StoreTrouble } from '../../../services/instance.ts';
import { stopPartition } from '../failure.ts';
import { tryTransfer } from '../leadership/handing-over.ts';
import { observeMassEvent } from '../mass-events.ts';
import { isLeading } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import {
  hasOtherVoter,
  isDamaged,
  isLocked,
  isUnusable,
  type Partition,
} from '../state/partition.ts';
import { markDirty } from '../turns.ts';

const events = {
  unusable: { level: 'error', name: 'database-damaged' },
  damaged: { level: 'error', name: 'database-damaged' },
  edited: { level: 'warn', name: 'replica-needs-state' },
  full: { level: 'error', name: 'database-full' },
  locked: { level: 'error', name: 'database-locked' },
  held: { level: 'warn', name: 'database-held' },
  reopened: { level: 'warn', name: 'database-reopened' },
} as const;

/**
 * Called by a partition's store with its worst problem, or with undefined once it has none
 * (`StoreHome.onTrouble`).
 */
export function noteStoreTrouble(
  replicas: Replicas,
  partitionId: PartitionId,
  trouble: StoreTrouble | undefined,
): void {
  const partition = replicas.partitions.get(partitionId);
  if (partition === undefined || partition.stopError !== undefined) return;
  // An unusable replica may have skipped entries, so it stays unusable until it is restored.
  if (isUnusable(partition)) return;
  if (trouble?.kind === 'failed') {
    partition.trouble = trouble;
    const details = { partitionId };
    const error = new KommanderError(trouble.message, { code: 'APPLY_FAILED', details });
    return stopPartition(replicas, partition, error);
  }
  if (partition.trouble?.kind === 'full' && !isDamaged({ trouble }))
    observeMassEvent(replicas, {
      level: 'info',
      name: 'database-has-room',
      fields: { partitionId },
    });
  if (isLocked(partition) && trouble?.kind !== 'locked') {
    const fields = { partitionId };
    observeMassEvent(replicas, { level: 'info', name: 'database-unlocked', fields });
    // Resume the proposals that have waited for the lock.
    markDirty(replicas, partition);
  }
  if (trouble === undefined) return endStoreTrouble(replicas, partition);
  partition.trouble = trouble;
  replicas.stores.troubledPartitions.add(partition);
  const fields = { partitionId, reason: trouble.message };
  observeMassEvent(replicas, { ...events[trouble.isAfterEdit ? 'edited' : trouble.kind], fields });
  // The other partitions have space, so the start may go on without this one (`startup-replay.ts`).
  const mayGoOn = trouble.isPrecaution && replicas.stores.replayingPartitions.has(partition);
  if (trouble.kind === 'full' && !mayGoOn)
    replicas.stores.failStart?.(diskFullAtStart(partition, trouble));
  if (isDamaged(partition)) partition.snapshots.wait?.wait.fail(damageOf(partition));
  attendUnusable(replicas, partition);
}

/**
 * Also called when a restore begins. If the trouble outlasts the restore, the store reports it
 * again.
 */
export function endStoreTrouble({ stores }: Replicas, partition: Partition): void {
  partition.trouble = undefined;
  stores.troubledPartitions.delete(partition);
  stores.transferCounts.delete(partition);
}

/**
 * A replica whose store is unusable or locked cannot apply entries, so it should not lead. But it
 * must be able to win an election, because no other can if only its log is complete. So whenever it
 * leads, it offers the leadership to one voter after another. An unusable replica is stopped if
 * there is no other voter. Called at every tick.
 */
export function attendUnusable(replicas: Replicas, partition: Partition): void {
  if (!isUnusable(partition) && !isLocked(partition)) return;
  const mayGainVoter = partition.applyState.lastApplied < partition.snapshots.otherVoterIndex;
  if (isUnusable(partition) && !hasOtherVoter(partition) && !mayGainVoter)
    return stopPartition(replicas, partition, damageOf(partition));
  const { transferCounts } = replicas.stores;
  const attempt = transferCounts.get(partition) ?? 0;
  if (!isLeading(replicas, partition)) transferCounts.delete(partition);
  else if (tryTransfer(replicas, partition, { attempt }))
    transferCounts.set(partition, attempt + 1);
}

/** The error for the calls that a damaged store cannot serve. */
export function damageOf(partition: Partition): KommanderError {
  const advice = hasOtherVoter(partition)
    ? 'ask another node until this one has rebuilt its replica'
    : 'no other voter has the state, so check the disk and restore a backup';
  return new KommanderError(`${partition.trouble?.message}; ${advice}`, {
    code: 'APPLY_FAILED',
    details: { partitionId: partition.id },
    mayHaveCommitted: false,
  });
}

/**
 * Runs a node's start, and ends it early through `failStart` where it would wait without end: a
 * full store waits for free space, and a failed node replays nothing more.
 * @throws DISK_FULL, WAL_FAILED
 */
export async function runStart({ stores }: Replicas, start: () => Promise<void>): Promise<void> {
  const { promise: failure, reject } = Promise.withResolvers<never>();
  stores.failStart = reject;
  try {
    await Promise.race([start(), failure]);
  } finally {
    stores.failStart = undefined;
    stores.replayingPartitions.clear();
  }
}

/** Called in the start, when a partition has its base. */
export function noteReplaying({ stores }: Replicas, partition: Partition): void {
  stores.replayingPartitions.add(partition);
}

export function diskFullAtStart(
  { id: partitionId }: Partition,
  { message }: StoreTrouble,
): KommanderError {
  return new KommanderError(
    `${message}; nothing is lost: free some space, then start the node again`,
    {
      code: 'DISK_FULL',
      details: { partitionId },
    },
  );
}
