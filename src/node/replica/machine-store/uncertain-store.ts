// Decides when the index of a machine's own store does not prove its state. A restore may give the
// store a new state at the index that it had before: it keeps its index when it is emptied because
// its replica moves away, and a diverged replica is rebuilt at its own index. Until the store
// reports a later index, a power loss may bring the old state back unnoticed. The name of the
// base's snapshot records that doubt across restarts.
//
// There is no doubt if the store reports an index that none of its former states had. A note in the
// node's metadata keeps that index, with the name of the snapshot. Nor is there any for the
// database of a service, which is durable when its restore ends.

import { utf8Bytes, utf8Text } from '../../../base/bytes.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { isRebuiltName, metaKeys, receivedPosition } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { storeMeta } from '../storage/queue.ts';
import { recoveredStoreIn } from './recovered-store.ts';

/** Whether a store that reports `index` may have the state that the base's snapshot replaces. */
export function isStoreUncertain(partition: Partition, index: LogIndex): boolean {
  const { machine, storage } = partition;
  const { stored, machineIndex } = storage.durableBase ?? {};
  if (machine?.appliedIndex === undefined || stored === undefined || index !== machineIndex)
    return false;
  if (isRestoreDurable(partition, index)) return false;
  if (isRebuiltName(stored.name)) return true;
  return receivedPosition(stored.name) !== undefined && machine.restoreRange !== undefined;
}

/** Whether that doubt outlasts the restore. The database of a service is durable after it. */
export function staysUncertain(partition: Partition, index: LogIndex): boolean {
  return !hasServiceStore(partition) && isStoreUncertain(partition, index);
}

/** Whether the machine's own store is the database of a service. */
export function hasServiceStore({ machine }: Partition): boolean {
  return machine?.agenda !== undefined && machine.recallsResults === true;
}

/** Whether a store that reports `index` is known to have the state of the base's snapshot. */
export function isRestoreDurable({ snapshots, storage }: Partition, index: LogIndex): boolean {
  return snapshots.storeNote === `${storage.durableBase?.stored?.name} ${index}`;
}

/** Notes that the snapshot `name` gives the store this index, unless a former state may have it. */
export function noteRestoredIndex(
  replicas: Replicas,
  partition: Partition,
  name: string,
  index: LogIndex,
): void {
  if (index > partition.snapshots.formerStoreIndex)
    noteStore(replicas, partition, `${name} ${index}`);
}

export function noteStore(replicas: Replicas, { id, snapshots }: Partition, note: string): void {
  if (note !== snapshots.storeNote) storeMeta(replicas, metaKeys.ownStore + id, utf8Bytes(note));
  snapshots.storeNote = note;
}

export function loadStoreNotes(replicas: Replicas, meta: ReadonlyMap<string, Uint8Array>): void {
  for (const { id, snapshots } of replicas.partitions.values()) {
    snapshots.storeNote = storeNoteIn(meta, id);
    snapshots.recoveredStore = recoveredStoreIn(meta, id);
  }
}

export function storeNoteIn(meta: ReadonlyMap<string, Uint8Array>, id: PartitionId): string {
  const note = meta.get(metaKeys.ownStore + id);
  return note === undefined ? '' : utf8Text(note);
}

/** Whether the machine has a store of its own that is not the database of a service. */
export function hasRawStore(partition: Partition): boolean {
  return partition.machine?.appliedIndex !== undefined && !hasServiceStore(partition);
}

/** Whether the machine has a store that outlasts its node, so checkpoints need no snapshots. */
export function hasLastingStore({ settings }: Replicas, { machine }: Partition): boolean {
  const isTemporary =
    machine?._deleteStore !== undefined && settings.storeHome.directory === undefined;
  return machine?.appliedIndex !== undefined && !isTemporary;
}
