// Summarises one replica of a surviving node from the items of its store: how far its log is
// intact, and what it says about splits, merges and members. Memory does not grow with the number
// of writes.
//
// This is part of the recovery from a lost quorum. The base is the log position of the replica's
// stored state. A step is an entry of a split or merge.

import type { RangeStep } from '../../cluster/map-format.ts';
import { rangeStepIn } from '../../node/replica/range-versions.ts';
import { baseDescriptor } from '../../node/replica/snapshots/stored.ts';
import { decodePayload, payloadTimestamp } from '../../node/shared/formats/payload.ts';
import { hasPayload, isWrite } from '../../node/shared/formats/session-entries.ts';
import type { SnapshotDescriptor } from '../../node/shared/formats/snapshot-descriptor.ts';
import type { Timestamp } from '../../ports/clock.ts';
import type { StoreItem } from '../../ports/store-items.ts';
import type { LogBase, PartitionId } from '../../ports/wal.ts';
import { type ConfChange, decodeConfChange } from '../../raft/conf-change.ts';
import {
  type Entry,
  EntryKind,
  emptyConfState,
  type LogIndex,
  payloadOf,
  type TermRun,
} from '../../raft/types.ts';

export type Position = Pick<LogBase, 'index' | 'term'>;

export interface LoggedStep {
  readonly index: LogIndex;
  readonly step: RangeStep;
  /** The time of the last write before the step. */
  readonly writtenAt: Timestamp | undefined;
}

export interface Replica {
  readonly partitionId: PartitionId;
  base: LogBase;
  descriptor: SnapshotDescriptor | undefined;
  /**
   * The entries from here to the base are intact and hold no step. They are kept for change feeds.
   */
  start: Position;
  /** The end of the intact log. */
  last: Position;
  /** The term of the replica's hard state. */
  currentTerm: number;
  /** As far as this replica can tell. It may be above `last`. */
  commitIndex: LogIndex;
  /** The time of the last write in the log, or else of the base. */
  writtenAt: Timestamp | undefined;
  /** All steps, including those below the base. */
  readonly steps: LoggedStep[];
  /** The first index of each term. Like `confChanges`, it covers only entries after the base. */
  readonly termRuns: TermRun[];
  readonly confChanges: { readonly index: LogIndex; readonly change: ConfChange }[];
  /** The library's own entries in partition 0. */
  readonly clusterEntries: {
    readonly index: LogIndex;
    readonly type: string;
    readonly data: Uint8Array;
  }[];
  /** Entries after `last` are damaged or missing. */
  isTruncated: boolean;
  /**
   * Entries below the base are damaged or missing. Without a state machine, those entries were the
   * data.
   */
  hasEarlyGap: boolean;
  /** Damage of unknown extent: entries that were replaced may have come back. */
  isSuspect: boolean;
  /** The state at the base can be read. */
  hasState: boolean;
}

export function newReplica(partitionId: PartitionId): Replica {
  const start = { index: 0, term: 0 };
  return {
    partitionId,
    base: { ...start, confState: emptyConfState, data: undefined },
    descriptor: undefined,
    start,
    last: start,
    currentTerm: 0,
    commitIndex: 0,
    writtenAt: undefined,
    steps: [],
    termRuns: [],
    confChanges: [],
    clusterEntries: [],
    isTruncated: false,
    hasEarlyGap: false,
    isSuspect: false,
    hasState: true,
  };
}

/**
 * Takes the next item of this partition.
 * @throws WAL_CORRUPT, WAL_VERSION its base cannot be decoded
 */
export function addItem(replica: Replica, item: Exclude<StoreItem, { kind: 'metadata' }>): void {
  if (item.kind === 'hardState') {
    noteCommitted(replica, item.hardState.commitIndex);
    replica.currentTerm = item.hardState.term;
  } else if (item.kind === 'compaction') beginAt(replica, item.mark);
  else if (item.kind === 'run') for (const entry of item.entries) addEntry(replica, entry);
  else if (item.kind === 'base') {
    replica.base = { ...item.base, data: undefined };
    replica.descriptor = baseDescriptor(replica.partitionId, item.base);
    replica.writtenAt = replica.descriptor?.clock;
    noteCommitted(replica, item.base.index);
  } else if (item.damage.lost === 'anything') replica.isSuspect = true;
  else if ((item.damage.lastIndex ?? Infinity) > replica.base.index) replica.isTruncated = true;
}

/** Called after the last item. */
export function endReplica(replica: Replica): void {
  if (replica.last.index < replica.commitIndex) replica.isTruncated = true;
  if (replica.last.index < replica.base.index) skipToBase(replica);
  if (replica.start.index > replica.base.index) replica.hasState = false;
  // The hard state is stored before or with the entries of its term. If the log has a later term
  // than the hard state, a whole file must be missing.
  if ((replica.termRuns.at(-1)?.term ?? 0) > replica.currentTerm) replica.isSuspect = true;
}

/** Raft's order of logs (§5.4.1): positive if `one` is more up to date. */
export function compareLogEnds(one: Replica, other: Replica): number {
  return one.last.term - other.last.term || one.last.index - other.last.index;
}

function noteCommitted(replica: Replica, index: LogIndex): void {
  replica.commitIndex = Math.max(replica.commitIndex, index);
}

function beginAt(replica: Replica, { index, term }: Position): void {
  replica.start = { index, term };
  replica.last = replica.start;
}

/** Entries below the base are missing. The base's state covers them, so the log restarts there. */
function skipToBase(replica: Replica): void {
  replica.hasEarlyGap = true;
  beginAt(replica, replica.base);
}

function addEntry(replica: Replica, entry: Entry): void {
  const { index, term } = entry;
  const { base, termRuns } = replica;
  if (index > replica.last.index + 1 && replica.last.index < base.index) skipToBase(replica);
  if (index <= replica.last.index) return;
  if (index > replica.last.index + 1 || term < replica.last.term) {
    replica.isTruncated = true;
    return;
  }
  replica.last = { index, term };
  const step = rangeStepIn(entry);
  const isWritten = isWrite(entry);
  // A write or step proves that the previous step was committed: a leader appends neither until it
  // has applied every step in its log (`replica/ranges/fence.ts`).
  if (isWritten || step !== undefined) noteCommitted(replica, replica.steps.at(-1)?.index ?? 0);
  if (isWritten) replica.writtenAt = payloadTimestamp(entry);
  if (step !== undefined) replica.steps.push({ index, step, writtenAt: replica.writtenAt });
  if (replica.partitionId === 0 && hasPayload(entry) && !isWritten) {
    const { type, data } = decodePayload(entry);
    replica.clusterEntries.push({ index, type, data: new Uint8Array(data) });
  }
  if (index <= base.index) {
    if (step !== undefined) beginAt(replica, entry);
    return;
  }
  if (termRuns.at(-1)?.term !== term) termRuns.push({ firstIndex: index, term });
  if (entry.kind === EntryKind.confChange)
    replica.confChanges.push({ index, change: decodeConfChange(payloadOf(entry)) });
}
