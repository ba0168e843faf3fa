// The data types of one Raft group: indexes, terms, entries, configurations, hard state and
// messages. Names and meanings follow Figure 2 of the Raft paper and the dissertation (chapters 3,
// 4 and 6).

import { assert } from '../base/assert.ts';
import { plainConstructor, type Unfinished } from '../base/plain-object.ts';

/** Position in the log, a safe integer. The first entry has index 1; 0 is before the log. */
export type LogIndex = number;
/** Election term; 0 before the first election. A safe integer. */
export type Term = number;
/** A replica within its group: 1 … 2^31 - 1. The node maps node ids to these numbers. */
export type ReplicaId = number;

/**
 * What a replica does in its Raft group at present. A `preCandidate` asks whether it could win an
 * election before it raises its term (dissertation 9.6).
 */
export const Role = {
  follower: 'follower',
  preCandidate: 'preCandidate',
  candidate: 'candidate',
  leader: 'leader',
} as const;
export type Role = (typeof Role)[keyof typeof Role];

/** Application data, or a change of the group's configuration. */
export const EntryKind = { normal: 0, confChange: 1 } as const;
export type EntryKind = (typeof EntryKind)[keyof typeof EntryKind];

/**
 * One entry of the log. The payload is `bytes[start, end)`. Entries that were proposed or received
 * together share one buffer, so that a contiguous range can be stored and sent without a copy.
 *
 * Invariant: `bytes` never changes after the entry is created.
 */
export interface Entry {
  readonly index: LogIndex;
  readonly term: Term;
  readonly kind: EntryKind;
  readonly bytes: Uint8Array;
  readonly start: number;
  readonly end: number;
}

/** An entry that keeps a view of `bytes`. */
export const LogEntry: new (
  index: LogIndex,
  term: Term,
  kind: EntryKind,
  bytes: Uint8Array,
  start: number,
  end: number,
) => Entry = plainConstructor(function (
  this: Unfinished<Entry>,
  index: LogIndex,
  term: Term,
  kind: EntryKind,
  bytes: Uint8Array,
  start: number,
  end: number,
) {
  this.index = index;
  this.term = term;
  this.kind = kind;
  this.bytes = bytes;
  this.start = start;
  this.end = end;
});

/** Size of the payload. */
export function payloadBytes(entry: Entry): number {
  return entry.end - entry.start;
}

/** The payload as a view; no copy. */
export function payloadOf(entry: Entry): Uint8Array {
  return entry.bytes.subarray(entry.start, entry.end);
}

/** Total payload size of `entries`. */
export function payloadBytesOf(entries: readonly Entry[]): number {
  let bytes = 0;
  for (const entry of entries) bytes += entry.end - entry.start;
  return bytes;
}

/** An entry that is not yet in a log: the leader gives it index and term. */
export type ProposedEntry = Omit<Entry, 'index' | 'term'>;

const noBytes: Uint8Array = new Uint8Array(0);

/** An entry whose payload is exactly `bytes`. */
export function proposedEntry(kind: EntryKind, bytes: Uint8Array = noBytes): ProposedEntry {
  return { kind, bytes, start: 0, end: bytes.byteLength };
}

/** The persistent state of Figure 2, durable before a replica responds, and the commit index. */
export interface HardState {
  readonly term: Term;
  /** The candidate that got this replica's vote in `term`. */
  readonly votedFor: ReplicaId | undefined;
  /** Inclusive. Stored to speed up a restart: without it no data is lost. */
  readonly commitIndex: LogIndex;
}

export const emptyHardState: HardState = { term: 0, votedFor: undefined, commitIndex: 0 };

/**
 * The members of the group (dissertation 4.3). Lists are ascending. A joint configuration has
 * `votersOutgoing`.
 */
export interface ConfState {
  readonly voters: readonly ReplicaId[];
  readonly votersOutgoing: readonly ReplicaId[];
  readonly learners: readonly ReplicaId[];
  /** Outgoing voters that become learners when the joint configuration is left. */
  readonly learnersNext: readonly ReplicaId[];
  /** The leader leaves the joint configuration as soon as it is applied. */
  readonly autoLeave: boolean;
}

/** No members at all. */
export const emptyConfState: ConfState = {
  voters: [],
  votersOutgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
};

/** Consecutive entries of one term, from `firstIndex` to the next run or the end of the log. */
export interface TermRun {
  readonly firstIndex: LogIndex;
  readonly term: Term;
}

/** The state of the state machine at `index` (§7). `data` is opaque to the core. */
export interface Snapshot {
  readonly index: LogIndex;
  readonly term: Term;
  readonly confState: ConfState;
  readonly data: Uint8Array;
}

interface Envelope {
  readonly from: ReplicaId;
  readonly to: ReplicaId;
  /** The sender's term. For pre-votes the term that the sender would campaign in. */
  readonly term: Term;
}

/** §5.3. With empty `entries` it probes the follower's log, or carries a new commit index. */
export interface AppendEntries extends Envelope {
  readonly type: 'appendEntries';
  readonly prevLogIndex: LogIndex;
  readonly prevLogTerm: Term;
  readonly entries: readonly Entry[];
  readonly leaderCommit: LogIndex;
}

