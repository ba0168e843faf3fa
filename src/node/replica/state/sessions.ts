// The session table: the state that the library replicates beside a partition's state machine. It
// has the receipt (cached response) of every session's last write (dissertation 6.3), and the
// tickets: prepared writes that wait for a decision to commit or roll back. A partition gets one
// when it first needs it.

import { assert } from '../../../base/assert.ts';
import { clientKeyPrefix, serverKeyPrefix } from '../../../base/client-keys.ts';
import { LazyMap, LazySet } from '../../../base/lazy-collections.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex, Term } from '../../../raft/types.ts';
import type { Commands, TicketTerms, WriteId } from '../../shared/index.ts';
import type { ApplyState } from './apply.ts';
import { CachedResponses, type Receipt } from './cached-responses.ts';

export interface Ticket extends Commands, Omit<TicketTerms, 'ticketMs'> {
  readonly ticket: string;
  readonly timestamp: Timestamp;
  readonly deadline: Timestamp;
  readonly bytes: number;
}

/**
 * When a node first saw an open ticket: its monotonic clock, and how often its time had been
 * corrected.
 */
export interface TicketSighting {
  readonly atMs: number;
  readonly stepCount: number;
}

/** What applying an entry tells the node that has proposed it. */
export interface SessionOutcome {
  readonly receipt: Receipt | undefined;
  /** The receipt is that of an earlier entry. */
  readonly isRecalled: boolean;
  readonly forgottenStamp: number;
  /** What this node's state machine has just returned. */
  readonly ownResults?: readonly unknown[] | undefined;
}

/** Consecutive indexes; both ends are inclusive. */
export interface IndexRun {
  readonly fromIndex: LogIndex;
  readonly throughIndex: LogIndex;
}

export interface SessionTable {
  /**
   * The last entry that the session table includes; 0 if there was none. After a start, the session
   * table may be ahead of a machine with its own store.
   */
  index: LogIndex;
  /**
   * Receipts expire, so a write without one may be new, or a late retry. To tell them apart, every
   * write has a `stamp` that dates it, and this watermark is at least the stamp of every forgotten
   * write. A write without a receipt is certainly new only if its stamp is higher.
   */
  forgottenStamp: number;
  /**
   * Several commands may share one entry, but each needs an index of its own. So that entry is
   * preceded by placeholders, which only reserve indexes. These are the last consecutive ones.
   */
  placeholders: IndexRun;
  /** The receipt of each session's last write. */
  readonly writes: CachedResponses;
  /** The receipts of the tickets that were committed or rolled back, by ticket, oldest first. */
  readonly decided: LazyMap<string, Receipt>;
  /** The undecided tickets, by name. */
  readonly open: LazyMap<string, Ticket>;

  // The rest is not replicated.
  /** The size of the results in all receipts, as far as it counts against their limit. */
  resultBytes: number;
  /**
   * The number of sessions of each owner (`ownerOf`): those in `writes`, and those in
   * `newSessions`.
   */
  readonly sessionCounts: LazyMap<string, number>;
  /**
   * A new leader cannot recognise a retry while its log has unapplied entries. So as the leader of
   * `fenceTerm`, this replica appends no session entry until it has applied `fenceIndex`.
   */
  fenceTerm: Term;
  fenceIndex: LogIndex;
  /**
   * The sessions and tickets that are locked, because that leader has appended an entry for them
   * that is not applied yet.
   */
  readonly lockedIds: Set<string>;
  /** The claimed sessions that had no receipt. */
  readonly newSessions: LazySet<string>;
  /** The bytes of the tickets that the claimed entries open, by session. */
  readonly openingTicketBytes: LazyMap<string, number>;
  /** Whether the peers were asked how old its entries are (`sessions/ages.ts`). */
  hasAskedForAges: boolean;
  /** Every receipt whose `sinceIndex` is at most this index has been forgotten. */
  expiredIndex: LogIndex;
  /** The same for all but the keys that callers have chosen. At least `expiredIndex`. */
  ownExpiredIndex: LogIndex;
  /** `index` at the last review of what is due to expire. */
  reviewedIndex: LogIndex;
  /** The last result of `oldestKeyOf`, which saves a search while that receipt stays. */
  oldestKey: Receipt | undefined;
  /** The last result of `outstayingCountsOf`, and the indexes for which it holds. */
  outstaying:
    | { readonly indexes: string; readonly counts: ReadonlyMap<string, number> }
    | undefined;
  /** This leader has proposed an expiry that has not ended. */
  isExpiring: boolean;
}

