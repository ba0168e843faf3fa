// Restores a state machine and its session table from a snapshot: when the leader has sent one
// (`restoreState`), and at a start (`restoreBase`). The base is the state at which the stored log
// begins. Its `descriptor` names the stored snapshot, if there is one, and the last entry that the
// state includes (`machineIndex`). Two cases need no snapshot of the machine:
//
// - The base is "borrowed": the partition is the target of a split, and its state is still stored
//   only in the source's log. Applying the split in the source gives the target its state.
// - The machine has a durable store of its own (and so `appliedIndex`), which has reached the base.

import { KommanderError } from '../../../base/errors.ts';
import { readmissionAdvice } from '../../../base/wording.ts';
import type { LogIndex, Snapshot } from '../../../raft/types.ts';
import type { SnapshotDescriptor } from '../../shared/index.ts';
import {
  descriptorOf,
  isBorrowed,
  machinePart,
  originalIndex,
  partOf,
  storedData,
  storedName,
} from '../../shared/index.ts';
import { adviceFor, machineFailed, missingVersionOf } from '../machine-failed.ts';
import {
  type FoundStore,
  findOtherVoter,
  forgetStoreAhead,
  judgeStore,
} from '../machine-store/store-rule.ts';
import { noteStoreTrouble } from '../machine-store/store-troubles.ts';
import {
  hasRawStore,
  hasServiceStore,
  noteRestoredIndex,
} from '../machine-store/uncertain-store.ts';
import { restorePacing } from '../memory/restore-limit.ts';
import { reviewVersion } from '../service-versions/own-version.ts';
import { restoreSessionTable } from '../sessions/replica.ts';
import type { Replicas } from '../state/context.ts';
import { hasOtherVoter, isUnusable, type Partition } from '../state/partition.ts';
import { closeForReads } from '../state/ranges.ts';
import { enqueueUnit, noteMachineAt } from '../units/queue.ts';
import { durableIndexOf } from './bases.ts';
import { emptyMachine } from './range-machine.ts';
import { settleSnapshotWait } from './snapshots.ts';
import { damagedBase, holdSnapshot, openStored } from './stored.ts';
import { storedSessionTable } from './stored-sessions.ts';

/**
 * Queues a snapshot from the leader, which has replaced the log, behind everything that already
 * waits to be applied. Restoring the snapshot before it is durable would be unsafe: a machine with
 * its own store discards its old state, and after a crash the old log could not be replayed without
 * that state.
 */
export function enqueueRestore(replicas: Replicas, partition: Partition, snapshot: Snapshot): void {
  holdSnapshot(partition, storedName(snapshot.data));
  enqueueUnit(replicas, partition, { kind: 'restore', snapshot });
  if (!isBorrowed(descriptorOf(snapshot.data))) partition.snapshots.latest = snapshot;
  settleSnapshotWait(replicas, partition);
}

/**
 * Brings the session table and the state machine to a snapshot that has replaced the log.
 * @throws WAL_CORRUPT, APPLY_FAILED
 */
export async function restoreState(
  replicas: Replicas,
  partition: Partition,
  snapshot: Snapshot,
): Promise<void> {
  const descriptor = descriptorOf(snapshot.data);
  // This is the target of an in-memory split, whose state is still stored only in the source's log
  // ("borrowed"). The split has already copied the session table and the machine's state.
  if (isBorrowed(descriptor)) return noteRestored(replicas, partition, descriptor);
  await restoreSessionTable(replicas, partition, () =>
    storedSessionTable(replicas, partition, descriptor),
  );
  await restoreMachine(replicas, partition, snapshot);
}

/**
 * Restores the state machine from a snapshot.
 *
 * @throws WAL_CORRUPT the stored snapshot is damaged or missing
 * @throws APPLY_FAILED the state machine failed in `restore()`
 */
