// One replica of a Raft group, as its node drives it: ticks, messages and proposals go in, a
// `Ready` comes out. Every function here that changes the state first records its input. The core
// performs no I/O, reads no clock and awaits nothing.

import { assert } from '../base/assert.ts';
import { type ConfChange, encodeConfChange } from './conf-change.ts';
import {
  handleStorageAppended,
  handleStorageApplied,
  startOrForwardTransfer,
  stepRequest,
  stepResponse,
} from './dispatch.ts';
import {
  becomeFollower,
  campaignTicks,
  hurriedTicksMax,
  isCampaignDue,
  leadSeededTerm,
  requestVotesAgain,
  setLeader,
  startCampaign,
  successors,
  suspectLeader,
  tickElection,
  tickLeader,
} from './election.ts';
import { tryRestore } from './follower.ts';
import { shrinkInflights } from './inflights.ts';
import { abortTransfer, timeoutNow } from './leader-transfer.ts';
import { compactTo, trimTail } from './log.ts';
import { changedConfState, isVoter } from './membership.ts';
import { confirmRounds, forwardReadIndex, handleReadIndex } from './read-index.ts';
import type { Ready } from './ready.ts';
import { hexOf, hollowInstallSnapshot, hollowSnapshot } from './recording/hollow.ts';
import {
  Code,
  forgetInputs,
  newRecording,
  type Raft,
  recordAcknowledgement,
  recordAppend,
  recordHeartbeat,
  recordHeartbeatResponse,
  recordInput,
  recordMessage,
  recordPlain,
  recordPropose,
  recordStorageAppended,
  recordStorageApplied,
  recordTick,
} from './recording/input-recorder.ts';
import { recordedConfig, unrecordedConfig } from './recording/recorded-config.ts';
import {
  confChangeRefusal,
  handleSnapshotProgress,
  handleSnapshotReport,
  handleStorageReady,
  handleUnreachable,
  hasRoomFor,
  type ProposeOutcome,
  proposeEntries,
  tryAdvanceCommitIndex,
} from './replication.ts';
import { send, sendAppends, sendMissingEntries, trySendSnapshot } from './send.ts';
import { adoptMembers, newRaftState, priorityMax, type RaftConfig } from './state.ts';
import { newReady } from './take-ready.ts';
import type { StepOutcome } from './types.ts';
import {
  type ConfState,
  EntryKind,
  emptyConfState,
  type InstallSnapshot,
  type LogIndex,
  type Message,
  type ProposedEntry,
  proposedEntry,
  type ReplicaId,
  Role,
  type Snapshot,
  type TimeoutNow,
} from './types.ts';

/** Opens a replica with what its store holds. It starts as a follower that knows no leader. */
export function openRaft(config: RaftConfig): Raft {
  const recording =
    config.recordingBytesMax === undefined ? undefined : newRecording(config.recordingBytesMax);
  const state = newRaftState(recording === undefined ? config : recordedConfig(recording, config));
  becomeFollower(state, state.currentTerm, undefined);
  state.prevSoftState = { leader: state.leader, role: state.role };
  if (recording !== undefined) forgetInputs(recording);
  return Object.assign(state, { recording });
}

/** Opens another replica with the options and the stored state that `raft` was opened with. */
export function reopenRaft(raft: Raft, id: ReplicaId): Raft {
  return openRaft({ ...unrecordedConfig(raft.config), id });
}

/** Advances the core's time by one tick. */
export function tick(raft: Raft): void {
  recordTick(raft);
  if (raft.role === Role.leader) tickLeader(raft);
  else tickElection(raft);
}

/** Campaigns now, as if the election timeout had elapsed. */
export function campaign(raft: Raft): void {
  recordInput(raft, { kind: 'campaign' });
  startCampaign(raft, raft.config.preVote ? 'preVote' : 'election');
}

/** A candidate that still waits for the answers of a quorum asks for the votes again. */
export function repeatVoteRequests(raft: Raft): void {
  recordInput(raft, { kind: 'repeatVoteRequests' });
  requestVotesAgain(raft);
}

/** Appends entries to the leader's log. */
export function propose(raft: Raft, entries: readonly ProposedEntry[]): ProposeOutcome {
  recordPropose(raft, entries);
  return proposeEntries(raft, entries);
}

/**
 * Appends a configuration change to the leader's log. One that is not allowed now becomes an empty
 * entry. When the entry is applied, the node calls `applyConfChange`.
 */
