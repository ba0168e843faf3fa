// Leader election (§5.2, §5.4.1): the election timer, campaigns with and without a pre-vote
// (dissertation 9.6), votes, changes of role, and check-quorum (6.2), which makes a leader step
// down when it cannot reach a quorum.

import { assert, must } from '../base/assert.ts';
import { abortTransfer, tickTransfer } from './leader-transfer.ts';
import {
  commitTo,
  covers,
  isUpToDate,
  type LogPosition,
  lastTerm,
  matches,
  mayHoldUnappliedConfChange,
  termAt,
} from './log.ts';
import { votersOf } from './membership.ts';
import { becomeReplicate, type Progress, resetProgress } from './progress.ts';
import { isQuorum, type VoteResult, voteResult } from './quorum.ts';
import { resetReads } from './read-index-state.ts';
import { expireSnapshots, ownProgress, tryAppend, tryAutoLeave } from './replication.ts';
import { send, sendAppends, sendHeartbeats } from './send.ts';
import { priorityMax, type RaftState } from './state.ts';
import {
  type Entry,
  EntryKind,
  proposedEntry,
  type ReplicaId,
  type RequestVote,
  type RequestVoteResponse,
  Role,
  type Term,
} from './types.ts';

export type CampaignKind = 'preVote' | 'election' | 'transfer';

/** One tick of a replica that does not lead. */
export function tickElection(state: RaftState): void {
  const isDue = isCampaignDue(state);
  state.electionElapsed += 1;
  if (!isDue) return;
  state.electionElapsed = 0;
  // Drawn again for every attempt, so that two replicas that split the vote do not do so again
  // (§5.2).
  drawElectionTicks(state);
  startCampaign(state, state.config.preVote ? 'preVote' : 'election');
}

/** Whether the next tick ends the election timeout of a replica that may campaign. */
export function isCampaignDue(state: RaftState): boolean {
  if (state.electionElapsed + 1 < campaignTicks(state)) return false;
  return state.role !== Role.leader && isPromotable(state);
}

/**
 * The ticks without a leader after which this replica campaigns. A pre-candidate ignores
 * `electionScale`: pre-votes disturb nobody, and retrying them at the configured pace soon finds a
 * quorum that has returned.
 */
export function campaignTicks({ role, randomizedElectionTicks, electionScale }: RaftState): number {
  return randomizedElectionTicks * (role === Role.preCandidate ? 1 : electionScale);
}

/** One tick of a leader. */
export function tickLeader(state: RaftState): void {
  const { config } = state;
  state.heartbeatElapsed += 1;
  state.electionElapsed += 1;
  state.reads.leaderTicks += 1;
  expireSnapshots(state);
  if (state.electionElapsed >= config.electionTicks * state.electionScale) {
    state.electionElapsed = 0;
    if (config.checkQuorum) checkQuorum(state);
  }
  if (state.role !== Role.leader) return;
  if (state.transferee !== undefined) tickTransfer(state, state.transferee);
  if (state.heartbeatElapsed >= config.heartbeatTicks) {
    state.heartbeatElapsed = 0;
    // Retry leaving a joint configuration: the proposal is dropped during a leadership transfer.
    tryAutoLeave(state);
    sendHeartbeats(state);
  }
}

/** Steps down unless a quorum has responded since the last check. */
function checkQuorum(state: RaftState): void {
  if (!isQuorum(state.confState, (id) => isRecentlyActive(state, id))) {
    becomeFollower(state, state.currentTerm, undefined);
    return;
  }
  for (const [id, progress] of state.progress) {
    if (id !== state.id) progress.isRecentlyActive = false;
  }
}

/** Whether a member has responded to this leader since the last quorum check. */
export function isRecentlyActive(
  state: Pick<RaftState, 'id' | 'progress'>,
  id: ReplicaId,
): boolean {
  return id === state.id || state.progress.get(id)?.isRecentlyActive === true;
}

