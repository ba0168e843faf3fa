// Decides how much of the log is kept, and compacts the rest. A checkpoint allows compaction up to
// `allowedIndex`, which stays below the checkpoint for three reasons:
//
// - The options `trailingEntries` and `trailingBytes` keep some entries (`trailingIndex`).
// - More are kept while they are cheaper to send than a snapshot (`cheaper-log.ts`).
// - A partition without a state machine has only its log, so there a checkpoint compacts no entry
//   that a member still lacks: the leader writes the index that all members have stored into the
//   checkpoint entry, and every replica respects that index.
//
// A named log has limits of its own instead (`named-logs.ts`).
//
// Compaction then stops short of `allowedIndex` for a follower that is catching up (`catch-up.ts`),
// for a peer that is receiving a snapshot (`receivers.ts`), and for holds. A hold pins the log from
// some index on, and is taken in this process. Holds are not stored, because a hold whose owner
// never returns would fill the disk.

import { invalidArgument, KommanderError } from '../../../base/errors.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { compactLog } from '../../../raft/raft.ts';
import { type Entry, type LogIndex, Role } from '../../../raft/types.ts';
import type { LogHold, LogKeeper } from '../../shared/index.ts';
import { checkpointOf, decodePayload, originalIndex } from '../../shared/index.ts';
import { isFarAhead, otherHistory, storedFrom } from '../feed/positions.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { Hold } from '../state/snapshots.ts';
import { enqueueBase, isDiskFull, isQueueFull } from '../storage/queue.ts';
import { guard } from '../turns.ts';
import { lowestCatchUp, markCheckpoint, reviewCatchUps } from './catch-up.ts';
import { keepCheaperLog, shedCheaperLogs } from './cheaper-log.ts';
import { noteEntriesDropped } from './dropped-entries.ts';
import { droppableIndex, noteCompacted } from './log-limits.ts';
import { trailingBytesIndex } from './marks.ts';
import { forgetReceiver, reviewReceivers } from './receivers.ts';
import { hasReached, isKeptForListener } from './restore-listener.ts';
import { forgetLatestSnapshot } from './stored.ts';

/** Holds that one partition can have at a time. */
const holdsMax = 64;
/** Maximum length of a hold's owner name. */
const ownerLengthMax = 128;

/**
 * The index up to which a checkpoint may compact a log without a state machine. With
 * `logOnlyCompaction: 'slowest'`, it is the index that every member had stored when the leader
 * wrote the checkpoint.
 *
 * @throws MalformedBytesError
 */
export function membersIndex(replicas: Replicas, entry: Entry): LogIndex {
  if (replicas.settings.logOnlyCompaction !== 'slowest') return entry.index;
  return checkpointOf(decodePayload(entry).data).storedIndex;
}

/**
 * Allows compaction after a checkpoint. The checkpoint's state is already queued for the store, so
 * a restart no longer needs the log below it.
 */
export function allowCompaction(
  replicas: Replicas,
  partition: Partition,
  checkpoint: { readonly index: LogIndex; readonly membersIndex: LogIndex },
): void {
  if (partition.namedLog !== undefined) return compactNamedLog(replicas, partition);
  const { retention } = partition;
  const { trailingEntries } = replicas.settings;
  const { membersIndex: storedIndex } = checkpoint;
  const trailingIndex = trailingIndexAt(replicas, partition, checkpoint.index);
  retention.trailingIndex = Math.max(retention.trailingIndex, Math.min(trailingIndex, storedIndex));
  keepCheaperLog(replicas, partition, checkpoint.index);
  if (storedIndex < Math.min(trailingIndex, checkpoint.index - 1)) {
    retention.limitedBy = 'slowestReplica';
  } else {
    retention.limitedBy = trailingEntries > 0 ? 'trailingEntries' : undefined;
  }
  markCheckpoint(partition, checkpoint.index);
  compactForPeers(replicas, partition);
}

/** Compacts a named log as far as its last review has allowed, and its base does. */
export function compactNamedLog(replicas: Replicas, partition: Partition): void {
  const { namedLog, retention, storage } = partition;
  retention.allowedIndex = Math.min(namedLog?.confirmedIndex ?? 0, storage.baseIndex);
  compactForPeers(replicas, partition);
}

/** Compacts up to a new `allowedIndex`, except for what the peers that are behind need. */
function compactForPeers(replicas: Replicas, partition: Partition): void {
  reviewCatchUps(replicas, partition);
  if (partition.retention.receivers !== undefined) reviewReceivers(replicas, partition);
  compactAsAllowed(replicas, partition);
}

/** How far `trailingEntries` and `trailingBytes` let a checkpoint at `index` compact the log. */
export function trailingIndexAt(
  replicas: Replicas,
  partition: Partition,
  index: LogIndex,
): LogIndex {
  const entriesIndex = index - replicas.settings.trailingEntries;
  // The stricter of the two limits applies: a thousand entries can be a few bytes, or more than the
  // disk holds.
  return Math.min(index, Math.max(entriesIndex, trailingBytesIndex(replicas, partition)));
}

