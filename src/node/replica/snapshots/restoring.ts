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
import { restorePacing } from '../memory/restore-limit.ts';
import { reviewVersion } from '../service-versions/own-version.ts';
import { restoreSessionTable } from '../sessions/replica.ts';
import type { Replicas } from '../state/context.ts';
import { hasOtherVoter, isUnusable, type Partition } from '../state/partition.ts';
import { closeForReads } from '../state/ranges.ts';
import { noteStoreTrouble } from '../store-troubles.ts';
import { enqueueUnit, noteMachineAt } from '../units/queue.ts';
import { durableIndexOf } from './bases.ts';
import { hasServiceStore, isStoreUncertain } from './own-store.ts';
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
 * At the start, brings the state machine to the state that the log begins with. It keeps the
 * machine's own store if that is recent enough, and otherwise restores the snapshot. If there is
 * neither, the state is lost, and the restore fails. The exception is a service's database in a
 * partition with another voter: it is marked unusable, to be rebuilt from a peer.
 *
 * @throws WAL_CORRUPT, APPLY_FAILED
 */
export async function restoreBase(
  replicas: Replicas,
  partition: Partition,
  descriptor: SnapshotDescriptor | undefined,
): Promise<void> {
  const { machine } = partition;
  const snapshot = partition.snapshots.latest;
  if (partition.keyRange.applied.isEmptied) {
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
  const isLogEmpty = partition.raft.log.lastIndex === 0;
  const neededIndex = descriptor?.machineIndex ?? 0;
  let durableIndex: LogIndex | undefined;
  try {
    if (machine !== undefined) durableIndex = await durableIndexOf(partition, machine);
  } catch (error) {
    if (partition.stopError !== undefined && isUnusable(partition)) throw partition.stopError;
    if (!isUnusable(partition)) throw error;
    return noteMachineAt(partition, neededIndex);
  }
  // The index of the machine's own store does not show which ranges it has given or taken; only the
  // log did, and the log is lost. So refuse a non-empty store with an empty log.
  if (isLogEmpty && machine?.restoreRange !== undefined && (durableIndex ?? 0) > 0)
    throw storeWithoutLog(partition);
  if (
    durableIndex !== undefined &&
    durableIndex >= neededIndex &&
    !isStoreUncertain(partition, durableIndex)
  ) {
    noteMachineAt(partition, durableIndex);
    return reviewVersion(replicas, partition);
  }
  if (snapshot !== undefined) return restoreMachine(replicas, partition, snapshot);
  if (descriptor === undefined) return;
  if (hasServiceStore(partition) && durableIndex !== undefined && hasOtherVoter(partition)) {
    const message = `the database of partition ${partition.id} ends at entry ${durableIndex}, but the log starts after entry ${neededIndex}: a file was lost or replaced`;
    noteMachineAt(partition, neededIndex);
    return noteStoreTrouble(replicas, partition.id, { kind: 'unusable', message });
  }
  throw new KommanderError(
    `the log of partition ${partition.id} starts after entry ${neededIndex}, but ${durableIndex === undefined ? 'its state machine has no store of its own' : `the state machine's store ends at entry ${durableIndex}`}: the store was lost or replaced; restore it, or replace the node`,
    { code: 'APPLY_FAILED', details: { partitionId: partition.id, index: neededIndex } },
  );
}

function storeWithoutLog({ id: partitionId }: Partition): KommanderError {
  return new KommanderError(
    `the log of partition ${partitionId} is empty, but the store of its state machine is not. If the data directory was emptied, delete that store too and restart the node`,
    { code: 'APPLY_FAILED', details: { partitionId } },
  );
}

function splitMissing({ id: partitionId, storage }: Partition): KommanderError {
  const index = storage.baseIndex;
  return new KommanderError(
    `partition ${partitionId} gets its state from a split at entry ${index}, which the log of its source no longer has. ${readmissionAdvice}`,
    { code: 'WAL_CORRUPT', details: { partitionId, index } },
  );
}