/** Campaigns, unless this replica is the leader or must not become it. */
export function startCampaign(state: RaftState, kind: CampaignKind): void {
  if (state.role === Role.leader) return skipCampaign(state, 'already the leader');
  if (!isPromotable(state)) {
    return skipCampaign(state, 'not a voter, or a snapshot is being installed');
  }
  if (mayHoldUnappliedConfChange(state.log, isConfChange)) {
    return skipCampaign(state, 'a committed configuration change is not applied yet');
  }
  campaign(state, kind);
}

function skipCampaign(state: RaftState, reason: string): void {
  state.config.trace?.({ type: 'campaignSkipped', reason });
}

function isConfChange(entry: Entry): boolean {
  return entry.kind === EntryKind.confChange;
}

/** Only a voter with a complete log may lead. */
function isPromotable(state: RaftState): boolean {
  const progress = state.progress.get(state.id);
  return progress !== undefined && !progress.isLearner && state.log.pendingSnapshot === undefined;
}

function campaign(state: RaftState, kind: CampaignKind): void {
  const preVote = kind === 'preVote';
  if (preVote) becomePreCandidate(state);
  else becomeCandidate(state);
  const term = preVote ? state.currentTerm + 1 : state.currentTerm;
  for (const to of votersOf(state.confState)) {
    // Like the others, its own vote counts only when it is durable.
    if (to === state.id) sendVote(state, { to, term, preVote, rejected: false });
    else requestVote(state, to, term, kind);
  }
}

/**
 * A candidate asks all voters again, until a quorum has answered. That makes up for a lost message,
 * and restarts the timers of those who have voted for it, so they need no longer timeout.
 */
export function requestVotesAgain(state: RaftState): void {
  const { role, confState, votes, currentTerm } = state;
  if (role !== Role.candidate || isQuorum(confState, (id) => votes.has(id))) return;
  for (const to of votersOf(confState)) {
    if (to !== state.id) requestVote(state, to, currentTerm, 'election');
  }
}

function requestVote(state: RaftState, to: ReplicaId, term: Term, kind: CampaignKind): void {
  send(state, {
    type: 'requestVote',
    from: state.id,
    to,
    term,
    preVote: kind === 'preVote',
    lastLogIndex: state.log.lastIndex,
    lastLogTerm: lastTerm(state.log),
    leadershipTransfer: kind === 'transfer',
    commitIndex: state.log.commitIndex,
    commitTerm: commitTermOf(state),
  });
}

/**
 * Responds to a vote request of the current term, or to a pre-vote request of a later one (§5.2,
 * §5.4.1). Learners vote too: a candidate whose log contains their promotion may need their votes
 * before they have applied it.
 */
export function handleRequestVote(state: RaftState, message: RequestVote): void {
  const { from, term, preVote, commitIndex = 0, commitTerm = 0 } = message;
  learnCommitted(state, { index: commitIndex, term: commitTerm }, preVote ? term - 1 : term);
  const isFreeToVote = state.votedFor === undefined && state.leader === undefined;
  const isEarlyPreVote = preVote && term > state.currentTerm;
  const canVote = state.votedFor === from || isFreeToVote || isEarlyPreVote;
  // A grant would teach our commit index, but only a refusal teaches our term.
  const hidesTerm = preVote && !isEarlyPreVote && commitIndex < state.log.commitIndex;
  const position = { index: message.lastLogIndex, term: message.lastLogTerm };
  if (!canVote || hidesTerm || !isUpToDate(state.log, position)) {
    sendVote(state, { to: from, term: state.currentTerm, preVote, rejected: true });
    return;
  }
  // The response repeats the requested term, which for a pre-vote is later than ours.
  sendVote(state, { to: from, term, preVote, rejected: false });
  if (preVote) return;
  state.electionElapsed = 0;
  state.votedFor = from;
  state.config.trace?.({ type: 'voteCast', candidate: from, term });
}

export function sendVote(
  state: RaftState,
  vote: {
    readonly to: ReplicaId;
    readonly term: Term;
    readonly preVote: boolean;
    readonly rejected: boolean;
  },
): void {
  const { log } = state;
  send(state, {
    type: 'requestVoteResponse',
    from: state.id,
    to: vote.to,
    term: vote.term,
    preVote: vote.preVote,
    rejected: vote.rejected,
    lastLogIndex: log.lastIndex,
    lastLogTerm: lastTerm(log),
    commitIndex: log.commitIndex,
    commitTerm: commitTermOf(state),
  });
}