export function proposeConfChange(raft: Raft, change: ConfChange): ProposeOutcome {
  const bytes = encodeConfChange(change);
  recordInput(raft, { kind: 'proposeConfChange', confChange: hexOf(bytes) });
  return proposeEntries(raft, [proposedEntry(EntryKind.confChange, bytes)]);
}

/** Handles a message of a peer, or an answer of the local storage. */
export function step(raft: Raft, message: Message): StepOutcome {
  raft.config.trace?.({ type: 'received', message });
  switch (message.type) {
    case 'storageAppended':
      recordStorageAppended(raft, message);
      handleStorageAppended(raft, message);
      return 'ok';
    case 'storageApplied':
      recordStorageApplied(raft, message);
      handleStorageApplied(raft, message);
      return 'ok';
    case 'appendEntriesResponse':
      recordAcknowledgement(raft, message);
      return stepResponse(raft, message);
    case 'heartbeatResponse':
      recordHeartbeatResponse(raft, message);
      return stepResponse(raft, message);
    case 'requestVoteResponse':
    case 'readIndexResponse':
      recordMessage(raft, message);
      return stepResponse(raft, message);
    case 'appendEntries':
      recordAppend(raft, message);
      return stepRequest(raft, message);
    case 'heartbeat':
      recordHeartbeat(raft, message);
      return stepRequest(raft, message);
    default:
      recordMessage(raft, message);
      return stepRequest(raft, message);
  }
}

/**
 * Makes an applied configuration change take effect. It has no effect when a later snapshot was
 * restored before the node applied the entry: the snapshot's configuration includes the change.
 *
 * @param index of the entry that holds the change
 * @returns the configuration from now on
 * @throws ConfChangeError the change is not allowed now: it was proposed without the check of
 *   `proposeConfChange`
 */
export function applyConfChange(raft: Raft, change: ConfChange, index: LogIndex): ConfState {
  recordInput(raft, {
    kind: 'applyConfChange',
    confChange: hexOf(encodeConfChange(change)),
    index,
  });
  if (index <= raft.confIndex) return raft.confState;
  const confState = changedConfState(raft.confState, change);
  adoptMembers(raft, confState);
  raft.confIndex = index;
  raft.config.trace?.({ type: 'confChanged', confState });
  if (raft.role !== Role.leader) return confState;
  const ownProgress = raft.progress.get(raft.id);
  if (ownProgress === undefined || ownProgress.isLearner) {
    if (raft.config.stepDownOnRemoval) becomeFollower(raft, raft.currentTerm, undefined);
    return confState;
  }
  // The new voters may already have a quorum for more entries, and new members should not wait for
  // a heartbeat.
  if (tryAdvanceCommitIndex(raft)) sendAppends(raft);
  else sendMissingEntries(raft);
  confirmRounds(raft);
  if (raft.transferee !== undefined && !isVoter(confState, raft.transferee)) abortTransfer(raft);
  return confState;
}

/**
 * Transfers leadership to `transferee`; a follower forwards the request to the leader. Ignored when
 * no leader is known. Success shows in the role. A transfer that fails is aborted after an election
 * timeout.
 */
export function transferLeadership(raft: Raft, transferee: ReplicaId): void {
  recordInput(raft, { kind: 'transferLeadership', transferee });
  startOrForwardTransfer(raft, transferee);
}

/**
 * A follower forgets its leader without waiting for the election timeout, so that it can vote for
 * another replica. The leader keeps its role, and its next message makes this replica follow it
 * again.
 */
export function forgetLeader(raft: Raft): void {
  recordInput(raft, { kind: 'forgetLeader' });
  if (raft.role === Role.follower) setLeader(raft, undefined);
}

/**
 * A leader whose node cannot work (its disk hangs, for example) gives up leadership, so that
 * another replica can lead. Likewise, a pre-candidate ends its campaign.
 */
export function stepDown(raft: Raft): void {
  recordInput(raft, { kind: 'stepDown' });
  if (raft.role === Role.leader || raft.role === Role.preCandidate)
    becomeFollower(raft, raft.currentTerm, undefined);
}

/**
 * Tells `transferee` to campaign, without waiting until it has the whole log. Only for a leader
 * that has just stepped down or is about to stop. It ends the lease, as any transfer does.
 *
 * @returns the message, because a replica that stops takes no further `Ready`
 */
