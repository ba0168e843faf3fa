// The state that a node keeps for its named logs (docs/internals/named-logs.md).
// @owner replica/snapshots

import type { Timestamp } from '../../../ports/clock.ts';
import type { LogIndex } from '../../../raft/types.ts';
import type { LogMark } from '../../shared/index.ts';

/** The sizes and ages of a log's applied entries (`snapshots/log-marks.ts`). */
export interface LogMarks {
  /** Ascending, and never empty. The first is where the log begins. */
  list: LogMark[];
  /** The same fields for the application's last entry, which may or may not have a mark. */
  index: LogIndex;
  bytes: number;
  timestamp: Timestamp;
  /** The length at which the list is thinned next. */
  thinnedAtCount: number;
}

/** @param marks ascending, and not empty */
export function newLogMarks(marks: readonly LogMark[]): LogMarks {
  const { index, bytes, timestamp } = marks.at(-1) as LogMark;
  return { list: [...marks], index, bytes, timestamp, thinnedAtCount: 0 };
}

/** The marks of a log that has no entry after `index`. */
export function firstMarks(index: LogIndex): readonly LogMark[] {
  return [{ index, bytes: 0, timestamp: 0 }];
}

/** The size of the applied entries that the log has. */
export function markedBytes({ list, bytes }: LogMarks): number {
  return bytes - (list[0] as LogMark).bytes;
}

/** What a replica of a named log keeps. Its indexes are those of the stored log. */
export interface NamedLogState {
  marks: LogMarks;
  /** The entries up to here are about to be dropped, so no feed chooses to begin among them. */
  dueIndex: LogIndex;
  /** They may be dropped up to here, because the limits were found to be the current ones. */
  confirmedIndex: LogIndex;
  /** Until this tick nothing becomes due, so that a program has time to take its holds. */
  keptUntilTick: number;
  /** The applied index at the last review. */
  reviewedIndex: LogIndex;
}

export function newNamedLogState(marks: readonly LogMark[], keptUntilTick: number): NamedLogState {
  return {
    marks: newLogMarks(marks),
    dueIndex: 0,
    confirmedIndex: 0,
    keptUntilTick,
    reviewedIndex: 0,
  };
}

/** What a node keeps for all its named logs. */
export interface NamedLogWork<Partition> {
  /** The logs that wait to store a new base, in their order. */
  readonly wantingBase: Set<Partition>;
  /** How many are writing the session table of such a base. */
  storingCount: number;
  /** Whether the leader of partition 0 is being asked for the current limits. */
  isConfirming: boolean;
}