function commitTermOf({ log }: RaftState): Term {
  return must(termAt(log, log.commitIndex), 'the commit index is in the log');
}

/** Counts a vote of the current campaign. */
export function handleRequestVoteResponse(state: RaftState, message: RequestVoteResponse): void {
  learnCommitted(
    state,
    { index: message.commitIndex, term: message.commitTerm },
    state.currentTerm,
  );
  const countingRole = message.preVote ? Role.preCandidate : Role.candidate;
  if (state.role !== countingRole) return;
  const voter = { index: message.lastLogIndex, term: message.lastLogTerm };
  if (!message.rejected && !covers(state.log, voter)) {
    // The vote answers a campaign from before a crash, in which this replica lost the end of its
    // log and forgot the term.
    state.config.trace?.({ type: 'ignored', message, reason: 'staleVote' });
    return;
  }
  if (!state.votes.has(message.from)) state.votes.set(message.from, !message.rejected);
  const result: VoteResult = voteResult(state.confState, state.votes);
  if (result === 'lost') {
    // Responses to pre-votes may carry a term that no replica has reached yet, so ours does not
    // change.
    becomeFollower(state, state.currentTerm, undefined);
  } else if (result === 'won' && state.role === Role.preCandidate) {
    campaign(state, 'election');
  } else if (result === 'won' && state.votes.has(state.id)) {
    // The replica's own vote and its term are durable by now. Otherwise it could crash and lead the
    // same term again with another log.
    becomeLeader(state);
    sendAppends(state);
  }
}

/**
 * Learns the commit index from the other side of a vote. Without this, a group could stay
 * leaderless for ever after a membership change, because the replica with the longest log does not
 * campaign:
 *
 * - It knows of its removal. The others do not, so they need its vote.
 * - It does not know of its promotion. The others do, so they need its vote.
 *
 * @param senderTerm a pre-vote raises no term, except here: a replica that knows of a commit must
 *   not follow a leader from before that commit, whose log may lack the entry
 */
function learnCommitted(state: RaftState, known: LogPosition, senderTerm: Term): void {
  const { log } = state;
  if (state.role === Role.leader || known.index <= log.commitIndex) return;
  if (!matches(log, known)) return;
  if (senderTerm > state.currentTerm) becomeFollower(state, senderTerm, undefined);
  commitTo(log, known.index);
  const isCampaigning = state.role !== Role.follower;
  // The newly committed entries may change the voters: campaign again when they are applied.
  if (isCampaigning && mayHoldUnappliedConfChange(log, isConfChange)) {
    becomeFollower(state, state.currentTerm, undefined);
  }
}

/** Whether this replica has heard from a leader within the timeout (dissertation 4.2.3). */
export function hearsFromLeader(state: RaftState): boolean {
  const { checkQuorum: isChecked, electionTicks } = state.config;
  return isChecked && state.leader !== undefined && state.electionElapsed < electionTicks;
}

/**
 * The connection to the leader was lost, most likely because its process died. A whole election
 * timeout would only prolong the outage. So this replica forgets the leader, which lets it grant
 * pre-votes, and with the highest priority campaigns after a short random delay. If the leader is
 * alive, its next message ends this; until then the replicas that hear from it grant no pre-vote.
 */
export function suspectLeader(state: RaftState): void {
  const { config } = state;
  if (state.role !== Role.follower) return;
  // Without pre-votes a lost connection would depose a healthy leader.
  if (!config.preVote) return;
  setLeader(state, undefined);
  if (config.priority !== priorityMax) return;
  const delayTicks = 1 + config.random.below(hurriedTicksMax(state));
  state.electionElapsed = Math.max(state.electionElapsed, campaignTicks(state) - delayTicks);
}

/** The longest wait for the campaign after `suspectLeader`. */
export function hurriedTicksMax({ config }: RaftState): number {
  return Math.ceil(config.electionTicks / 4);
}

