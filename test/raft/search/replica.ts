// One replica of the search: the real core, driven as the node drives it. A replica is an immutable
// value that remembers what each input makes of it, so the core runs once for thousands of states
// of the cluster. The rules that concern a single replica are checked here.

import { assert, unreachable } from '../../../src/base/assert.ts';
import { seededRandom } from '../../../src/base/random.ts';
import { type SingleChange, Transition } from '../../../src/raft/conf-change.ts';
import { entryOverheadBytes, type LogStorage, termAt } from '../../../src/raft/log.ts';
import * as core from '../../../src/raft/raft.ts';
import type { Ready, StorageAppend } from '../../../src/raft/ready.ts';
import { breakTie } from '../../../src/raft/ties.ts';
import { EntryKind, type Message, proposedEntry } from '../../../src/raft/types.ts';
import {
  changeIn,
  type Disk,
  diskAfter,
  diskOf,
  isChange,
  type Log,
  logAfter,
  membersAt,
  snapshotOf,
} from './disk.ts';
import { copy, intern } from './values.ts';

type StorageApply = NonNullable<Ready['storageApply']>;

export type Input =
  | { readonly verb: 'receive'; readonly message: Message }
  | { readonly verb: 'store'; readonly request: StorageAppend }
  | { readonly verb: 'apply'; readonly request: StorageApply }
  | { readonly verb: 'change'; readonly changes: readonly SingleChange[] }
  | { readonly verb: 'transfer' | 'unreachable'; readonly peer: number }
  /** `index` is the highest commit index of the cluster. */
  | { readonly verb: 'read'; readonly index: number }
  | { readonly verb: 'crash' | 'timeout' | 'silence' | 'tick' | 'repeat' | 'resign' }
  | { readonly verb: 'write' | 'compact' };

/** The queues in which events wait, in the order in which the fair schedule serves them. */
const lanes = ['disk', 'apply', 'control', 'bulk', 'late'] as const;
export type Lane = (typeof lanes)[number];

/** An input that is under way. */
export interface Event {
  readonly channel: number;
  readonly lane: Lane;
  readonly from: number;
  readonly to: number;
  readonly input: Input;
}

interface Settings {
  readonly id: number;
  readonly priority: number;
  /** The highest commit index that its appends tell. */
  readonly commitMax: number;
}

interface State {
  readonly settings: Settings;
  raft: core.Raft;
  disk: Disk;
  /** The core's log, including what is not on disk yet. */
  log: Log;
  appliedIndex: number;
}

export type Replica = Readonly<State> & { readonly reactions: Map<Input, Reaction> };

interface Reaction {
  readonly after: Replica;
  readonly events: readonly Event[];
}

/** The replica that is reacting, and the events that it has caused. All cores share `storage`. */
let state: State;
let events: Event[];

const storage: LogStorage = Object.freeze({
  entries: (from: number, end: number, bytesMax: number) =>
    state.disk.log.slice(from - 1, bytesMax < 2 * entryOverheadBytes ? from : end - 1),
  snapshot: () => state.disk.base,
});

const config = {
  storage,
  random: { ...seededRandom(1), below: () => 0 },
  electionTicks: 3,
  heartbeatTicks: 1,
  snapshotTicks: 4,
  // Every entry travels alone.
  appendBytesMax: entryOverheadBytes,
  applyingBytesMax: 1_000_000,
  uncommittedBytesMax: 1_000_000,
  inflightMessagesMax: 3,
  inflightBytesMax: 1_000_000,
  pendingReadsMax: 8,
  asyncStorageWrites: true,
  checkQuorum: true,
  preVote: true,
  repeatTimeoutNow: true,
  confChangeValidation: true,
  stepDownOnRemoval: true,
  trace: undefined,
};

export function newReplica(settings: Settings, disk: Disk): Replica {
  return interned(started(intern(settings), disk));
}

/** @param input must be interned */
export function react(before: Replica, input: Input): Reaction {
  const known = before.reactions.get(input);
  if (known !== undefined) return known;
  const { settings, disk, log, appliedIndex } = before;
  state = { settings, raft: copy(before.raft), disk, log, appliedIndex };
  events = [];
  perform(state.raft, input);
  while (core.hasReady(state.raft)) handOut(core.takeReady(state.raft));
  checkReplica(before);
  const reaction = { after: interned(state), events };
  before.reactions.set(input, reaction);
  return reaction;
}

/** The events of one channel keep their order. Its number is at least 100. */
export function channelOf(lane: Lane, from: number, to: number): number {
  return 100 * (lanes.indexOf(lane) + 1) + 10 * from + to;
}

export function eventOf(lane: Lane, { from, to, input }: Omit<Event, 'channel' | 'lane'>): Event {
  return intern({ channel: channelOf(lane, from, to), lane, from, to, input: intern(input) });
}

function interned(value: State): Replica {
  const { confState, prevHardState, prevSoftState } = value.raft;
  for (const shared of [confState, prevHardState, prevSoftState]) Object.freeze(shared);
  return intern(value, () => ({ reactions: new Map() }));
}

function started(settings: Settings, disk: Disk): State {
  const { hardState, base, log } = disk;
  const { confState, index: appliedIndex } = base;
  const termRuns = log
    .slice(base.index)
    .filter(({ term }, at, all) => term !== all[at - 1]?.term)
    .map(({ index, term }) => ({ firstIndex: index, term }));
  const lastIndex = log.length;
  const initial = { hardState, confState, compacted: base, lastIndex, termRuns, appliedIndex };
  const raft = core.openRaft(Object.freeze({ ...config, ...settings, initial }));
  return { settings, raft, disk, log, appliedIndex };
}

