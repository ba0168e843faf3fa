// The state of one replica: Figure 2 of the paper, what a leader and a candidate add to it, and the
// pending output. It is one struct; the other files of this folder are functions over it, and only
// they change it.

import { assert } from '../base/assert.ts';
import { LazyMap } from '../base/lazy-collections.ts';
import type { Random } from '../base/random.ts';
import { type LogStorage, openLog, type RaftLog } from './log.ts';
import { checkConfState, membersOf } from './membership.ts';
import { newProgress, type Progress } from './progress.ts';
import { newReadIndexState, type ReadIndexState } from './read-index-state.ts';
import type { ReadState, SoftState } from './ready.ts';
import type { TraceEvent } from './trace.ts';
import {
  type ConfState,
  type HardState,
  type LogIndex,
  type Message,
  type PeerMessage,
  type ReplicaId,
  Role,
  type Term,
  type TermRun,
} from './types.ts';

/** What the store held when the replica was opened. */
export interface InitialState {
  readonly hardState: HardState;
  /**
   * The configuration at `appliedIndex`. No entry names a group's initial members. So every log
   * must begin after a snapshot that names them, or replicas that join later would never learn of
   * them.
   */
  readonly confState: ConfState;
  /** The log begins after this position. */
  readonly compacted: { readonly index: LogIndex; readonly term: Term };
  readonly lastIndex: LogIndex;
  /** Terms of `compacted.index + 1 … lastIndex`. */
  readonly termRuns: readonly TermRun[];
  /** Applied to the state machine up to here, inclusive. At least `compacted.index`. */
  readonly appliedIndex: LogIndex;
}

export interface RaftConfig {
  readonly id: ReplicaId;
  readonly initial: InitialState;
  readonly storage: LogStorage;
  /** Randomizes election timeouts. Its seed must differ between replicas. */
  readonly random: Random;
  /** Ticks without a leader before an election: drawn from [electionTicks, 2 × electionTicks). */
  readonly electionTicks: number;
  /** Ticks between heartbeats; less than `electionTicks`. */
  readonly heartbeatTicks: number;
  /** Ticks without progress after which sending a snapshot counts as failed. */
  readonly snapshotTicks: number;
  /** Storage work is handed over as requests that carry their responses; see `ready.ts`. */
  readonly asyncStorageWrites: boolean;
  /** Entry bytes (`entryBytes`) in one append message; at least one entry is sent. */
  readonly appendBytesMax: number;
  /** Entry bytes being applied at one time; at least one entry is. */
  readonly applyingBytesMax: number;
  /** Payload bytes in a leader's log that are not applied yet. */
  readonly uncommittedBytesMax: number;
  readonly inflightMessagesMax: number;
  readonly inflightBytesMax: number;
  /** Read-index requests waiting at one time. */
  readonly pendingReadsMax: number;
  /** A leader that does not hear from a quorum for `electionTicks` steps down (thesis 6.2). */
  readonly checkQuorum: boolean;
  /** Ask for pre-votes before campaigning (thesis 9.6). */
  readonly preVote: boolean;
  /**
   * Repeat `timeoutNow` at every tick of a transfer. Absent in the scenarios of etcd/raft, and in
   * the crash reports from before this field.
   */
  readonly repeatTimeoutNow?: boolean;
  /** Refuse configuration changes that cannot be applied. Off only in scripted test scenarios. */
  readonly confChangeValidation: boolean;
  /** A leader that is no longer a voter steps down as soon as the change is applied. */
  readonly stepDownOnRemoval: boolean;
  /**
   * Election priority, 0 … `priorityMax`. Each step below the maximum lengthens the election
   * timeout by `electionTicks`.
   */
  readonly priority: number;
  readonly trace: ((event: TraceEvent) => void) | undefined;
  /** Approximate size of the recording of inputs (`recording/`). Absent: no recording. */
  readonly recordingBytesMax?: number;
}

/** The highest election priority. */
export const priorityMax = 3;

export interface RaftState {
  readonly config: RaftConfig;
  readonly id: ReplicaId;

  // Persistent (Figure 2); durable before any answer that depends on it is sent.
  currentTerm: Term;
  /** Invariant: set at most once per term. */
  votedFor: ReplicaId | undefined;
  readonly log: RaftLog;

  // Volatile.
  role: Role;
  leader: ReplicaId | undefined;
  confState: ConfState;
  /** Index of the entry or snapshot of `confState`, which includes all earlier changes. */
  confIndex: LogIndex;
  /** Includes this replica. Invariant: its keys are the members of `confState`, ascending. */
  progress: Map<ReplicaId, Progress>;
  /** Votes of the current campaign. */
  readonly votes: LazyMap<ReplicaId, boolean>;

