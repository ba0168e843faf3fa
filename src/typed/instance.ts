// One replica's side of a typed machine: its state, and the ways by which it reports to its node.

import type { Observer } from '../ports/observer.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { LogIndex } from '../raft/types.ts';

/** An error from `apply` that no program throws to refuse a command, such as a TypeError, or a result that is not data. */
export interface ApplyBug {
  readonly partitionId: PartitionId;
  readonly index: LogIndex;
  readonly error: Error;
}

/** The state of one replica, and the machine that has made it. */
export interface Instance<State> {
  readonly machine: object;
  state: State;
  /** The log of its node. */
  observe?: Observer;
  /** Throws MEMORY_FULL if the heap has no room for a caller's copy, which is about to allocate so many bytes at once. */
  checkHeap?: (imminentBytes: number) => void;
  /** Its node logs and counts each. */
  onBug?: (bug: ApplyBug) => void;
}