export function becomeFollower(state: RaftState, term: Term, leader: ReplicaId | undefined): void {
  reset(state, term);
  setLeader(state, leader);
  setRole(state, Role.follower);
}

function becomePreCandidate(state: RaftState): void {
  assert(state.role !== Role.leader, 'a leader does not campaign');
  // Neither the term nor the vote changes (dissertation 9.6).
  state.votes.clear();
  setLeader(state, undefined);
  setRole(state, Role.preCandidate);
}

function becomeCandidate(state: RaftState): void {
  assert(state.role !== Role.leader, 'a leader does not campaign');
  reset(state, state.currentTerm + 1);
  state.votedFor = state.id;
  state.config.trace?.({ type: 'voteCast', candidate: state.id, term: state.currentTerm });
  setRole(state, Role.candidate);
}

/**
 * Becomes leader, without an election, of the term of a seeded log: one that starts from a snapshot
 * which all initial members share (docs/internals/raft.md#differences-from-the-paper).
 */
export function leadSeededTerm(state: RaftState): void {
  if (!isPromotable(state)) return;
  assert(state.currentTerm === lastTerm(state.log), 'only the term of the seed is inherited');
  assert(state.leader === undefined, 'a seeded term has one heir');
  assert(state.votedFor === undefined, 'nobody campaigns for a seeded term');
  state.votedFor = state.id;
  setRole(state, Role.candidate);
  becomeLeader(state);
  sendAppends(state);
}

function becomeLeader(state: RaftState): void {
  assert(state.role === Role.candidate, 'only a candidate becomes leader');
  reset(state, state.currentTerm);
  setLeader(state, state.id);
  setRole(state, Role.leader);
  const progress = ownProgress(state);
  becomeReplicate(progress);
  progress.isRecentlyActive = true;
  // Any entry that is not applied yet may be a configuration change.
  state.pendingConfChangeIndex = state.log.lastIndex;
  // Entries of earlier terms are committed only along with one of this term (§5.4.2, §8).
  assert(tryAppend(state, [proposedEntry(EntryKind.normal)]), 'an empty entry always fits');
}

/** Resets what belongs to a role or a term. A vote is kept as long as the term is the same. */
function reset(state: RaftState, term: Term): void {
  assert(term >= state.currentTerm, 'Invariant: terms never decrease');
  if (term !== state.currentTerm) {
    state.currentTerm = term;
    state.votedFor = undefined;
  }
  setLeader(state, undefined);
  state.electionElapsed = 0;
  state.heartbeatElapsed = 0;
  drawElectionTicks(state);
  abortTransfer(state);
  state.votes.clear();
  for (const [id, progress] of state.progress) {
    resetProgress(progress, state.log.lastIndex + 1);
    if (id === state.id) progress.matchIndex = state.log.lastIndex;
  }
  state.pendingConfChangeIndex = 0;
  state.uncommittedBytes = 0;
  resetReads(state.reads);
}

function drawElectionTicks(state: RaftState): void {
  const { electionTicks, priority, random } = state.config;
  const extraTimeouts = priorityMax - priority;
  state.randomizedElectionTicks = electionTicks * (1 + extraTimeouts) + random.below(electionTicks);
}

function setRole(state: RaftState, role: Role): void {
  if (state.role === role) return;
  state.role = role;
  state.config.trace?.({ type: 'roleChanged', role, term: state.currentTerm });
}

export function setLeader(state: RaftState, leader: ReplicaId | undefined): void {
  if (state.leader === leader) return;
  state.leader = leader;
  state.config.trace?.({ type: 'leaderChanged', leader, term: state.currentTerm });
}

/** The other active voters, as targets of a leadership transfer: most complete logs first. */
export function successors(state: RaftState): ReplicaId[] {
  const { confState, progress, id: ownId } = state;
  const progressOf = (id: ReplicaId): Progress => must(progress.get(id), 'voters are members');
  return confState.voters
    .filter((id) => id !== ownId && progressOf(id).isRecentlyActive)
    .sort((a, b) => progressOf(b).matchIndex - progressOf(a).matchIndex);
}