export function newSessionTable(): SessionTable {
  return {
    index: 0,
    forgottenStamp: 0,
    placeholders: { fromIndex: 1, throughIndex: 0 },
    writes: new CachedResponses(),
    decided: new LazyMap(),
    open: new LazyMap(),
    resultBytes: 0,
    sessionCounts: new LazyMap(),
    fenceTerm: 0,
    fenceIndex: 0,
    lockedIds: new Set(),
    newSessions: new LazySet(),
    openingTicketBytes: new LazyMap(),
    hasAskedForAges: false,
    expiredIndex: 0,
    ownExpiredIndex: 0,
    reviewedIndex: 0,
    oldestKey: undefined,
    outstaying: undefined,
    isExpiring: false,
  };
}

/** Whether the partition's log has had an entry of the session table. */
export function isSessionTableInUse(
  sessionTable: SessionTable | undefined,
): sessionTable is SessionTable {
  return sessionTable !== undefined && sessionTable.index > 0;
}

/**
 * The index up to which the state machine has all commands: `lastApplied`, unless that is a
 * placeholder.
 */
export function deliveredIndex(partition: {
  readonly applyState: ApplyState;
  readonly sessionTable: SessionTable | undefined;
}): LogIndex {
  const { lastApplied } = partition.applyState;
  const placeholders = partition.sessionTable?.placeholders;
  return placeholders?.throughIndex === lastApplied ? placeholders.fromIndex - 1 : lastApplied;
}

/**
 * Sessions that a caller has named begin with this. Those of nodes begin with a digit, and tickets
 * with "t".
 */
export const keyPrefix = 'k';

/** The sessions of `kommander/client` begin with this. */
export const clientPrefix: string = keyPrefix + clientKeyPrefix;

const serverPrefix = keyPrefix + serverKeyPrefix;

/** Whether a session is an idempotency key that a caller has chosen, and not the library. */
export function isChosenKey(session: string): boolean {
  return ownerOf(session) === keyPrefix;
}

/**
 * The owner against whose limit a session counts: `clientPrefix`, `serverPrefix`, `keyPrefix` for
 * other keys, or the replica id of a node.
 */
export function ownerOf(session: string): string {
  if (session.startsWith(clientPrefix)) return clientPrefix;
  if (session.startsWith(serverPrefix)) return serverPrefix;
  return session.startsWith(keyPrefix) ? keyPrefix : session.slice(0, session.indexOf('.'));
}

/** The sessions that count against `sessionsMax`. */
export function keyCountOf(sessionTable: SessionTable): number {
  const { sessionCounts } = sessionTable;
  const ownCount = (sessionCounts.get(clientPrefix) ?? 0) + (sessionCounts.get(serverPrefix) ?? 0);
  return ownCount + chosenKeyCountOf(sessionTable);
}

export function chosenKeyCountOf({ sessionCounts }: SessionTable): number {
  return sessionCounts.get(keyPrefix) ?? 0;
}

export function countSession(
  { sessionCounts }: SessionTable,
  session: string,
  change: 1 | -1,
): void {
  const owner = ownerOf(session);
  const count = (sessionCounts.get(owner) ?? 0) + change;
  assert(count >= 0, 'Invariant: only counted sessions end');
  if (count === 0) sessionCounts.delete(owner);
  else sessionCounts.set(owner, count);
}

/** `index` was committed by `atMs` on the monotonic clock, when the time was `stamp`. */
export interface AgeMark {
  readonly index: LogIndex;
  readonly stamp: Timestamp;
  readonly atMs: number;
}

/** What a node keeps for the session tables of all its partitions. */
export interface SessionWork {
  /** The partitions whose session table has something that will expire. */
  readonly expiringPartitions: Set<PartitionId>;
  readonly sightings: WeakMap<Ticket, TicketSighting>;
  /** By partition, oldest first. They translate the age of receipts into a log index. */
  readonly marks: Map<PartitionId, AgeMark[]>;
  /** When the marks were last stored, on the monotonic clock. */
  storedAtMs: number;
  /** The memory that the chosen keys of each table may take (`sessions/room.ts`). */
  tableBytesMax: number;
}

export function newSessionWork(): SessionWork {
  return {
    expiringPartitions: new Set(),
    sightings: new WeakMap(),
    marks: new Map(),
    storedAtMs: 0,
    tableBytesMax: Infinity,
  };
}

/** Whether this write, or a later one of its session, has taken effect. */
export function hasReceipt(
  sessionTable: SessionTable | undefined,
  { session, sequence }: Pick<WriteId, 'session' | 'sequence'>,
): boolean {
  const last = sessionTable?.writes.get(session)?.id;
  return last !== undefined && last.sequence >= sequence;
}
