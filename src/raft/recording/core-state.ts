// Copies the whole state of a Raft core as plain JSON values without payloads, restores a core from
// a copy, and compares copies. Recordings begin with a copy. The types are derived from those of
// the state, so that a new field of the state does not compile until it is copied and restored
// here. Crash reports store these copies, so the fields that are marked as unused stay.

import { assert } from '../../base/assert.ts';
import { LazyMap } from '../../base/lazy-collections.ts';
import { addInflight, type Inflights, newInflights } from '../inflights.ts';
import type { RaftLog } from '../log.ts';
import type { Progress } from '../progress.ts';
import type { ReadIndexState } from '../read-index-state.ts';
import type { RaftConfig, RaftState } from '../state.ts';
import { type Entry, type PeerMessage, payloadBytesOf, type ReplicaId } from '../types.ts';
import {
  type EntryRun,
  entriesOf,
  filledMessage,
  filledSnapshot,
  type HollowMessage,
  type HollowSnapshot,
  hollowMessage,
  hollowSnapshot,
  runsOf,
} from './hollow.ts';

/** The options of a core that are plain JSON values. */
export type CoreConfig = Omit<RaftConfig, 'initial' | 'storage' | 'random' | 'trace'> & {
  /** Unused, like the next. */
  readonly reads: 'safe' | 'lease';
  readonly clockDriftBound: number;
};

/** The state without the entries in memory. */
export interface CoreCopy
  extends Readonly<
    Omit<
      RaftState,
      | 'config'
      | 'id'
      | 'log'
      | 'electionScale'
      | 'progress'
      | 'votes'
      | 'reads'
      | 'messages'
      | 'messagesAfterAppend'
      | 'stepsOnAdvance'
    >
  > {
  readonly log: LogCopy;
  /** Undefined for 1, as in the crash reports from before this field. */
  readonly electionScale?: number | undefined;
  /** Unused. */
  readonly voteEmbargoTicks: number;
  readonly progress: readonly (readonly [ReplicaId, ProgressCopy])[];
  readonly votes: readonly (readonly [ReplicaId, boolean])[];
  readonly reads: ReadsCopy;
  readonly messages: readonly HollowMessage[];
  readonly messagesAfterAppend: readonly HollowMessage[];
  readonly stepsOnAdvance: readonly HollowMessage[];
}

/** The whole state. */
export interface CoreState extends CoreCopy {
  /** The entries in memory, `log.tailFirstIndex … log.lastIndex`. */
  readonly tail: readonly EntryRun[];
}

type LogCopy = Readonly<
  Omit<RaftLog, 'storage' | 'applyingBytesMax' | 'tail' | 'tailBytes' | 'pendingSnapshot'>
> & { readonly pendingSnapshot: HollowSnapshot | undefined };

type ProgressCopy = Readonly<Omit<Progress, 'inflights'>> & {
  /** Alternately the last index and the payload bytes of each message in flight, oldest first. */
  readonly inflights: readonly number[];
};

type ReadsCopy = Readonly<Omit<ReadIndexState, 'ackedRounds' | 'confirmedTick'>> & {
  /** The stored name of `confirmedTick`. */
  readonly leaseFromTick: number | undefined;
  /** Unused. */
  readonly leaseFloorRound: number;
  readonly ackedRounds: readonly (readonly [ReplicaId, number])[];
};

export function coreConfigOf(config: RaftConfig): CoreConfig {
  const { initial: _initial, storage: _storage, random: _random, trace: _trace, ...plain } = config;
  return { ...plain, reads: 'safe', clockDriftBound: 0 };
}

export function coreStateOf(state: RaftState): CoreState {
  return { ...copyCore(state), tail: runsOf(state.log.tail) };
}

/** The names of the fields in which two states differ. */
export function differencesOf(a: CoreState, b: CoreState): string[] {
  const names = (Object.keys(a) as (keyof CoreState)[]).filter((name) => name !== 'log');
  const logNames = Object.keys(a.log) as (keyof LogCopy)[];
  const differs = (x: unknown, y: unknown): boolean => JSON.stringify(x) !== JSON.stringify(y);
  return [
    ...names.filter((name) => differs(a[name], b[name])),
    ...logNames.filter((name) => differs(a.log[name], b.log[name])).map((name) => `log.${name}`),
  ];
}

/** Shares lists that are never changed in place. */
export function copyCore(state: RaftState): CoreCopy {
  return {
    currentTerm: state.currentTerm,
    votedFor: state.votedFor,
    role: state.role,
    leader: state.leader,
    confState: state.confState,
    confIndex: state.confIndex,
    electionElapsed: state.electionElapsed,
    heartbeatElapsed: state.heartbeatElapsed,
    randomizedElectionTicks: state.randomizedElectionTicks,
    electionScale: state.electionScale === 1 ? undefined : state.electionScale,
    voteEmbargoTicks: 0,
    transferee: state.transferee,
    transferElapsed: state.transferElapsed,
    pendingConfChangeIndex: state.pendingConfChangeIndex,
    uncommittedBytes: state.uncommittedBytes,
    log: copyLog(state.log),
    progress: copyMembers(state),
    votes: state.votes.size === 0 ? nothing : [...state.votes],
    reads: copyReads(state.reads),
    messages: copyList(state.messages, hollowMessage),
    messagesAfterAppend: copyList(state.messagesAfterAppend, hollowMessage),
    readStates: [...state.readStates],
    stepsOnAdvance: copyList(state.stepsOnAdvance, hollowMessage),
    prevSoftState: state.prevSoftState,
    prevHardState: state.prevHardState,
  };
}

const nothing: readonly never[] = [];