async function restoreMachine(
  replicas: Replicas,
  partition: Partition,
  snapshot: Snapshot,
): Promise<void> {
  const { machine } = partition;
  if (machine === undefined) return;
  const descriptor = descriptorOf(snapshot.data);
  // Such a snapshot has no state: it only says where a log begins whose indexes a restore or
  // recovery has shifted up.
  if (descriptor === undefined && originalIndex(partition.gaps, snapshot.index) === 0) return;
  const { snapshots, applyState } = partition;
  forgetStoreAhead(partition);
  partition.retention.rowBytes = undefined;
  snapshots.formerStoreIndex = Math.max(snapshots.formerStoreIndex, applyState.machineIndex);
  const name = hasRawStore(partition) ? descriptor?.stored?.name : undefined;
  if (name !== undefined)
    noteRestoredIndex(replicas, partition, name, descriptor?.machineIndex ?? 0);
  let failure: unknown;
  try {
    // Without the state, this replica would silently diverge from the others.
    if (machine.restore === undefined) throw new Error('the state machine has no restore()');
    const part = partOf(descriptor, machinePart);
    if (descriptor?.stored === undefined || part === undefined)
      throw new Error('the log was written without a state machine');
    const reader = await openStored(replicas, partition, descriptor.stored).catch(
      (error: unknown) => {
        failure = error;
        throw error;
      },
    );
    const data = storedData(reader, part, restorePacing(replicas, partition, part));
    try {
      await machine.restore(data);
      // The machine may have swallowed the read error and restored only a part of the state.
      if (data.failure !== undefined) throw data.failure;
    } finally {
      failure = data.failure;
      await reader.close();
    }
  } catch (error) {
    if (failure !== undefined) throw damagedBase(partition.id, snapshot.index, failure);
    if (missingVersionOf(error) !== undefined)
      throw machineFailed(partition, 'cannot take its snapshot', error);
    throw new KommanderError(
      `the state machine of partition ${partition.id} failed in restore() of the snapshot at index ${snapshot.index}; ${adviceFor(error)}`,
      { code: 'APPLY_FAILED', details: { partitionId: partition.id }, cause: error },
    );
  }
  // If the last entry of the snapshot is a split or merge, the store may report an earlier one.
  if (name !== undefined && !replicas.node.isDrained)
    noteRestoredIndex(replicas, partition, name, (await durableIndexOf(partition, machine)) ?? 0);
  noteRestored(replicas, partition, descriptor);
}

function noteRestored(
  replicas: Replicas,
  partition: Partition,
  descriptor: SnapshotDescriptor | undefined,
): void {
  const index = descriptor?.machineIndex ?? 0;
  noteMachineAt(partition, index);
  reviewVersion(replicas, partition);
  replicas.events.emit('snapshotRestored', { partitionId: partition.id, index });
}

/**
 * At the start, brings the state machine to the state that the log begins with: by its snapshot,
 * or as `machine-store/store-rule.ts` decides for a machine with its own store.
 *
 * @param tryReplay gives the machine the entries from its index up to the base
 * @throws WAL_CORRUPT, APPLY_FAILED
 */