export function handOverAtOnce(raft: Raft, transferee: ReplicaId): TimeoutNow {
  recordInput(raft, { kind: 'handOverAtOnce', transferee });
  raft.reads.isLeaseForfeited = true;
  const message = timeoutNow(raft, transferee);
  raft.config.trace?.({ type: 'sent', message });
  return message;
}

/**
 * Called when a granted vote has become durable and is sent. Restarts the election timeout, so that
 * the candidate has time to win.
 */
export function restartElectionTimer(raft: Raft): void {
  recordInput(raft, { kind: 'restartElectionTimer' });
  if (raft.role !== Role.leader) raft.electionElapsed = 0;
}

/** A replica of the highest priority that knows no leader campaigns at its next tick. */
export function skipElectionTimeout(raft: Raft): void {
  recordInput(raft, { kind: 'skipElectionTimeout' });
  if (raft.leader === undefined && raft.config.priority === priorityMax)
    raft.electionElapsed = campaignTicks(raft);
}

/**
 * Multiplies the election timeout by `scale` from now on. 1 restores the configured timeout. A
 * follower that has given its leader up, and is about to campaign, keeps the time of that campaign.
 * Otherwise a lower scale keeps the share of the timeout that is left, except for a candidate: the
 * node that was awaited is back, and its messages need time to arrive.
 */
export function scaleElectionTimeout(raft: Raft, scale: number): void {
  recordInput(raft, { kind: 'scaleElectionTimeout', scale });
  assert(Number.isSafeInteger(scale) && scale >= 1, 'the scale is a positive integer');
  const remainingTicks = campaignTicks(raft) - raft.electionElapsed;
  const ratio = scale / raft.electionScale;
  raft.electionScale = scale;
  const isLeaderless = raft.role === Role.follower && raft.leader === undefined;
  if (isLeaderless && remainingTicks <= hurriedTicksMax(raft))
    raft.electionElapsed = campaignTicks(raft) - remainingTicks;
  else if (ratio < 1 && raft.role !== Role.candidate)
    raft.electionElapsed = Math.floor(raft.electionElapsed * ratio);
}

/**
 * Requests a read index. The result appears in `Ready.readStates` with the same `context`. It may
 * never appear: the node then asks again.
 *
 * @returns `dropped` when no leader is known or too many reads are waiting
 */
export function readIndex(raft: Raft, context: number): 'pending' | 'dropped' {
  recordInput(raft, { kind: 'readIndex', context });
  const isTaken =
    raft.role === Role.leader
      ? handleReadIndex(raft, { from: raft.id, context })
      : forwardReadIndex(raft, context);
  return isTaken ? 'pending' : 'dropped';
}

/**
 * The connection to `peer` was lost. Messages in flight may be lost, and if `peer` leads, its
 * process may be dead.
 */
export function reportUnreachable(raft: Raft, peer: ReplicaId): void {
  recordInput(raft, { kind: 'reportUnreachable', peer });
  if (raft.leader === peer) suspectLeader(raft);
  else handleUnreachable(raft, peer);
}

/** For a core that got no ticks: treats `peer` as silent for a whole election timeout. */
export function reportSilent(raft: Raft, peer: ReplicaId): void {
  recordInput(raft, { kind: 'reportSilent', peer });
  const progress = raft.progress.get(peer);
  if (raft.role === Role.leader && progress !== undefined) progress.isRecentlyActive = false;
  else if (raft.leader === peer)
    raft.electionElapsed = Math.max(raft.electionElapsed, raft.config.electionTicks);
}

/** Part of the snapshot for `peer` was sent: its timeout of `snapshotTicks` starts again. */
export function noteSnapshotProgress(raft: Raft, peer: ReplicaId): void {
  recordInput(raft, { kind: 'noteSnapshotProgress', peer });
  handleSnapshotProgress(raft, peer);
}

/** Sending a snapshot to `peer` ended. */
export function reportSnapshot(raft: Raft, peer: ReplicaId, succeeded: boolean): void {
  recordInput(raft, { kind: 'reportSnapshot', peer, succeeded });
  handleSnapshotReport(raft, peer, succeeded);
}

/**
 * Tells the leader that the snapshot announced by `message` did not arrive in full, so that it need
 * not wait for its timeout. Does nothing when the announcement is not of the current term.
 */
