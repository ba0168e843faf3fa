// Holds back the messages of a leader that this replica cannot take because of a split, a merge or its own removal. To Raft
// they are late or lost. Where waiting does not help, the replica asks for a snapshot.

import { nothing, whole } from '../../../base/codec.ts';
import { changeOf } from '../../../cluster/partition-map.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { matches } from '../../../raft/log.ts';
import { offerSnapshot } from '../../../raft/raft.ts';
import type { AppendEntries, Entry } from '../../../raft/types.ts';
import type { Host } from '../../host.ts';
import { callPeer, ledPartition, type Topic } from '../../peers/calls.ts';
import { limitsOf } from '../calls/arguments.ts';
import { wantSnapshotFrom } from '../snapshots/snapshots.ts';
import type { Partition } from '../state/partition.ts';
import { guard, markDirty, stepPartition } from '../turns.ts';
import { sealedSource, stepIn } from './fence.ts';
import { durableSeal } from './loans.ts';
import { awaitedParent } from './splitting.ts';

/** What the core gets of an append: all, its first entries, or nothing. @throws MalformedBytesError */
export function screenAppend(
  host: Host,
  partition: Partition,
  from: NodeId,
  message: AppendEntries,
): AppendEntries | undefined {
  const { ranging, raft } = partition;
  if (message.term < raft.currentTerm) return message;
  if (ranging.applied.isReleased) {
    if (raft.progress.size === 0) askForSnapshot(host, partition, from);
    return undefined;
  }
  const parent = awaitedParent(host, partition);
  // A rejection would make the leader send the state that this node is about to have.
  if (parent !== undefined)
    return tryHold(host, partition, from, message) || parent.ranging.isChanging
      ? undefined
      : message;
  const at = firstMergeWithoutSource(host, partition, message.entries);
  if (at === undefined) return message;
  if (at > 0) return { ...message, entries: message.entries.slice(0, at) };
  const isCommitted = message.leaderCommit > message.prevLogIndex;
  if (!tryHold(host, partition, from, message) && isCommitted)
    askForSnapshot(host, partition, from);
  // If the logs differ before the merge, the leader must learn that.
  return matches(raft.log, { index: message.prevLogIndex, term: message.prevLogTerm })
    ? undefined
    : { ...message, entries: [] };
}

/** Continues what has waited for the state of a split or merge. Called when a base or the seal of `partition` is durable. */
export function noteRangeStored(host: Host, partition: Partition): void {
  const targetId = durableSeal(host, partition)?.sealedFor;
  const target = targetId === undefined ? undefined : host.partitions.get(targetId);
  resumeHeld(host, partition);
  if (target !== undefined) resumeHeld(host, target);
  if (changeOf(host.map, partition.id) === undefined) return;
  for (const wake of host.mapWork.sleepers) wake();
}

/** Screens the append that came too early once more; the leader would repeat it only after a heartbeat. */
function resumeHeld(host: Host, partition: Partition): void {
  const { ranging } = partition;
  const { held } = ranging;
  if (held === undefined) return;
  guard(host, partition, () => {
    const taken = screenAppend(host, partition, held.from, held.message);
    if (taken !== undefined) stepPartition(host, partition, taken);
  });
  if (ranging.held === held) ranging.held = undefined;
  markDirty(host, partition);
}

function firstMergeWithoutSource(
  host: Host,
  { raft }: Partition,
  entries: readonly Entry[],
): number | undefined {
  for (let at = 0; at < entries.length; at++) {
    const entry = entries[at] as Entry;
    const step = stepIn(entry);
    if (step?.kind !== 'merge' || entry.index <= raft.log.commitIndex) continue;
    if (sealedSource(host, step) === undefined) return at;
  }
  return undefined;
}

/** @returns false once the replica has waited at this place for an election timeout */
function tryHold(
  host: Host,
  { ranging, raft }: Partition,
  from: NodeId,
  message: AppendEntries,
): boolean {
  const { lastIndex } = raft.log;
  const sinceTick = ranging.held?.lastIndex === lastIndex ? ranging.held.sinceTick : host.tickCount;
  ranging.held = { from, message, lastIndex, sinceTick };
  return host.tickCount - sinceTick < host.settings.electionTicks;
}

/** The leader repeats its append, so a request that fails is made again. */
function askForSnapshot(host: Host, { id, ranging }: Partition, leader: NodeId): void {
  if (host.tickCount < ranging.askAtTick) return;
  ranging.askAtTick = host.tickCount + Math.ceil(host.settings.electionTicks / 4);
  callPeer(host, leader, { topic: snapshotTopic, request: id, limits: limitsOf(host, {}) }).catch(
    (error: unknown) => {
      host.observe({
        level: 'debug',
        name: 'snapshot-not-requested',
        fields: { partitionId: id, error },
      });
    },
  );
}

export const snapshotTopic: Topic<PartitionId, void> = {
  name: 'snapshot',
  request: whole,
  response: nothing,
  answer(host, partitionId, from) {
    const partition = ledPartition(host, partitionId);
    const { raft, ranging, snapshots } = partition;
    // Past the last merge, and past every entry that the replica can have from before it was added.
    const index = Math.max(ranging.sinceIndex, raft.confIndex);
    if ((snapshots.latest?.index ?? 0) < index) return wantSnapshotFrom(host, partition, index);
    guard(host, partition, () => offerSnapshot(raft, host.replicaIds.get(from) ?? 0));
    markDirty(host, partition);
  },
};
