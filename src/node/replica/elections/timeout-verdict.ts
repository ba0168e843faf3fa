// Decides how long a replica waits before it campaigns or steps down, as a multiple of the
// configured election timeout, and what a candidate does meanwhile. The functions are pure;
// `timeouts.ts` acts on them, at every tick and for every partition that is awake.
//
// | the replica                           | its scale                                         |
// |---------------------------------------|---------------------------------------------------|
// | a leader without an active quorum     | that of the voters that it needs (`leaderScale`)  |
// | a candidate that a quorum may answer  | the maximum                                       |
// | any other                             | that of its leader or candidate (`stalledScale`)  |
// | one that has lost a tie, or given way | at least `yieldingScale`, until there is a leader |

import { isRecentlyActive } from '../../../raft/election.ts';
import { votersOf } from '../../../raft/membership.ts';
import { isQuorum } from '../../../raft/quorum.ts';
import type { Raft } from '../../../raft/raft.ts';
import { type ReplicaId, Role } from '../../../raft/types.ts';
import type { Delay, ElectionTiming } from '../state/elections.ts';
import { rememberedScale, scaleAt, type Ticks, timeoutLimits } from './delays.ts';

/** Timeouts are drawn between one and two configured ones, so a doubled one ends after them all. */
const yieldingScale = 2;
/** A stall of up to so many election timeouts is short. */
const shortStallElections = 4;

/** What a node knows of itself and its peers. It is the same for all its partitions. */
export interface ElectionFacts extends Ticks {
  /** The last stall of this node's disk or event loop. */
  readonly lastStall: Readonly<Delay>;
  /** When the replica's node was last heard; undefined unless it is a connected peer. */
  readonly lastSeenTickOf: (id: ReplicaId) => number | undefined;
  /** Whether this node and the replica's hear each other. */
  readonly hears: (id: ReplicaId) => boolean;
}

/** What the verdicts read of a core. */
export type Elector = Readonly<
  Pick<
    Raft,
    | 'id'
    | 'role'
    | 'currentTerm'
    | 'leader'
    | 'votedFor'
    | 'votes'
    | 'confState'
    | 'progress'
    | 'electionElapsed'
    | 'electionScale'
  >
>;

type Timing = Readonly<ElectionTiming>;

/** The scale of the replica's election timeout at this tick. */
export function timeoutVerdict(facts: ElectionFacts, raft: Elector, timing: Timing): number {
  const isYielding = timing.yieldingTerm === raft.currentTerm && raft.leader === undefined;
  const scale = isTimeoutDue(facts, raft) ? waitingScale(facts, raft, timing) : 1;
  return Math.max(scale, isYielding ? yieldingScale : 1);
}

/** Whether a leader has now heard the quorum for which it has waited longer than configured. */
export function hasSlowQuorum(facts: ElectionFacts, raft: Elector): boolean {
  const hasWaited =
    raft.role === Role.leader && raft.electionScale > 1 && isTimeoutDue(facts, raft);
  return hasWaited && hasActiveQuorum(raft);
}

/**
 * A candidate that waits for a quorum repeats its request twice per election timeout. That restarts
 * the timers of its voters, so one that is not in contact with a quorum must not hold them back.
 * After a split vote, the candidate that has not lost the tie campaigns again at once.
 */
export function campaignVerdict(
  { node, settings, hears }: ElectionFacts,
  raft: Elector,
  timing: Timing,
): 'restart' | 'repeat' | 'wait' {
  const isInContact = (id: ReplicaId): boolean => id === raft.id || hears(id);
  const isAwaited = (id: ReplicaId): boolean => !raft.votes.has(id) && isInContact(id);
  const isSplit = isAnswered(raft) && !votersOf(raft.confState).some(isAwaited);
  if (isSplit && timing.yieldingTerm !== raft.currentTerm) return 'restart';
  const ticks = node.tickCount - timing.campaignSinceTick;
  const isRepeatDue = ticks % Math.floor(settings.electionTicks / 2) === 0;
  return isRepeatDue && isQuorum(raft.confState, isInContact) ? 'repeat' : 'wait';
}

/** The scale does not matter before the tick with which the configured timeout passes. */
function isTimeoutDue({ settings }: Ticks, raft: Elector): boolean {
  return raft.electionElapsed + 1 >= settings.electionTicks;
}

/** The scale that the nodes for which this replica waits may need. */
function waitingScale(facts: ElectionFacts, raft: Elector, timing: Timing): number {
  if (raft.role === Role.leader)
    return hasActiveQuorum(raft) ? 1 : leaderScale(facts, raft, timing);
  const isAwaited = (id: ReplicaId): boolean =>
    raft.votes.has(id) || id === raft.id || facts.lastSeenTickOf(id) !== undefined;
  // A vote may wait for a disk, a blocked event loop or a long link. Another campaign would need
  // the same voters.
  if (raft.role === Role.candidate && !isAnswered(raft) && isQuorum(raft.confState, isAwaited))
    return timeoutLimits.scaleMax;
  return stalledScale(facts, raft.leader ?? raft.votedFor);
}

function hasActiveQuorum(raft: Elector): boolean {
  return isQuorum(raft.confState, (id) => isRecentlyActive(raft, id));
}

/** A leader waits longer only for voters without which it lacks a quorum. */
function leaderScale(facts: ElectionFacts, raft: Elector, { slowQuorum }: Timing): number {
  const checkedAtTick = facts.node.tickCount - raft.electionElapsed;
  const scaleFor = (id: ReplicaId): number => {
    const lastSeenTick = facts.lastSeenTickOf(id);
    if (lastSeenTick === undefined || isRecentlyActive(raft, id)) return 1;
    const sinceTick = Math.min(checkedAtTick, lastSeenTick);
    return Math.max(stalledScale(facts, id), scaleAt(facts, slowQuorum, sinceTick));
  };
  if (!isQuorum(raft.confState, (id) => isRecentlyActive(raft, id) || scaleFor(id) > 1)) return 1;
  return Math.max(...votersOf(raft.confState).map(scaleFor));
}

/**
 * The scale for a peer that is connected but silent, and so could be stalled. If it fell silent
 * about when this node stalled, it may be in the same stall. Otherwise it may be in one like this
 * node's recent ones, which is waited for only if it is too short for an election to gain anything.
 */
function stalledScale(facts: ElectionFacts, id: ReplicaId | undefined): number {
  const { lastStall, node, settings } = facts;
  const lastSeenTick = id === undefined ? undefined : facts.lastSeenTickOf(id);
  if (lastSeenTick === undefined) return 1;
  const silentElections = (node.tickCount - lastSeenTick) / settings.electionTicks;
  if (silentElections < 0.5) return 1;
  const recentScale = rememberedScale(facts, lastStall);
  // A scale is at least twice its stall.
  const stallElections = recentScale / 2;
  const isShortStall = silentElections < stallElections && stallElections <= shortStallElections;
  return isShortStall ? recentScale : scaleAt(facts, lastStall, lastSeenTick);
}

/** Whether a quorum has granted or refused its vote, and the candidate's own vote is durable. */
function isAnswered(raft: Elector): boolean {
  return raft.votes.has(raft.id) && isQuorum(raft.confState, (id) => raft.votes.has(id));
}