export async function restoreBase(
  replicas: Replicas,
  partition: Partition,
  descriptor: SnapshotDescriptor | undefined,
  tryReplay?: () => Promise<boolean>,
): Promise<void> {
  const { machine, snapshots } = partition;
  const snapshot = partition.snapshots.latest;
  if (partition.keyRange.applied.isEmptied) {
    if (machine !== undefined && machine._deleteStore === undefined && hasRawStore(partition))
      snapshots.formerStoreIndex = (await durableIndexOf(partition, machine)) ?? 0;
    // The replica was removed from this node. A crash may have come before the machine's own store
    // was emptied.
    if (machine?.appliedIndex !== undefined) await emptyMachine(replicas, partition);
    return;
  }
  // An administrator has skipped the split that should have given this partition its state.
  const isGivenUp = isBorrowed(descriptor) && replicas.skips.skippedTargetIds.has(partition.id);
  if (isGivenUp) closeForReads(partition);
  // If the source has replayed the split, the state is here already. Otherwise a borrowed state
  // cannot be recovered.
  if (replicas.ranges.splitSources.has(partition) || isGivenUp)
    return noteRestored(replicas, partition, descriptor);
  if (isBorrowed(descriptor)) throw splitMissing(partition);
  if (descriptor !== undefined)
    await restoreSessionTable(replicas, partition, () =>
      storedSessionTable(replicas, partition, descriptor),
    );
  const { commitIndex, lastIndex } = partition.raft.log;
  const neededIndex = descriptor?.machineIndex ?? 0;
  let durableIndex: LogIndex | undefined;
  try {
    if (machine !== undefined) durableIndex = await durableIndexOf(partition, machine);
  } catch (error) {
    if (partition.stopError !== undefined && isUnusable(partition)) throw partition.stopError;
    if (!isUnusable(partition)) throw error;
    return noteMachineAt(partition, neededIndex);
  }
  if (machine === undefined || durableIndex === undefined) {
    if (snapshot !== undefined) return restoreMachine(replicas, partition, snapshot);
    if (descriptor === undefined) return;
    throw storeLost(partition, neededIndex, 'its state machine has no store of its own');
  }
  snapshots.formerStoreIndex = durableIndex;
  const found = { index: durableIndex, neededIndex, commitIndex, lastIndex };
  const way = judgeStore(replicas, partition, found);
  if (way === 'restore' && snapshot !== undefined)
    return restoreMachine(replicas, partition, snapshot);
  noteMachineAt(partition, durableIndex);
  if (way === 'rebuild' || (way === 'replay' && !(await tryReplay?.())))
    return awaitRebuild(replicas, partition, found);
  // The log may drop the replayed entries at any time, so let the store sync them.
  if (way === 'replay') await durableIndexOf(partition, machine);
  noteMachineAt(partition, Math.max(durableIndex, neededIndex));
  reviewVersion(replicas, partition);
}

/**
 * Called at the start, before any store is asked. A damaged store stops its replica at once unless
 * another voter is known, and a founder's log may name its first one after the base. A node that is
 * the only member reads nothing.
 */
export async function noteLaterVoters(replicas: Replicas): Promise<void> {
  if (replicas.cluster.roster.members.length <= 1) return;
  for (const partition of replicas.partitions.values()) {
    if (!hasServiceStore(partition) || hasOtherVoter(partition)) continue;
    // A log that cannot be read fails its replay too, which reports it.
    const index = await findOtherVoter(replicas, partition).catch(() => undefined);
    partition.snapshots.otherVoterIndex = index ?? 0;
  }
}

/** Marks the store as unusable, so that a peer's state replaces it. @throws APPLY_FAILED */
async function awaitRebuild(
  replicas: Replicas,
  partition: Partition,
  { index, neededIndex }: FoundStore,
): Promise<void> {
  if (!hasOtherVoter(partition)) {
    const otherVoterIndex = await findOtherVoter(replicas, partition);
    if (otherVoterIndex === undefined)
      throw storeLost(partition, neededIndex, `the state machine's store ends at entry ${index}`);
    partition.snapshots.otherVoterIndex = otherVoterIndex;
  }
  const message = `the database of partition ${partition.id} ends at entry ${index}, but the log starts after entry ${neededIndex}: a file was lost or replaced`;
  if (hasServiceStore(partition)) noteMachineAt(partition, neededIndex);
  noteStoreTrouble(replicas, partition.id, { kind: 'unusable', message });
}

function storeLost(
  { id: partitionId }: Partition,
  index: LogIndex,
  reason: string,
): KommanderError {
  return new KommanderError(
    `the log of partition ${partitionId} can be replayed only after entry ${index}, but ${reason}: the store was lost or replaced; put it back, or restore a backup`,
    { code: 'APPLY_FAILED', details: { partitionId, index } },
  );
}

function splitMissing({ id: partitionId, storage }: Partition): KommanderError {
  const index = storage.baseIndex;
  return new KommanderError(
    `partition ${partitionId} gets its state from a split at entry ${index}, which the log of its source no longer has. ${readmissionAdvice}`,
    { code: 'WAL_CORRUPT', details: { partitionId, index } },
  );
}