/**
 * Compacts the entries that other replicas no longer need, or that the disk has no space to keep
 * for them. A "cheaper log" is extra log that is kept because sending it costs less than a
 * snapshot. Called once per election timeout.
 */
export function compactBehindFollowers(replicas: Replicas): void {
  const { catchingUp, withReceivers } = replicas.checkpoints;
  const shedding = shedCheaperLogs(replicas);
  for (const partition of isDiskFull(replicas) ? replicas.partitions.values() : shedding) {
    reviewCatchUps(replicas, partition);
    // Unlike the cases below, compact even if the disk queue is full: on a full disk, nothing else
    // would empty it. Each such request removes entries, and no new ones come, so they are few.
    guard(replicas, partition, compactAsAllowed);
  }
  for (const partition of withReceivers) {
    reviewReceivers(replicas, partition);
    if (partition.retention.receivers === undefined) withReceivers.delete(partition);
    if (replicas.partitions.get(partition.id) === partition)
      compactBetweenTurns(replicas, partition);
  }
  for (const partition of catchingUp) {
    if (partition.stopError !== undefined || replicas.partitions.get(partition.id) !== partition) {
      catchingUp.delete(partition);
    } else if (!isQueueFull(replicas, partition)) {
      reviewCatchUps(replicas, partition);
      compactBetweenTurns(replicas, partition);
    }
  }
}

/**
 * Removes the entries that are retained neither by the last checkpoint, nor by a hold, nor for a
 * follower.
 */
function compactAsAllowed(replicas: Replicas, partition: Partition): void {
  const { retention, raft } = partition;
  const allowedIndex = Math.min(
    retention.allowedIndex,
    raft.log.appliedIndex,
    transferIndex(partition),
    lowestCatchUp(partition)?.index ?? Number.POSITIVE_INFINITY,
  );
  if (allowedIndex > raft.log.compactedIndex) replicas.owner.beforeCompaction(partition);
  const hold = lowestHold(partition);
  const unheldIndex = Math.min(allowedIndex, (hold?.fromIndex ?? Number.POSITIVE_INFINITY) - 1);
  const throughIndex =
    partition.namedLog === undefined
      ? unheldIndex
      : droppableIndex(replicas, partition, unheldIndex);
  if (hold !== undefined && unheldIndex < allowedIndex) {
    const { owner, fromIndex } = hold;
    const fields = { partitionId: partition.id, owner, fromIndex, allowedIndex };
    replicas.observe({ level: 'debug', name: 'compaction-held', fields });
  }
  if (throughIndex <= raft.log.compactedIndex) return;
  enqueueBase(replicas, partition, { compactThroughIndex: throughIndex });
  // The core drops the entries before the store does, so nothing reads an entry that is being
  // removed.
  compactLog(raft, throughIndex);
  noteCompacted(partition);
  noteEntriesDropped(partition);
  partition.pages.clear();
  // A peer that installed this snapshot would miss the entries compacted after it.
  if ((partition.snapshots.latest?.index ?? 0) < throughIndex) forgetLatestSnapshot(partition);
}

/**
 * The lowest index of a snapshot being sent, by any node. The entries after it are kept: without
 * them, the receiver would need another snapshot as soon as it installed this one.
 */
function transferIndex({ raft, retention }: Partition): LogIndex {
  let index = Number.POSITIVE_INFINITY;
  for (const receiver of retention.receivers?.values() ?? [])
    index = Math.min(index, receiver.index);
  for (const { snapshotIndex } of raft.progress.values()) {
    if (snapshotIndex !== undefined) index = Math.min(index, snapshotIndex);
  }
  return index;
}

/** The hold that keeps the most entries. */
export function lowestHold({ retention }: Partition): Hold | undefined {
  let lowest: Hold | undefined;
  for (const hold of retention.holds) {
    if (lowest === undefined || hold.fromIndex < lowest.fromIndex) lowest = hold;
  }
  return lowest;
}

/** @throws INVALID_ARGUMENT, TOO_MANY_HOLDS */
export function holdLog(
  replicas: Replicas,
  partition: Partition,
  request: { readonly fromIndex: LogIndex; readonly owner: string },
): LogHold {
  const { owner } = request;
  const { holds } = partition.retention;
  if (typeof owner !== 'string' || owner === '' || owner.length > ownerLengthMax) {
    throw invalidArgument(
      'owner',
      `the owner of a hold must be a string of 1 to ${ownerLengthMax} characters`,
    );
  }
  let { fromIndex: callerIndex } = request;
  const hold: Hold = { owner, fromIndex: heldIndex(partition, callerIndex) };
  if (holds.size >= holdsMax) {
    throw new KommanderError(
      `partition ${partition.id} already has ${holdsMax} holds, the maximum; release one first (status() lists them)`,
      { code: 'TOO_MANY_HOLDS', details: { partitionId: partition.id, holdsMax } },
    );
  }
  holds.add(hold);
  const release = (): void => {
    if (holds.delete(hold)) compactBetweenTurns(replicas, partition);
  };
  return {
    partitionId: partition.id,
    owner,
    get fromIndex() {
      return callerIndex;
    },
    moveTo(fromIndex) {
      if (!holds.has(hold)) {
        throw invalidArgument('hold', `the hold of "${owner}" was released; take a new one`);
      }
      hold.fromIndex = heldIndex(partition, fromIndex);
      callerIndex = fromIndex;
      compactBetweenTurns(replicas, partition);
    },
    release,
    [Symbol.dispose]: release,
  };
}

