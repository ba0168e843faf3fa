// The named logs of a simulated run, as seen from outside: their entries, the limits that they have
// had, and how many entries have passed those. It counts every entry, and shares no code with the
// marks by which replicas decide.

import type { RetentionLimits } from '../../../cluster/named-logs.ts';
import type { PartitionMap } from '../../../cluster/partition-map.ts';
import type { CommittedEntry } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import { type AppliedPosition, appliedNothing } from './applied-order.ts';

export interface LoggedEntry extends CommittedEntry {
  /** The index of the stored entry that holds it, together with the rest of a batch. */
  readonly storedIndex: LogIndex;
  /** The size of this entry's data and of all before it. */
  readonly totalBytes: number;
}

/** Limits that a log has or had. */
export interface LimitPeriod {
  readonly keep: RetentionLimits;
  /** The true time at which the next limits were committed; infinite for the present ones. */
  endMs: number;
}

export interface LogRecord {
  readonly partitionId: PartitionId;
  readonly name: string;
  /** The application's committed entries, in their order. */
  readonly entries: LoggedEntry[];
  /** How far the log has been read into `entries`, and the position of the last of them. */
  commitIndex: LogIndex;
  position: AppliedPosition;
  /** The commands of the entries that are not committed yet, by index and term. */
  readonly appended: Map<string, readonly CommittedEntry[]>;
  /** The oldest first. */
  readonly periods: LimitPeriod[];
  /** So many entries have passed a limit at some time, and may be gone. It never falls. */
  passedCount: number;
  isRemoved: boolean;
}

export interface NamedLogs {
  /** Includes the removed ones. */
  readonly records: Map<PartitionId, LogRecord>;
  /** The newest map that any node has had. */
  map: PartitionMap | undefined;
  /** The most by which two wall clocks have ever been ahead of the true time at once. */
  sharedLeadMs: number;
}

export function newNamedLogs(): NamedLogs {
  return { records: new Map(), map: undefined, sharedLeadMs: 0 };
}

export function newLogRecord(partitionId: PartitionId, name: string): LogRecord {
  return {
    partitionId,
    name,
    entries: [],
    commitIndex: 0,
    position: appliedNothing,
    appended: new Map(),
    periods: [],
    passedCount: 0,
    isRemoved: false,
  };
}

/**
 * Whether the entry has passed one of these limits, as the manual defines that.
 * @param timeMs undefined if no clock counts
 */
export function hasPassed(
  { entries }: LogRecord,
  { totalBytes, timestamp }: LoggedEntry,
  { bytes = Infinity, ms = Infinity }: RetentionLimits,
  timeMs: number | undefined,
): boolean {
  if ((entries.at(-1)?.totalBytes ?? 0) - totalBytes >= bytes) return true;
  return timeMs !== undefined && timeMs - timestampWallMs(timestamp) >= ms;
}

/** The oldest entry that has never passed a limit. It and all later ones must be kept. */
export function firstPromised({ entries, passedCount }: LogRecord): LoggedEntry | undefined {
  return entries[passedCount];
}