export function refuseSnapshot(raft: Raft, message: InstallSnapshot): void {
  recordInput(raft, { kind: 'refuseSnapshot', message: hollowInstallSnapshot(message) });
  if (message.term !== raft.currentTerm) return;
  send(raft, {
    type: 'appendEntriesResponse',
    from: raft.id,
    to: message.from,
    term: raft.currentTerm,
    index: message.snapshot.index,
    rejected: true,
    hintIndex: raft.log.commitIndex,
    hintTerm: 0,
  });
}

/** Sends `peer` a snapshot instead of log entries that its node cannot apply. */
export function offerSnapshot(raft: Raft, peer: ReplicaId): void {
  recordInput(raft, { kind: 'offerSnapshot', peer });
  const progress = raft.progress.get(peer);
  if (raft.role !== Role.leader || progress === undefined || peer === raft.id) return;
  const index = raft.log.storage.snapshot()?.index ?? 0;
  // The request is late: the peer has reached the snapshot's index since, or is already receiving
  // one.
  if (progress.state === 'snapshot' || progress.matchIndex >= index) return;
  trySendSnapshot(raft, peer, progress);
}

/**
 * Starts an empty log from the state that all initial members of its group share. A vote of a later
 * term is kept.
 */
export function seedLog(raft: Raft, snapshot: Snapshot): void {
  recordInput(raft, { kind: 'seedLog', snapshot: hollowSnapshot(snapshot) });
  if (raft.log.lastIndex > 0) return;
  if (raft.currentTerm < snapshot.term) becomeFollower(raft, snapshot.term, undefined);
  tryRestore(raft, snapshot);
}

/**
 * Makes a voter the leader of the term of its stored seed (the snapshot given to `seedLog`). Every
 * campaign is for a later term, so this is safe if the node makes sure that at most one replica
 * ever does it, and only once.
 */
export function inheritLeadership(raft: Raft): void {
  recordInput(raft, { kind: 'inheritLeadership' });
  leadSeededTerm(raft);
}

/**
 * The node knows that this replica was removed. The replica forgets its members and so never
 * campaigns again, but it still grants votes by its log.
 */
export function leaveGroup(raft: Raft): void {
  recordInput(raft, { kind: 'leaveGroup' });
  becomeFollower(raft, raft.currentTerm, undefined);
  adoptMembers(raft, emptyConfState);
}

/** Entries that `LogStorage.entries` did not have in memory are available now. */
export function storageReady(raft: Raft): void {
  recordInput(raft, { kind: 'storageReady' });
  handleStorageReady(raft);
}

/** Takes all pending work. Each part of it is returned only once. */
export function takeReady(raft: Raft): Ready {
  recordPlain(raft, Code.takeReady);
  return newReady(raft);
}

/** Synchronous mode: all work of the last `Ready` is done. */
export function advance(raft: Raft): void {
  recordPlain(raft, Code.advance);
  assert(!raft.config.asyncStorageWrites, 'in asynchronous mode the storage answers by messages');
  const steps = raft.stepsOnAdvance;
  raft.stepsOnAdvance = [];
  for (const message of steps) {
    if (message.type === 'storageAppended') handleStorageAppended(raft, message);
    else if (message.type === 'storageApplied') handleStorageApplied(raft, message);
    else stepResponse(raft, message);
  }
}

/** Entries up to `index`, inclusive, were removed from the store. They must be applied. */
export function compactLog(raft: Raft, index: LogIndex): void {
  recordInput(raft, { kind: 'compactLog', index });
  compactTo(raft.log, index);
}

/** Drops stable entries up to `throughIndex` from memory. */
export function trimLog(raft: Raft, throughIndex: LogIndex): void {
  recordInput(raft, { kind: 'trimLog', index: throughIndex });
  trimTail(raft.log, throughIndex);
}

/** Frees what an idle core can do without: applied entries, spare room, and its recording. */
export function shrink(raft: Raft): void {
  const { log, progress, recording } = raft;
  trimTail(log, log.appliedIndex);
  // A copy has no spare room.
  log.tail = log.tail.slice();
  log.termRuns = log.termRuns.slice();
  for (const { inflights } of progress.values()) shrinkInflights(inflights);
  if (recording !== undefined) forgetInputs(recording);
}

export { checkInvariants } from './invariants.ts';
export type { Raft } from './recording/input-recorder.ts';
export { raftStatus } from './status.ts';
export { hasReady } from './take-ready.ts';
export { confChangeRefusal, hasRoomFor, isCampaignDue, successors };
