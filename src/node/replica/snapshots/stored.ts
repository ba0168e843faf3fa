// Decides which stored snapshots are kept: those that a base of the log (the state from which a
// restart begins) refers to, and those that are being read, offered to peers or installed. A partly
// received snapshot is kept too, so that its transfer can resume.

import { MalformedBytesError } from '../../../base/bytes.ts';
import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import { readmissionAdvice } from '../../../base/wording.ts';
import type { SnapshotReader } from '../../../ports/snapshot-store.ts';
import type { LogBase, PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import type { NamedSnapshot, SnapshotDescriptor } from '../../shared/index.ts';
import {
  descriptorOf,
  partOf,
  receivedPosition,
  sessionTablePart,
  storedName,
} from '../../shared/index.ts';
import { stopPartition } from '../failure.ts';
import { hasLastingStore } from '../machine-store/uncertain-store.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { enqueueUnit } from '../units/queue.ts';

/** Snapshots that are checked at a time. */
const checksMax = 32;

/** Pins a stored snapshot until `endSnapshotHold`, even if the base moves on. */
export function holdSnapshot({ snapshots }: Partition, name: string | undefined): void {
  if (name !== undefined) snapshots.pinnedNames.push(name);
}

export function endSnapshotHold(
  replicas: Replicas,
  partition: Partition,
  name: string | undefined,
): void {
  const at = name === undefined ? -1 : partition.snapshots.pinnedNames.indexOf(name);
  if (at >= 0) partition.snapshots.pinnedNames.splice(at, 1);
  sweepSnapshots(replicas, partition);
}

/**
 * Opens a stored snapshot of a partition, and pins the snapshot until the reader is closed. A read
 * that is in flight can outlast the transfer or backup that began it, and must not find the file
 * removed.
 *
 * @throws SNAPSHOT_CORRUPT, WAL_FAILED
 */
export async function openStored(
  replicas: Replicas,
  partition: Partition,
  { name, ...facts }: NamedSnapshot,
): Promise<SnapshotReader> {
  let isHeld = true;
  const endHold = (): void => {
    // The store of a closed node removes nothing; the next start does.
    if (isHeld && !replicas.node.isDrained) endSnapshotHold(replicas, partition, name);
    isHeld = false;
  };
  holdSnapshot(partition, name);
  try {
    const reader = await replicas.wal.snapshots.open(name, facts);
    return {
      read: (...range) => reader.read(...range),
      close: () => reader.close().finally(endHold),
    };
  } catch (error) {
    endHold();
    throw error;
  }
}

/**
 * Called when a base is durable: snapshots that only earlier bases refer to can go, and so can the
 * state of an emptied replica.
 */
export function noteBaseStored(replicas: Replicas, partition: Partition): void {
  sweepSnapshots(replicas, partition);
  if (partition.storage.durableBase?.range?.isEmptied === true)
    enqueueUnit(replicas, partition, { kind: 'emptyMachine' });
}

/**
 * Hands a complete snapshot in the store over to the partition, whose sweeps remove it once it is
 * not needed.
 */
export function adoptSnapshot({ snapshots }: Partition, name: string): void {
  snapshots.names.add(name);
}

/** The size of the partition's last snapshot; 0 if there is none. */
export function lastSnapshotBytes({ snapshots, storage }: Partition): number {
  const last = descriptorOf(snapshots.latest?.data) ?? storage.durableBase;
  return last?.stored?.byteLength ?? 0;
}

/**
 * About the bytes that a checkpoint writes. For a machine with its own store, that is only the
 * session table.
 */
export function checkpointBytesOf(replicas: Replicas, partition: Partition): number {
  if (!hasLastingStore(replicas, partition)) return lastSnapshotBytes(partition);
  return partOf(partition.storage.durableBase, sessionTablePart)?.byteLength ?? 0;
}

/** Removes the snapshots that are no longer needed. */
export function sweepSnapshots(replicas: Replicas, partition: Partition): void {
  for (const name of partition.snapshots.names) {
    if (isSnapshotNeeded(partition, name)) continue;
    partition.snapshots.names.delete(name);
    awaitRemoval(replicas, removeSnapshot(replicas, partition, name)).catch((error: unknown) => {
      stopPartition(replicas, partition, error);
    });
  }
}

/**
 * Removes a snapshot or its draft, unless it is needed. A running replica removes them in no other
 * way: the names of received snapshots repeat, so what one transfer gives up may be what another
 * has installed.
 */
export async function removeSnapshot(
  replicas: Replicas,
  partition: Partition,
  name: string,
): Promise<void> {
  if (!isSnapshotNeeded(partition, name)) await replicas.wal.snapshots.remove(name);
}

/**
 * Whether a stored or queued base refers to the snapshot, or the snapshot is being read, offered to
 * peers or installed.
 */
export function isSnapshotNeeded(partition: Partition, name: string): boolean {
  const { pinnedNames, latest: snapshot } = partition.snapshots;
  const { baseNames } = partition.storage;
  const { raft } = partition;
  if (baseNames.includes(name) || pinnedNames.includes(name)) return true;
  // The transfer of a snapshot that the core has offered begins only in the next turn.
  const offered = raft.messages.flatMap((each) =>
    each.type === 'installSnapshot' ? each.snapshot : [],
  );
  return [snapshot, raft.log.pendingSnapshot, ...offered].some(
    (each) => storedName(each?.data) === name,
  );
}

/**
 * Checks the stored snapshots at the start: those that a base refers to must exist, and others are
 * removed. A received snapshot, complete or not, is kept, so that the transfer can resume.
 *
 * @throws WAL_CORRUPT a snapshot that a base refers to is missing or damaged
 */
export async function openSnapshots(replicas: Replicas): Promise<void> {
  const { snapshots } = replicas.wal;
  const all = [...replicas.partitions.values()];
  for (const { storage, snapshots: partitionSnapshots } of all) {
    if (storage.durableBase?.stored !== undefined)
      partitionSnapshots.names.add(storage.durableBase.stored.name);
  }
  const needed = new Set(all.flatMap((each) => [...each.snapshots.names]));
  const unneeded = (await snapshots.list()).filter(
    ({ name }) => !needed.has(name) && !canResume(replicas, name),
  );
  // Restoring would find a damaged snapshot too. But nothing may be removed from a damaged store,
  // so all bases are checked before a removal.
  const partitions = unneeded.length > 0 ? all : all.filter((each) => !isRestoredAtStart(each));
  for (let at = 0; at < partitions.length; at += checksMax) {
    const checks = partitions.slice(at, at + checksMax).map((each) => checkBase(replicas, each));
    // No file stays open after a failure, and the first partition's failure is reported.
    await Promise.allSettled(checks);
    await Promise.all(checks);
  }
  for (const { name } of unneeded) await snapshots.remove(name);
}

function isRestoredAtStart({ machine }: Partition): boolean {
  return machine !== undefined && machine.appliedIndex === undefined;
}

async function checkBase(replicas: Replicas, partition: Partition): Promise<void> {
  const { durableBase, baseIndex } = partition.storage;
  const stored = durableBase?.stored;
  if (stored === undefined) return;
  const { name, ...metadata } = stored;
  try {
    await (await replicas.wal.snapshots.open(name, metadata)).close();
  } catch (error) {
    throw damagedBase(partition.id, baseIndex, error);
  }
}

function canResume(replicas: Replicas, name: string): boolean {
  const position = receivedPosition(name);
  const partition =
    position === undefined ? undefined : replicas.partitions.get(position.partitionId);
  if (position === undefined || partition === undefined) return false;
  // One unfinished transfer per partition can be resumed.
  const isResumable =
    partition.snapshots.draftName === undefined && position.index > partition.storage.baseIndex;
  if (isResumable) partition.snapshots.draftName = name;
  return isResumable;
}

/**
 * Decodes the description of the snapshot that a stored log begins with.
 *
 * @throws WAL_CORRUPT, WAL_VERSION
 */
export function baseDescriptor(
  partitionId: PartitionId,
  base: LogBase,
): SnapshotDescriptor | undefined {
  try {
    return descriptorOf(base.data);
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    throw new KommanderError(
      `the base of partition ${partitionId} at index ${base.index} cannot be read: ${error.message}. ${readmissionAdvice}`,
      { code: 'WAL_CORRUPT', details: { partitionId, index: base.index }, cause: error },
    );
  }
}

export function damagedBase(partitionId: PartitionId, index: LogIndex, cause: unknown): unknown {
  if (!isKommanderError(cause, 'SNAPSHOT_CORRUPT')) return cause;
  return new KommanderError(
    `the snapshot of partition ${partitionId} at index ${index} cannot be read: ${cause.message}`,
    { code: 'WAL_CORRUPT', details: { ...cause.details, partitionId, index }, cause },
  );
}

/** Awaits the removal of a file. If it fails, the next start removes the file. */
export async function awaitRemoval(replicas: Replicas, removal: Promise<void>): Promise<void> {
  try {
    await removal;
  } catch (error) {
    if (!isStoreFailure(error)) throw error;
    replicas.observe({ level: 'warn', name: 'snapshot-not-removed', fields: { error } });
  }
}

/** Whether the disk failed, not the state machine. The replica continues without this snapshot. */
export function isStoreFailure(error: unknown): error is KommanderError {
  return isKommanderError(error, 'DISK_FULL') || isKommanderError(error, 'WAL_FAILED');
}

/** Stops offering the latest snapshot to peers. A sweep removes it once nothing else needs it. */
export function forgetLatestSnapshot({ snapshots }: Partition): void {
  snapshots.latest = undefined;
}
