// What a typed machine tells its node about single commands, queries and migrations: that one of
// them was slow, or that a query threw an error. The node logs each such incident, and makes a
// finding of it.

import type { PartitionId } from '../ports/wal.ts';

/** The statement that has taken most of the time, if the state is in SQLite. */
export interface SlowStatement {
  readonly statement?: string | undefined;
  /** The steps of `EXPLAIN QUERY PLAN`, with semicolons between them. */
  readonly plan?: string | undefined;
}

/**
 * Why a slow query cannot move to a reader (a child process that runs slow statements). `values`:
 * its statements get different parameters in each run. `rows`, `statements`: it reads too many
 * rows, or has too many slow statements, to keep them. `process`: no reader can be started.
 */
export type Unmovable = 'values' | 'rows' | 'statements' | 'process';

/**
 * Work that has taken at least `thresholds.slowMs`, or `unmovableMs` for a query whose own code
 * keeps it from moving to a reader process.
 */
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
  readonly unmovable?: Unmovable | undefined;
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
