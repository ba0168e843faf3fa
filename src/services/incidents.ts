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
 * Each of these reasons in words, and what to do about it. A peer's report has only the text of
 * `error`, so the advice is looked up by that text.
 */
export const unmovableTexts: Readonly<Record<Unmovable, Record<'error' | 'advice', string>>> = {
  values: {
    error: 'it cannot move to a reader: a statement differs each time that the query runs',
    advice:
      'Use `context.timeMs` instead of `Date.now`, and take random numbers from the input or from `random()` in SQL. Then the query can move to a reader.',
  },
  rows: {
    error: 'it cannot move to a reader: it reads more rows than the node can keep',
    advice:
      'Let SQL filter and sum the rows, or read one page in each call. Then the query can move to a reader.',
  },
  statements: {
    error: 'it cannot move to a reader: it has too many slow statements',
    advice: 'Join the statements into one. Then the query can move to a reader.',
  },
  process: {
    error: 'it cannot move to a reader: the node cannot start one',
    advice:
      'A reader needs the program `node`, the permission to start a child process, and until the first command a writable temporary directory.',
  },
};

/** The same for a slow query on a state in memory, which may owe its time to its views. */
export const viewsText: Readonly<Record<'error' | 'advice', string>> = {
  error: 'it is guarded against writes, which slows down a large scan',
  advice:
    'If the query changes nothing, `query({ unguarded: true }, …)` makes a scan several times faster. Otherwise let it read less: it holds the node.',
};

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
  /** The query has read the state through views (`views/views.ts`). */
  readonly hasViews?: boolean;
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