/**
 * Turns an index that the application gave into that of the stored log. The two can differ after a
 * restore or recovery, which leaves out a range of indexes (`gaps`).
 * @throws INVALID_ARGUMENT
 */
function heldIndex(partition: Partition, fromIndex: LogIndex): LogIndex {
  const { id, gaps, raft } = partition;
  const compactedIndex = originalIndex(gaps, raft.log.compactedIndex);
  const isIndex = Number.isSafeInteger(fromIndex) && fromIndex >= 1;
  const index = isIndex ? storedFrom(partition, fromIndex) : 0;
  if (index === undefined || (gaps.length > 0 && isFarAhead(partition, index))) {
    throw new KommanderError(otherHistory(id, fromIndex).message, {
      code: 'INVALID_ARGUMENT',
      details: { argument: 'fromIndex', partitionId: id },
    });
  }
  if (index > raft.log.compactedIndex) return index;
  throw new KommanderError(
    isIndex
      ? `entry ${fromIndex} of partition ${id} was compacted on this node; its log starts at entry ${compactedIndex + 1}`
      : `fromIndex must be a log index of at least 1, got ${fromIndex}`,
    {
      code: 'INVALID_ARGUMENT',
      details: { argument: 'fromIndex', partitionId: id, compactedIndex },
    },
  );
}

/**
 * Compacts after a hold was moved or ended. The owner of a hold may do so at any time, even after
 * the node has stopped writing.
 */
function compactBetweenTurns(replicas: Replicas, partition: Partition): void {
  if (replicas.node.state !== 'forming' && replicas.node.state !== 'running') return;
  // Add nothing to a full disk queue: the next checkpoint, the next move of a hold, or on a full
  // disk `compactBehindFollowers`, compacts these entries too.
  if (isQueueFull(replicas, partition)) return;
  guard(replicas, partition, () => compactAsAllowed(replicas, partition));
}

/** The reason why this replica's log is not shorter. */
export function logKeeper(replicas: Replicas, partition: Partition): LogKeeper {
  const { retention, machine, checkpoints } = partition;
  if (machine !== undefined && machine.snapshot === undefined) return { reason: 'noSnapshot' };
  const { checkpointEntries: entries, checkpointBytes: bytes } = replicas.settings;
  if (isKeptForListener(replicas, partition) && hasReached(partition, { entries, bytes }))
    return { reason: 'restoreListener' };
  const hold = lowestHold(partition);
  const isNamed = partition.namedLog !== undefined;
  const wantedIndex = isNamed
    ? droppableIndex(replicas, partition, partition.applyState.lastApplied)
    : retention.allowedIndex;
  if (hold !== undefined && hold.fromIndex <= wantedIndex) {
    return { reason: 'hold', owner: hold.owner, fromIndex: hold.fromIndex };
  }
  if (checkpoints.index === 0 && !isNamed) return { reason: 'noCheckpoint' };
  if (transferIndex(partition) < retention.allowedIndex) return { reason: 'snapshotTransfer' };
  const catchUp = lowestCatchUp(partition);
  if (catchUp !== undefined && catchUp.index < retention.allowedIndex)
    return { reason: 'catchUp', nodeId: replicas.peers.nodeIds.get(catchUp.replicaId) };
  const savedIndex = partition.namedLog?.confirmedIndex ?? partition.storage.baseIndex;
  switch (retention.limitedBy) {
    case 'slowestReplica':
      return { reason: 'slowestReplica', nodeId: slowestReplica(replicas, partition) };
    case 'savedIndex':
      return { reason: 'hold', owner: 'savedIndex', fromIndex: savedIndex + 1 };
    case 'trailingEntries':
      return { reason: 'trailingEntries' };
    default:
      return { reason: isNamed ? 'retention' : 'nextCheckpoint' };
  }
}

/**
 * The member that has stored the least. Only the leader knows it; other replicas return undefined.
 */
function slowestReplica(replicas: Replicas, { raft }: Partition): NodeId | undefined {
  if (raft.role !== Role.leader) return undefined;
  const [slowest] = [...raft.progress].sort(([, a], [, b]) => a.matchIndex - b.matchIndex);
  return slowest === undefined ? undefined : replicas.peers.nodeIds.get(slowest[0]);
}

/** Ends the holds of a log that is given up. */
export function dropHolds(replicas: Replicas, partition: Partition): void {
  const { retention } = partition;
  for (const peer of retention.receivers?.keys() ?? []) forgetReceiver(replicas, partition, peer);
  replicas.checkpoints.retainingEntries.delete(partition);
  for (const hold of retention.holds) retention.holds.delete(hold);
}

export function holdsOf({ retention }: Partition): Hold[] {
  return [...retention.holds].map(({ owner, fromIndex }) => ({ owner, fromIndex }));
}
