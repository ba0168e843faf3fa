// In a simulation, checks a partition without a state machine: the entries that its listeners get
// are compared with those on other nodes. A restart continues after the last checkpoint, and a
// leader's snapshot skips the entries before it. Otherwise no entry may be left out or come twice.

import type { CommittedEntry } from '../../../ports/state-machine.ts';
import type { LogIndex } from '../../../raft/types.ts';
import {
  type AppliedOrder,
  type AppliedPosition,
  appliedNothing,
  lastAppliedPosition,
  noteApplied,
} from './applied-order.ts';

export interface WatchedLog {
  /** Called when a new process begins to deliver the entries after the base of its log. */
  begin(baseIndex: LogIndex): void;
  /** Checks an entry that was delivered to a listener. @throws ViolationError */
  checkDelivered(entry: CommittedEntry, moment: number): void;
  /**
   * Called when a leader's snapshot replaces the log. Earlier entries may still be delivered before
   * those after it.
   */
  skipToSnapshot(index: LogIndex): void;
  readonly lastApplied: AppliedPosition;
  /** The start of the log at the last check, and whether a slow member held its compaction back. */
  compactedIndex: LogIndex | undefined;
  isHeld: boolean;
  /** At the last check, the node reported that it has missed the entries up to this one. */
  missedIndex: LogIndex;
}

export function watchedLog(order: AppliedOrder): WatchedLog {
  let position = appliedNothing;
  let jumpIndex: LogIndex = 0;

  function positionAfterSnapshot(): AppliedPosition {
    return jumpIndex > position.index ? lastAppliedPosition(order, jumpIndex) : position;
  }

  return {
    compactedIndex: undefined,
    isHeld: false,
    missedIndex: 0,
    begin(baseIndex) {
      position = lastAppliedPosition(order, baseIndex);
    },
    checkDelivered(entry, moment) {
      const from = entry.index > jumpIndex ? positionAfterSnapshot() : position;
      position = noteApplied(order, from, entry, moment);
    },
    skipToSnapshot(index) {
      jumpIndex = Math.max(jumpIndex, index);
    },
    get lastApplied() {
      return positionAfterSnapshot();
    },
  };
}
