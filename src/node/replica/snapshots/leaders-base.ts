// Lets the listeners of a new member begin after the last checkpoint, as they do after a restart.
// Its log begins earlier (`log-start.ts`), but a program that has made a checkpoint has saved the
// entries up to it, and gives the new member a copy of that state. It would count them twice. So a
// replica asks for the leader's base before it takes such a snapshot.

import { extensible, whole } from '../../../base/codec.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { InstallSnapshot, LogIndex } from '../../../raft/types.ts';
import { type Topic, tryCallPeer } from '../../peers/index.ts';
import {
  encodeNumber,
  isNodeStopped,
  limitsIn,
  metaKeys,
  originalIndex,
} from '../../shared/index.ts';
import { partitionOf } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { storeMeta } from '../storage/queue.ts';
import { noteMachineAt } from '../units/queue.ts';

export const baseTopic: Topic<PartitionId, { readonly index: LogIndex }, Replicas> = {
  name: 'log-base',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: whole,
  response: extensible({ index: whole }, { index: 0 }),
  answer: (replicas, id) => ({ index: partitionOf(replicas, id).snapshots.latest?.index ?? 0 }),
};

/** With `savedIndex`, the program itself says where its state ends. */
function followsCheckpoints({ settings, events }: Replicas, partition: Partition): boolean {
  if (partition.id === 0 || partition.machine !== undefined) return false;
  if (partition.namedLog !== undefined || settings.savedIndex !== undefined) return false;
  return events.hasHadRestoreListener || events.has('entryReplicated');
}

/**
 * Whether the announced snapshot must wait for the leader's answer. Without one, the next
 * announcement asks again.
 */
export function awaitsLeadersBase(
  replicas: Replicas,
  partition: Partition,
  { from, message }: { readonly from: NodeId; readonly message: InstallSnapshot },
  onAnswer: () => void,
): boolean {
  const { snapshots, raft } = partition;
  const { index: snapshotIndex } = message.snapshot;
  // A slow member has a state of its own, which lacks all entries that it can still get.
  if (raft.log.commitIndex > 0 || !followsCheckpoints(replicas, partition)) return false;
  if (snapshots.leadersBase?.snapshotIndex === snapshotIndex) return false;
  const call = { topic: baseTopic, request: partition.id, limits: limitsIn(replicas) };
  tryCallPeer(replicas.peers, from, call)
    .then((base) => {
      if (base === undefined || isNodeStopped(replicas)) return;
      snapshots.leadersBase = { snapshotIndex, index: base.index };
      onAnswer();
    })
    .catch((error: unknown) => replicas.loop.stopPartition(partition, error));
  return true;
}

/**
 * Called when a snapshot is queued, so that the record is stored no later than it.
 * @returns the last entry that the listeners do not get
 */
export function skipToLeadersBase(
  replicas: Replicas,
  partition: Partition,
  snapshotIndex: LogIndex,
): LogIndex {
  const base = partition.snapshots.leadersBase;
  if (base?.snapshotIndex !== snapshotIndex || base.index <= snapshotIndex) return snapshotIndex;
  const index = originalIndex(partition.gaps, base.index);
  storeMeta(replicas, metaKeys.restoredCheckpoint + partition.id, encodeNumber(index));
  noteMachineAt(partition, index);
  return base.index;
}