/**
 * Response to `appendEntries` and `installSnapshot`, sent when the entries it acknowledges are
 * durable. Success: the log matches the leader's up to `index`, inclusive. Rejection: `index` is
 * the rejected `prevLogIndex`, and the hint is the highest position at which the logs may match.
 */
export interface AppendEntriesResponse extends Envelope {
  readonly type: 'appendEntriesResponse';
  readonly index: LogIndex;
  readonly rejected: boolean;
  /** Highest index at which the follower's term is at most the probe's (0 unless rejected). */
  readonly hintIndex: LogIndex;
  /** The follower's term at `hintIndex` (0 unless rejected). */
  readonly hintTerm: Term;
}

/** §5.2, §5.4.1. `preVote` asks whether a vote would be granted, and changes no term (9.6). */
export interface RequestVote extends Envelope {
  readonly type: 'requestVote';
  readonly preVote: boolean;
  readonly lastLogIndex: LogIndex;
  readonly lastLogTerm: Term;
  /** The leader asked for this campaign (thesis 3.10), so voters need not remain loyal to it. */
  readonly leadershipTransfer: boolean;
  /** The candidate's commit index, and that entry's term. */
  readonly commitIndex?: LogIndex | undefined;
  readonly commitTerm?: Term | undefined;
}

/** The vote, and the state of the voter's log. */
export interface RequestVoteResponse extends Envelope {
  readonly type: 'requestVoteResponse';
  readonly preVote: boolean;
  readonly rejected: boolean;
  /**
   * The end of the voter's log. The vote counts only if the candidate's log is still at least as up
   * to date.
   */
  readonly lastLogIndex: LogIndex;
  readonly lastLogTerm: Term;
  /** The voter's commit index, which may be ahead of the candidate's. */
  readonly commitIndex: LogIndex;
  readonly commitTerm: Term;
}

/**
 * Maintains the leader's authority. It has no `prevLogIndex`, so it may commit only entries that
 * are known to match.
 */
export interface Heartbeat extends Envelope {
  readonly type: 'heartbeat';
  /** min(matchIndex of the receiver, commitIndex of the leader). */
  readonly leaderCommit: LogIndex;
  /** The latest read-index round (thesis 6.4). The response repeats it. */
  readonly readRound: number | undefined;
}

export interface HeartbeatResponse extends Envelope {
  readonly type: 'heartbeatResponse';
  readonly readRound: number | undefined;
}

/** §7. Nodes transfer the data in pieces and pass the complete message to the receiving core. */
export interface InstallSnapshot extends Envelope {
  readonly type: 'installSnapshot';
  readonly snapshot: Snapshot;
}

/** The leader tells the receiver to campaign at once (thesis 3.10). */
export interface TimeoutNow extends Envelope {
  readonly type: 'timeoutNow';
}

/** A follower forwards a request for a leadership transfer to the leader. */
export interface TransferLeadership extends Envelope {
  readonly type: 'transferLeadership';
  readonly transferee: ReplicaId;
}

/** A follower asks the leader for a read index (thesis 6.4). `context` is unique per sender. */
export interface ReadIndex extends Envelope {
  readonly type: 'readIndex';
  readonly context: number;
}

export interface ReadIndexResponse extends Envelope {
  readonly type: 'readIndexResponse';
  readonly context: number;
  /** A read is linearizable once the state machine has applied up to here, inclusive. */
  readonly index: LogIndex;
}

/** All messages between replicas. */
export type PeerMessage =
  | AppendEntries
  | AppendEntriesResponse
  | RequestVote
  | RequestVoteResponse
  | Heartbeat
  | HeartbeatResponse
  | InstallSnapshot
  | TimeoutNow
  | TransferLeadership
  | ReadIndex
  | ReadIndexResponse;

export type PeerMessageType = PeerMessage['type'];

/**
 * Answer of the local storage: entries up to `last` and the snapshot, if any, are durable. `term`
 * was current then.
 */
export interface StorageAppended {
  readonly type: 'storageAppended';
  readonly term: Term;
  /** Last entry of the request; absent when it held none. */
  readonly last: { readonly index: LogIndex; readonly term: Term } | undefined;
  readonly snapshotIndex: LogIndex | undefined;
}

/** Answer of the local state machine: entries up to `index`, inclusive, are applied. */
export interface StorageApplied {
  readonly type: 'storageApplied';
  readonly index: LogIndex;
  readonly bytes: number;
}

/** What `step` handles: messages of peers, and answers to the storage requests of a `Ready`. */
export type Message = PeerMessage | StorageAppended | StorageApplied;

/** Checks that `value` can be an index or a term. */
export function assertIndex(value: number): void {
  assert(
    Number.isSafeInteger(value) && value >= 0,
    'indexes and terms are safe, non-negative integers',
  );
}

/** `unknownPeer`: a response from a replica that is not in the configuration; it was ignored. */
export type StepOutcome = 'ok' | 'unknownPeer';