function perform(raft: core.Raft, input: Input): unknown {
  switch (input.verb) {
    case 'receive':
      return receive(raft, input.message);
    case 'store':
      return store(input.request);
    case 'apply':
      return apply(raft, input.request);
    case 'change':
      return changeMembers(raft, input.changes);
    case 'transfer':
      return core.transferLeadership(raft, input.peer);
    case 'unreachable':
      return core.reportUnreachable(raft, input.peer);
    case 'read':
      return core.readIndex(raft, input.index);
    case 'crash':
      return Object.assign(state, started(state.settings, state.disk));
    case 'timeout':
      return timeOut(raft);
    case 'silence':
      return raft.role === 'follower' && raft.leader && core.reportSilent(raft, raft.leader);
    case 'tick':
      return core.tick(raft);
    case 'repeat':
      return core.repeatVoteRequests(raft);
    case 'resign':
      return core.stepDown(raft);
    case 'write':
      return core.propose(raft, [proposedEntry(EntryKind.normal)]);
    case 'compact':
      return compact(raft);
    default:
      return unreachable(input);
  }
}

function receive(raft: core.Raft, message: Message): void {
  const decision = message.type === 'requestVote' && breakTie(raft, message, undefined);
  if (decision === 'insist') return core.campaign(raft);
  if (decision === 'withdraw') core.stepDown(raft);
  core.step(raft, message);
}

function store(request: StorageAppend): void {
  state.disk = diskAfter(state.disk, request);
  state.appliedIndex = request.snapshot?.index ?? state.appliedIndex;
  request.responses.forEach(send);
}

function apply(raft: core.Raft, { entries, response }: StorageApply): void {
  const { base, log } = state.disk;
  for (const entry of entries) {
    if (entry.index > base.index)
      assert(entry.index === ++state.appliedIndex, 'entries are applied once, in order');
    assert(intern(entry) === log[entry.index - 1], 'what is applied is durable');
    if (isChange(entry)) core.applyConfChange(raft, changeIn(entry), entry.index);
  }
  core.step(raft, response);
}

function changeMembers(raft: core.Raft, changes: readonly SingleChange[]): void {
  const change = { transition: Transition.auto, changes, context: new Uint8Array(0) };
  if (core.confChangeRefusal(raft, change) === undefined) core.proposeConfChange(raft, change);
}

function timeOut(raft: core.Raft): void {
  const tickCount = Math.max(1, raft.randomizedElectionTicks - raft.electionElapsed);
  for (let count = 0; count < tickCount; count++) core.tick(raft);
  // The timer of a learner runs on, which would make every further timeout a new state.
  raft.electionElapsed = Math.min(raft.electionElapsed, raft.randomizedElectionTicks);
}

function compact(raft: core.Raft): void {
  const { hardState, base, log } = state.disk;
  const index = state.appliedIndex;
  if (index <= raft.log.compactedIndex) return;
  state.disk = diskOf(hardState, snapshotOf(log.slice(0, index), membersAt(base, log, index)), log);
  core.compactLog(raft, index);
}

function handOut({ messages, readStates, storageAppend, storageApply }: Ready): void {
  const { id } = state.settings;
  const queue = (lane: Lane, input: Input) =>
    events.push(eventOf(lane, { from: id, to: id, input }));
  messages.forEach(send);
  for (const { index, context } of readStates)
    assert(index >= context, 'a read sees what was committed before it');
  if (storageApply !== undefined) queue('apply', { verb: 'apply', request: storageApply });
  if (storageAppend === undefined) return;
  const { mustSync, mustKeepCommit } = storageAppend;
  if (mustSync) state.log = logAfter(state.log, storageAppend);
  // As in the node, a granted pre-vote does not wait for the disk.
  const isEarly = (message: Message): boolean =>
    message.type === 'requestVoteResponse' && message.preVote && !message.rejected;
  const responses = storageAppend.responses.filter((message) => !isEarly(message));
  if (responses.length > 0 || mustSync || mustKeepCommit)
    queue('disk', { verb: 'store', request: { ...storageAppend, responses } });
  storageAppend.responses.filter(isEarly).forEach(send);
}

function send(message: Message): void {
  if (message.type === 'requestVoteResponse' && !message.preVote && !message.rejected) {
    const { term, votedFor } = state.disk.hardState;
    const isStored = term > message.term || (term === message.term && votedFor === message.to);
    assert(isStored, 'a vote is durable before it is given');
  }
  if (!('to' in message) || message.to === message.from) return void core.step(state.raft, message);
  const { type, from, to } = message;
  const sent =
    type === 'appendEntries'
      ? { ...message, leaderCommit: Math.min(message.leaderCommit, state.settings.commitMax) }
      : message;
  const lane = type === 'appendEntries' || type === 'installSnapshot' ? 'bulk' : 'control';
  events.push(eventOf(lane, { from, to, input: { verb: 'receive', message: sent } }));
}

function checkReplica(before: Replica): void {
  const { raft, log, disk } = state;
  core.checkInvariants(raft);
  for (const { index, term } of log)
    assert((termAt(raft.log, index) ?? term) === term, 'the core knows the terms of its log');
  const isExtended = before.log.every((entry, at) => log[at] === entry);
  assert(raft.role !== 'leader' || isExtended, 'a leader only appends');
  const uncommitted = disk.log.slice(Math.max(disk.hardState.commitIndex, disk.base.index));
  assert(
    uncommitted.filter(isChange).length <= 1,
    'whoever stores a membership change knows that the one before is committed',
  );
}
