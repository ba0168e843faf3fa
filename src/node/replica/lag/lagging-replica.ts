// Routes calls around a replica that lags: decides which calls the leader serves instead, and which
// index the calls that stay here must wait for. `surveys.ts` decides whether a replica lags: it
// does if it has not applied what a peer had applied an election timeout earlier.

import { type LogIndex, type PeerMessage, type ReplicaId, Role } from '../../../raft/types.ts';
import { takesCalls } from '../../peers/index.ts';
import { nowMs } from '../../shared/index.ts';
import { hearsLeader, leaderNode } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import { isLagging } from '../state/lag.ts';
import { hasReplica, isInDoubt, isUnusable, type Partition } from '../state/partition.ts';
import { isDiskFull } from '../storage/queue.ts';
import { watch } from '../turns.ts';

/** Whether the next committed entry can be expected here in time. */
export function isFollowing(replicas: Replicas, partition: Partition): boolean {
  return hasReplica(partition) && hearsLeader(replicas, partition) && !isLagging(partition);
}

/** Whether the disk is full, or has been busy with one write for an election timeout. */
export function cannotStore(replicas: Replicas): boolean {
  const { busySinceMs } = replicas.writer;
  if (isDiskFull(replicas)) return true;
  return busySinceMs !== undefined && nowMs(replicas) - busySinceMs >= replicas.settings.electionMs;
}

/** Whether writes should not wait for this node's disk, because the leader can take them. */
export function bypassesDisk(replicas: Replicas, partition: Partition): boolean {
  const isSlow = cannotStore(replicas) || partition.lag.slowDiskCount >= 2;
  return isSlow && mayAskLeader(replicas, partition);
}

/**
 * Whether the leader would answer sooner than this replica: the replica lags, or cannot answer at
 * all, because its state must be restored (`isUnusable`) or may have diverged (`isInDoubt`).
 */
export function defersToLeader(replicas: Replicas, partition: Partition): boolean {
  if (isUnusable(partition) || isInDoubt(partition)) return mayAskLeader(replicas, partition);
  // A replica still counts as lagging for a check or two after it has caught up.
  return isLagging(partition) && isBehind(partition) && mayAskLeader(replicas, partition);
}

/**
 * Whether another node leads, or is yet to be found, and could be called. A stopped replica reports
 * its failure instead.
 */
export function mayAskLeader(replicas: Replicas, partition: Partition): boolean {
  if (partition.raft.role === Role.leader || partition.stopError !== undefined) return false;
  const leader = leaderNode(replicas, partition);
  return leader === undefined || takesCalls(replicas.peers, leader);
}

/**
 * The last entry that this node knows to be committed: from its own log, from a leader's message
 * (`leaderCommitIndex`), from a result that a peer gave a caller here (`shownIndex`), or from a
 * peer's applied index (`missedIndex`).
 */
export function committedIndex({ raft, lag }: Partition): LogIndex {
  return Math.max(
    raft.log.commitIndex,
    lag.leaderCommitIndex,
    lag.shownIndex,
    lag.missedIndex ?? 0,
  );
}

/** Whether the replica has yet to apply an entry that it knows to be committed. */
export function isBehind(partition: Partition): boolean {
  return partition.applyState.lastApplied < committedIndex(partition);
}

/** Whether the tick timer must check the replica for lag, even if it is idle and gets no ticks. */
export function needsLagCheck(partition: Partition): boolean {
  return isLagging(partition) || isBehind(partition);
}

/**
 * Notes how far the leader is. Heartbeats do not show that: they name only what the follower has
 * acknowledged.
 */
export function noteLeaderPosition(
  replicas: Replicas,
  partition: Partition,
  message: PeerMessage,
): void {
  let index = 0;
  if (message.type === 'appendEntries') index = message.leaderCommit;
  else if (message.type === 'installSnapshot') index = message.snapshot.index;
  if (index <= partition.lag.leaderCommitIndex) return;
  partition.lag.leaderCommitIndex = index;
  partition.lag.peerIndexes ??= new Map();
  partition.lag.peerIndexes.set(message.from, index);
  watch(replicas, partition);
}

/**
 * Records how far a leader's peers are, so that this is still known after its term, and forgets the
 * replicas that have left.
 */
export function notePeerPositions({ raft, lag }: Partition): void {
  for (const id of lag.peerIndexes?.keys() ?? [])
    if (!raft.progress.has(id)) lag.peerIndexes?.delete(id);
  if (raft.role !== Role.leader) return;
  for (const [id, { matchIndex }] of raft.progress) {
    if (id === raft.id || matchIndex === 0) continue;
    lag.peerIndexes ??= new Map();
    lag.peerIndexes.set(id, Math.min(matchIndex, raft.log.commitIndex));
  }
}

/** Notes on the leader that a follower has not applied its log (`unready-peers.ts`). */
export function noteUnready({ lag, node }: Replicas, partition: Partition, id: ReplicaId): void {
  if (partition.raft.role !== Role.leader) return;
  const peer = lag.unreadyPeers.get(id) ?? {
    neededIndexes: new Map(),
    notedTick: 0,
    isAsked: false,
  };
  lag.unreadyPeers.set(id, peer);
  peer.neededIndexes.set(partition.id, partition.applyState.lastApplied);
  peer.notedTick = node.tickCount;
}

/**
 * Notes that a peer has served a caller in this replica's place, so that no later read here shows
 * an older state. That holds also for a replica that is yet to arrive.
 */
export function noteServedByPeer(replicas: Replicas, partition: Partition, index: LogIndex): void {
  if (index <= partition.lag.shownIndex) return;
  partition.lag.shownIndex = index;
  if (hasReplica(partition)) watch(replicas, partition);
}

/**
 * The index that a bounded read (one with `maxStalenessMs`) must see even if it asks no other node.
 */
export function readFloor({ applyState, lag }: Partition): LogIndex {
  return Math.max(applyState.lastApplied, lag.shownIndex, lag.missedIndex ?? 0);
}