/** Most lists are empty: they share one copy. */
function copyList<From, To>(list: readonly From[], copy: (value: From) => To): readonly To[] {
  return list.length === 0 ? nothing : list.map(copy);
}

function copyLog(log: RaftLog): LogCopy {
  const { pendingSnapshot } = log;
  return {
    compactedIndex: log.compactedIndex,
    compactedTerm: log.compactedTerm,
    termRuns: [...log.termRuns],
    lastIndex: log.lastIndex,
    confChangeIndex: log.confChangeIndex,
    tailFirstIndex: log.tailFirstIndex,
    stableIndex: log.stableIndex,
    handedIndex: log.handedIndex,
    pendingSnapshot: pendingSnapshot === undefined ? undefined : hollowSnapshot(pendingSnapshot),
    isPendingSnapshotHanded: log.isPendingSnapshotHanded,
    commitIndex: log.commitIndex,
    applyingIndex: log.applyingIndex,
    appliedIndex: log.appliedIndex,
    applyingBytes: log.applyingBytes,
    isApplyingPaused: log.isApplyingPaused,
    isStoreAwaited: log.isStoreAwaited,
  };
}

function copyMembers({ progress }: RaftState): CoreCopy['progress'] {
  return [...progress.keys()].map((id) => [id, copyProgress(progress.get(id) as Progress)]);
}

function copyProgress(progress: Progress): ProgressCopy {
  return {
    state: progress.state,
    matchIndex: progress.matchIndex,
    nextIndex: progress.nextIndex,
    snapshotIndex: progress.snapshotIndex,
    snapshotTicks: progress.snapshotTicks,
    sentCommitIndex: progress.sentCommitIndex,
    isRecentlyActive: progress.isRecentlyActive,
    isPaused: progress.isPaused,
    isLearner: progress.isLearner,
    inflights: copyInflights(progress.inflights),
  };
}

function copyInflights({ indexes, sizes, head, count }: Inflights): readonly number[] {
  if (count === 0) return nothing;
  const copy: number[] = [];
  for (let i = 0; i < count; i++) {
    const at = (head + i) % indexes.length;
    copy.push(indexes[at] as number, sizes[at] as number);
  }
  return copy;
}

function copyReads(reads: ReadIndexState): ReadsCopy {
  return {
    rounds: [...reads.rounds],
    lastRound: reads.lastRound,
    ackedRounds: reads.ackedRounds.size === 0 ? nothing : [...reads.ackedRounds],
    waitingCount: reads.waitingCount,
    postponed: [...reads.postponed],
    leaderTicks: reads.leaderTicks,
    leaseFromTick: reads.confirmedTick,
    leaseFloorRound: 0,
    isLeaseForfeited: reads.isLeaseForfeited,
  };
}

/** Restores the copied state. `config.initial` is not used. */
export function restoreCore(config: RaftConfig, copy: CoreState): RaftState {
  const toPeerMessage = (message: HollowMessage): PeerMessage => {
    const filled = filledMessage(message);
    assert('to' in filled, 'pending messages are for replicas');
    return filled;
  };
  return {
    config,
    id: config.id,
    currentTerm: copy.currentTerm,
    votedFor: copy.votedFor,
    log: restoreLog(config, copy.log, entriesOf(copy.tail)),
    role: copy.role,
    leader: copy.leader,
    confState: copy.confState,
    confIndex: copy.confIndex,
    progress: new Map(copy.progress.map(([id, each]) => [id, restoreProgress(config, each)])),
    votes: new LazyMap(copy.votes),
    electionElapsed: copy.electionElapsed,
    heartbeatElapsed: copy.heartbeatElapsed,
    randomizedElectionTicks: copy.randomizedElectionTicks,
    electionScale: copy.electionScale ?? 1,
    transferee: copy.transferee,
    transferElapsed: copy.transferElapsed,
    pendingConfChangeIndex: copy.pendingConfChangeIndex,
    uncommittedBytes: copy.uncommittedBytes,
    reads: restoreReads(copy.reads),
    messages: copy.messages.map(toPeerMessage),
    messagesAfterAppend: copy.messagesAfterAppend.map(toPeerMessage),
    readStates: [...copy.readStates],
    stepsOnAdvance: copy.stepsOnAdvance.map(filledMessage),
    prevSoftState: copy.prevSoftState,
    prevHardState: copy.prevHardState,
  };
}

function restoreLog(config: RaftConfig, copy: LogCopy, tail: Entry[]): RaftLog {
  const { termRuns, pendingSnapshot, ...rest } = copy;
  return {
    ...rest,
    storage: config.storage,
    applyingBytesMax: config.applyingBytesMax,
    termRuns: [...termRuns],
    tail,
    tailBytes: payloadBytesOf(tail),
    pendingSnapshot: pendingSnapshot === undefined ? undefined : filledSnapshot(pendingSnapshot),
  };
}

function restoreProgress(config: RaftConfig, copy: ProgressCopy): Progress {
  const { inflights: inflightPairs, ...rest } = copy;
  const inflights = newInflights({
    messagesMax: config.inflightMessagesMax,
    bytesMax: config.inflightBytesMax,
  });
  for (let i = 0; i < inflightPairs.length; i += 2) {
    addInflight(inflights, inflightPairs[i] as number, inflightPairs[i + 1] as number);
  }
  return { ...rest, inflights };
}

function restoreReads(copy: ReadsCopy): ReadIndexState {
  const { rounds, ackedRounds, postponed, leaseFromTick, leaseFloorRound: _unused, ...rest } = copy;
  return {
    ...rest,
    confirmedTick: leaseFromTick,
    rounds: [...rounds],
    ackedRounds: new LazyMap(ackedRounds),
    postponed: [...postponed],
  };
}
