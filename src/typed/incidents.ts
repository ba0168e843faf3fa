// What a typed machine tells its node about single commands, queries and migrations: that one of
// them was slow, or that a query has met a bug. The node logs each such incident, and makes a
// finding of it.

import type { PartitionId } from '../ports/wal.ts';

/** The statement that has taken most of the time, if the state is in SQLite. */
export interface SlowStatement {
  readonly statement?: string | undefined;
  /** The steps of `EXPLAIN QUERY PLAN`, with semicolons between them. */
  readonly plan?: string | undefined;
}

/** Work that has taken at least `thresholds.slowMs`. */
export interface SlowWork extends SlowStatement {
  readonly kind: 'query' | 'command' | 'migration';
  readonly partitionId: PartitionId;
  /** The name of the query or command. For a migration, the version to which it leads. */
  readonly name: string;
  /** Without the time for which it has waited for its turn. */
  readonly elapsedMs: number;
  /** The longest time for which it has blocked the event loop. */
  readonly heldMs: number;
  /** It has not ended, and will be reported again when it does. */
  readonly isRunning?: boolean;
}

/** A mistake in a query: an error such as a TypeError, or an answer that is not data. */
export interface QueryBug {
  readonly kind: 'query-bug';
  readonly partitionId: PartitionId;
  readonly name: string;
  readonly error: Error;
}

/** One report of a machine to its node. */
export type Incident = SlowWork | QueryBug;
