// What follows when a replica lags: which calls the leader serves instead, and what those that stay must wait for.
// `surveys.ts` decides whether it does.

import { type LogIndex, type PeerMessage, Role } from '../../../raft/types.ts';
import { type Host, hearsLeader, leaderNode, nowMs } from '../../host.ts';
import { takesCalls } from '../../peers/calls.ts';
import { isLagging } from '../state/lag.ts';
import { hasReplica, type Partition } from '../state/partition.ts';
import { isDiskFull } from '../storage/queue.ts';
import { watch } from '../turns.ts';

/** Whether the next committed entry can be expected here in time. */
export function isFollowing(host: Host, partition: Partition): boolean {
  return hasReplica(partition) && hearsLeader(host, partition) && !isLagging(partition);
}

/** Whether the disk is full, or has been busy with one write for an election timeout. */
export function cannotStore(host: Host): boolean {
  const { busySinceMs } = host.writer;
  if (isDiskFull(host)) return true;
  const { tickMs, electionTicks } = host.settings;
  return busySinceMs !== undefined && nowMs(host) - busySinceMs >= tickMs * electionTicks;
}

/** Whether the leader would answer sooner than this replica. */
export function defersToLeader(host: Host, partition: Partition): boolean {
  // The verdict outlasts the lag by a survey or two.
  return isLagging(partition) && isBehind(partition) && mayAskLeader(host, partition);
}

/** Whether another node leads, or is yet to be found, and could be called. A stopped replica reports its failure instead. */
export function mayAskLeader(host: Host, partition: Partition): boolean {
  if (partition.raft.role === Role.leader || partition.stopped !== undefined) return false;
  const leader = leaderNode(host, partition);
  return leader === undefined || takesCalls(host, leader);
}

/** The last entry that this node knows to be committed. */
export function committedIndex({ raft, lag }: Partition): LogIndex {
  return Math.max(raft.log.commitIndex, lag.heardIndex, lag.shownIndex, lag.missedIndex ?? 0);
}

function isBehind(partition: Partition): boolean {
  return partition.applying.lastApplied < committedIndex(partition);
}

/** Whether the timer must visit the replica, even if it sleeps. */
export function needsSurvey(partition: Partition): boolean {
  return isLagging(partition) || isBehind(partition);
}

/** Notes how far the leader is. Heartbeats do not tell: they name only what the follower has acknowledged. */
export function noteLeaderPosition(host: Host, partition: Partition, message: PeerMessage): void {
  let index = 0;
  if (message.type === 'appendEntries') index = message.leaderCommit;
  else if (message.type === 'installSnapshot') index = message.snapshot.index;
  if (index <= partition.lag.heardIndex) return;
  partition.lag.heardIndex = index;
  watch(host, partition);
}

/** Notes that a peer has served a caller in this replica's place, so that no later read here shows an older state. */
export function noteShown(host: Host, partition: Partition, index: LogIndex): void {
  if (index <= partition.lag.shownIndex || !hasReplica(partition)) return;
  partition.lag.shownIndex = index;
  watch(host, partition);
}

/** The index that a bounded read must see even if it asks no other node. */
export function readFloor({ applying, lag }: Partition): LogIndex {
  return Math.max(applying.lastApplied, lag.shownIndex, lag.missedIndex ?? 0);
}
