// Holds back the appends of a leader that this replica cannot take yet. To Raft, these messages are
// late or lost. Where waiting does not help, the replica asks for a snapshot. There are four cases:
//
// - The replica was removed, and its state deleted (`isEmptied`). Now that it is added again, it
//   needs a snapshot.
// - The partition is the target of a split that this node's replica of the source (the `parent`)
//   has yet to apply. That will give it its state.
// - The replica is new, and its node may lack the code for the service's oldest entries.
// - The append has a `merge` entry, and the final state of the merge's source is not on this disk.
//   A replica must not accept that entry, because it could not apply it.

import { nothing, whole } from '../../../base/codec.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { changeOf } from '../../../cluster/partition-map.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { shortenedAppend } from '../../../raft/derived-messages.ts';
import { matches } from '../../../raft/log.ts';
import { offerSnapshot } from '../../../raft/raft.ts';
import type { AppendEntries, Entry } from '../../../raft/types.ts';
import type { Topic } from '../../peers/index.ts';
import { callPeer, endPauses } from '../../peers/index.ts';
import { limitsOf } from '../../shared/index.ts';
import { ledPartition } from '../leadership/leader-calls.ts';
import { rangeStepIn } from '../range-versions.ts';
import { needsFirstSnapshot } from '../service-versions/own-version.ts';
import { skipOfChange } from '../skip-gate.ts';
import { wantSnapshotFrom } from '../snapshots/snapshots.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { guard, markDirty, stepPartition } from '../turns.ts';
import { sealedSource } from './fence.ts';
import { durableSealedRange } from './in-memory.ts';
import { awaitedParent } from './split.ts';

/**
 * Decides what the core gets of an append: the whole message, its first entries, or nothing.
 * @throws MalformedBytesError
 */
export function screenAppend(
  replicas: Replicas,
  partition: Partition,
  from: NodeId,
  message: AppendEntries,
): AppendEntries | undefined {
  const { keyRange, raft } = partition;
  if (message.term < raft.currentTerm) return message;
  if (keyRange.applied.isEmptied) {
    if (raft.progress.size === 0) askForSnapshot(replicas, partition, from);
    return undefined;
  }
  // An empty log may belong to the target of a split that this node has yet to apply.
  const parent = raft.log.lastIndex === 0 ? awaitedParent(replicas, partition) : undefined;
  // A rejection would make the leader send the state that this node is about to have. So hold the
  // append back for an election timeout, and beyond that while the split is being applied.
  if (parent !== undefined)
    return tryHoldBack(replicas, partition, from, message) || parent.keyRange.isChanging
      ? undefined
      : message;
  if (message.prevLogIndex === 0 && needsFirstSnapshot(replicas, partition, from)) {
    askForSnapshot(replicas, partition, from);
    return undefined;
  }
  const mergeAt = firstMergeWithoutSource(replicas, partition, message.entries);
  if (mergeAt === undefined) return message;
  if (mergeAt > 0) return shortenedAppend(message, mergeAt);
  // The first entry is such a merge. Wait an election timeout for the source's state. After that,
  // if the merge is committed, ask for a snapshot from after it.
  const isCommitted = message.leaderCommit > message.prevLogIndex;
  if (!tryHoldBack(replicas, partition, from, message) && isCommitted)
    askForSnapshot(replicas, partition, from);
  // If the logs differ before the merge, pass the append on without entries, so that the leader
  // gets a rejection.
  return matches(raft.log, { index: message.prevLogIndex, term: message.prevLogTerm })
    ? undefined
    : shortenedAppend(message, 0);
}

/**
 * Resumes the appends that have waited for the state of a split or merge. Called when `partition`
 * has durably stored a new base of its log, or its seal (the entry that freezes the source of a
 * merge).
 */
export function noteRangeStored(replicas: Replicas, partition: Partition): void {
  const targetId = durableSealedRange(replicas, partition)?.sealedFor;
  const target = targetId === undefined ? undefined : replicas.partitions.get(targetId);
  resumeHeld(replicas, partition);
  if (target !== undefined) resumeHeld(replicas, target);
  if (changeOf(replicas.cluster.map, partition.id) === undefined) return;
  // Callers that are backing off until the split or merge has advanced may retry at once.
  endPauses(replicas.peers);
}

/**
 * Filters a held-back append once more, because the leader would repeat it only after a heartbeat.
 */
function resumeHeld(replicas: Replicas, partition: Partition): void {
  const { keyRange } = partition;
  const { deferredAppend } = keyRange;
  if (deferredAppend === undefined) return;
  guard(replicas, partition, () => {
    const accepted = screenAppend(replicas, partition, deferredAppend.from, deferredAppend.message);
    if (accepted !== undefined) stepPartition(replicas, partition, accepted);
  });
  if (keyRange.deferredAppend === deferredAppend) keyRange.deferredAppend = undefined;
  markDirty(replicas, partition);
}

function firstMergeWithoutSource(
  replicas: Replicas,
  { id, raft }: Partition,
  entries: readonly Entry[],
): number | undefined {
  for (let at = 0; at < entries.length; at++) {
    const entry = entries[at] as Entry;
    const step = rangeStepIn(entry);
    if (step?.kind !== 'merge' || entry.index <= raft.log.commitIndex) continue;
    if (skipOfChange(replicas, id, step.version) !== undefined) continue;
    if (sealedSource(replicas, step) === undefined) return at;
  }
  return undefined;
}

/**
 * Holds an append back.
 * @returns false once the log has ended at the same index for an election timeout
 */
function tryHoldBack(
  replicas: Replicas,
  { keyRange, raft }: Partition,
  from: NodeId,
  message: AppendEntries,
): boolean {
  const { lastIndex } = raft.log;
  const sinceTick =
    keyRange.deferredAppend?.lastIndex === lastIndex
      ? keyRange.deferredAppend.sinceTick
      : replicas.node.tickCount;
  keyRange.deferredAppend = { from, message, lastIndex, sinceTick };
  return replicas.node.tickCount - sinceTick < replicas.settings.electionTicks;
}

/** A request that fails is made again when the leader repeats its append. */
function askForSnapshot(replicas: Replicas, { id, keyRange }: Partition, leader: NodeId): void {
  if (replicas.node.tickCount < keyRange.askAtTick) return;
  keyRange.askAtTick = replicas.node.tickCount + Math.ceil(replicas.settings.electionTicks / 4);
  callPeer(replicas.peers, leader, {
    topic: snapshotTopic,
    request: id,
    limits: limitsOf(replicas, {}),
  }).catch((error: unknown) => {
    const fields = { partitionId: id, error };
    const level = isKommanderError(error) ? 'debug' : 'error';
    replicas.observe({ level, name: 'snapshot-not-requested', fields });
  });
}

export const snapshotTopic: Topic<PartitionId, void, Replicas> = {
  name: 'snapshot',
  request: whole,
  response: nothing,
  answer(replicas, partitionId, from) {
    const partition = ledPartition(replicas, partitionId);
    const { raft, keyRange, snapshots } = partition;
    // The snapshot must be past the last merge, and past every entry that the replica can have from
    // before it was added.
    const index = Math.max(keyRange.sinceIndex, raft.confIndex);
    if ((snapshots.latest?.index ?? 0) < index) return wantSnapshotFrom(replicas, partition, index);
    guard(replicas, partition, () => offerSnapshot(raft, replicas.peers.replicaIds.get(from) ?? 0));
    markDirty(replicas, partition);
  },
};