  /** Ticks since a leader's message, a granted vote or a campaign last restarted the timer. */
  electionElapsed: number;
  heartbeatElapsed: number;
  randomizedElectionTicks: number;
  /**
   * The factor by which the node has lengthened the election timeout: the waits before a campaign
   * and before a quorum check. Votes go by the configured timeout. Invariant: a positive integer.
   */
  electionScale: number;

  // Leader only.
  /** The target of a leadership transfer, during which proposals are refused (thesis 3.10). */
  transferee: ReplicaId | undefined;
  /** Ticks since the transfer began. */
  transferElapsed: number;
  /** No configuration change is proposed before this index is applied. */
  pendingConfChangeIndex: LogIndex;
  /** Payload bytes proposed in this term and not yet applied. */
  uncommittedBytes: number;
  readonly reads: ReadIndexState;

  // Pending output.
  messages: PeerMessage[];
  /** Messages that may be sent only once the present state is durable. */
  messagesAfterAppend: PeerMessage[];
  readStates: ReadState[];
  /** Synchronous mode: stepped by `advance`. */
  stepsOnAdvance: Message[];
  prevSoftState: SoftState;
  prevHardState: HardState;
}

export function newRaftState(config: RaftConfig): RaftState {
  checkConfig(config);
  const { initial } = config;
  checkConfState(initial.confState);
  const log = openLog({
    storage: config.storage,
    applyingBytesMax: config.applyingBytesMax,
    compacted: initial.compacted,
    lastIndex: initial.lastIndex,
    termRuns: initial.termRuns,
    // The stored commit index may be older than `appliedIndex`, and every applied entry was
    // committed.
    commitIndex: Math.max(initial.hardState.commitIndex, initial.appliedIndex),
    appliedIndex: initial.appliedIndex,
  });
  const state: RaftState = {
    config,
    id: config.id,
    currentTerm: initial.hardState.term,
    votedFor: initial.hardState.votedFor,
    log,
    role: Role.follower,
    leader: undefined,
    confState: initial.confState,
    confIndex: initial.appliedIndex,
    progress: new Map(),
    votes: new LazyMap(),
    electionElapsed: 0,
    heartbeatElapsed: 0,
    randomizedElectionTicks: config.electionTicks,
    electionScale: 1,
    transferee: undefined,
    transferElapsed: 0,
    pendingConfChangeIndex: 0,
    uncommittedBytes: 0,
    reads: newReadIndexState(),
    messages: [],
    messagesAfterAppend: [],
    readStates: [],
    stepsOnAdvance: [],
    prevSoftState: { leader: undefined, role: Role.follower },
    prevHardState: initial.hardState,
  };
  adoptMembers(state, initial.confState);
  return state;
}

/** Makes `confState` the configuration, and adds and drops the progress of members to match. */
export function adoptMembers(state: RaftState, confState: ConfState): void {
  const progress = new Map<ReplicaId, Progress>();
  for (const id of membersOf(confState)) {
    const isLearner = confState.learners.includes(id);
    const known = state.progress.get(id);
    if (known !== undefined) known.isLearner = isLearner;
    progress.set(id, known ?? progressOfNewMember(state, isLearner));
  }
  state.confState = confState;
  state.progress = progress;
}

function progressOfNewMember(state: RaftState, isLearner: boolean): Progress {
  const { inflightMessagesMax, inflightBytesMax } = state.config;
  return newProgress({
    nextIndex: Math.max(state.log.lastIndex, 1),
    isLearner,
    // Otherwise a leader that adds replicas could fail the quorum check before they can respond.
    isRecentlyActive: true,
    inflightMessagesMax,
    inflightBytesMax,
  });
}

export function hardStateOf(state: RaftState): HardState {
  return {
    term: state.currentTerm,
    votedFor: state.votedFor,
    commitIndex: state.log.commitIndex,
  };
}

function checkConfig(config: RaftConfig): void {
  assert(Number.isSafeInteger(config.id) && config.id > 0, 'a replica id is a positive integer');
  assert(config.heartbeatTicks > 0, 'heartbeatTicks is positive');
  assert(config.electionTicks > config.heartbeatTicks, 'electionTicks > heartbeatTicks');
  assert(config.snapshotTicks > config.electionTicks, 'snapshotTicks > electionTicks');
  assert(config.inflightMessagesMax > 0, 'inflightMessagesMax is positive');
  assert(config.inflightBytesMax >= config.appendBytesMax, 'a full append fits in the window');
  assert(config.pendingReadsMax > 0, 'pendingReadsMax is positive');
  assert(config.priority >= 0 && config.priority <= priorityMax, 'priority is 0 … priorityMax');
}
