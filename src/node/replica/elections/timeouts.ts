// Lengthens a replica's election timeout while it waits for a node that could be stalled now. The
// decision is made anew at every tick, so nothing that is over delays an election. To Raft, a
// longer timeout is a slower clock, so safety does not depend on anything here.
// docs/internals/raft.md#the-election-timeout-adapts has the reasons.
//
// | the replica                           | its scale                                         |
// |---------------------------------------|---------------------------------------------------|
// | a leader without an active quorum     | that of the voters that it needs (`leaderScale`)  |
// | a candidate that a quorum may answer  | the maximum                                       |
// | any other                             | that of its leader or candidate (`stalledScale`)  |
// | one that has lost a tie, or given way | at least `yieldingScale`, until there is a leader |

import { assert } from '../../../base/assert.ts';
import { isRecentlyActive } from '../../../raft/election.ts';
import { votersOf } from '../../../raft/membership.ts';
import { isQuorum } from '../../../raft/quorum.ts';
import {
  campaign,
  type Raft,
  repeatVoteRequests,
  scaleElectionTimeout,
} from '../../../raft/raft.ts';
import { type ReplicaId, Role } from '../../../raft/types.ts';
import { isTakingPart, type Peer, peerOfReplica } from '../../peers/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { guard, markDirty } from '../turns.ts';
import { noteDelay, rememberedScale, scaleAt, timeoutLimits } from './delays.ts';

/** Timeouts are drawn between one and two configured ones, so a doubled one ends after them all. */
const yieldingScale = 2;
/** A stall of up to so many election timeouts is short. */
const shortStallElections = 4;

/** Gives a core its present timeout. Called before each of its ticks. */
export function adaptTimeout(replicas: Replicas, partition: Partition): void {
  const { raft, electionTiming } = partition;
  if (raft.role === Role.candidate) continueCampaign(replicas, partition);
  const isYielding = electionTiming.yieldingTerm === raft.currentTerm && raft.leader === undefined;
  const scale = Math.max(waitingScale(replicas, partition), isYielding ? yieldingScale : 1);
  assert(scale <= timeoutLimits.scaleMax, 'the election timeout is bounded');
  if (scale !== raft.electionScale)
    guard(replicas, partition, () => scaleElectionTimeout(raft, scale));
}

/** The scale that the nodes for which this replica waits may need. */
function waitingScale(replicas: Replicas, partition: Partition): number {
  const { raft } = partition;
  // The scale does not matter before the configured timeout has passed.
  if (raft.electionElapsed + 1 < replicas.settings.electionTicks) return 1;
  if (raft.role === Role.leader) return leaderScale(replicas, partition);
  const isAwaited = (id: ReplicaId): boolean =>
    raft.votes.has(id) || id === raft.id || connectedPeer(replicas, id) !== undefined;
  // A vote may wait for a disk, a blocked event loop or a long link. Another campaign would need
  // the same voters.
  if (raft.role === Role.candidate && !isAnswered(raft) && isQuorum(raft.confState, isAwaited))
    return timeoutLimits.scaleMax;
  return stalledScale(replicas, raft.leader ?? raft.votedFor);
}

/** A leader waits longer only for voters without which it lacks a quorum. */
function leaderScale(replicas: Replicas, { raft, electionTiming }: Partition): number {
  const isActive = (id: ReplicaId): boolean => isRecentlyActive(raft, id);
  const { slowQuorum } = electionTiming;
  if (isQuorum(raft.confState, isActive)) {
    if (raft.electionScale > 1) noteDelay(replicas, slowQuorum, raft.electionElapsed);
    return 1;
  }
  const checkedAtTick = replicas.node.tickCount - raft.electionElapsed;
  const scaleFor = (id: ReplicaId): number => {
    const peer = connectedPeer(replicas, id);
    if (peer === undefined || isActive(id)) return 1;
    const sinceTick = Math.min(checkedAtTick, peer.lastSeenTick);
    return Math.max(stalledScale(replicas, id), scaleAt(replicas, slowQuorum, sinceTick));
  };
  if (!isQuorum(raft.confState, (id) => isActive(id) || scaleFor(id) > 1)) return 1;
  return Math.max(...votersOf(raft.confState).map(scaleFor));
}

/**
 * The scale for a peer that is connected but silent, and so could be stalled. If it fell silent
 * about when this node stalled, it may be in the same stall. Otherwise it may be in one like this
 * node's recent ones, which is waited for only if it is too short for an election to gain anything.
 */
function stalledScale(replicas: Replicas, id: ReplicaId | undefined): number {
  const { ownStalls, node, settings } = replicas;
  const peer = id === undefined ? undefined : connectedPeer(replicas, id);
  if (peer === undefined) return 1;
  const silentElections = (node.tickCount - peer.lastSeenTick) / settings.electionTicks;
  if (silentElections < 0.5) return 1;
  const recentScale = rememberedScale(replicas, ownStalls.last);
  // A scale is at least twice its stall.
  const stallElections = recentScale / 2;
  const isShortStall = silentElections < stallElections && stallElections <= shortStallElections;
  return isShortStall ? recentScale : scaleAt(replicas, ownStalls.last, peer.lastSeenTick);
}

/**
 * A candidate that waits for a quorum repeats its request twice per election timeout. That restarts
 * the timers of its voters, so one that is not in contact with a quorum must not hold them back.
 * After a split vote, the candidate that has not lost the tie campaigns again at once.
 */
function continueCampaign(replicas: Replicas, partition: Partition): void {
  const { raft, electionTiming: timing } = partition;
  const { node, settings } = replicas;
  if (timing.campaignTerm !== raft.currentTerm) {
    timing.campaignTerm = raft.currentTerm;
    timing.campaignSinceTick = node.tickCount - 1;
  }
  const ticks = node.tickCount - timing.campaignSinceTick;
  // As the leader, it will wait as long for the first answers to its heartbeats.
  noteDelay(replicas, timing.slowQuorum, ticks);
  const isInContact = (id: ReplicaId): boolean => id === raft.id || hears(replicas, id);
  const isAwaited = (id: ReplicaId): boolean => !raft.votes.has(id) && isInContact(id);
  const isSplit = isAnswered(raft) && !votersOf(raft.confState).some(isAwaited);
  const isRepeatDue = ticks % Math.floor(settings.electionTicks / 2) === 0;
  if (isSplit && timing.yieldingTerm !== raft.currentTerm)
    guard(replicas, partition, () => campaign(raft));
  else if (isRepeatDue && isQuorum(raft.confState, isInContact))
    guard(replicas, partition, () => repeatVoteRequests(raft));
  else return;
  markDirty(replicas, partition);
}

/** Whether this node and the replica's hear each other. */
export function hears(replicas: Replicas, id: ReplicaId): boolean {
  return replicas.quiescence.pulseExchanges.get(id)?.state === 'up';
}

/** Whether a quorum has granted or refused its vote, and the candidate's own vote is durable. */
function isAnswered(raft: Raft): boolean {
  return raft.votes.has(raft.id) && isQuorum(raft.confState, (id) => raft.votes.has(id));
}

/** Lets the other replicas campaign before this one. */
export function delayNextCampaign({ electionTiming, raft }: Partition): void {
  electionTiming.yieldingTerm = raft.currentTerm;
}

function connectedPeer({ peers }: Replicas, id: ReplicaId): Peer | undefined {
  const peer = peerOfReplica(peers, id);
  return isTakingPart(peer) ? peer : undefined;
}
