// FTS5 reports a search with ORDER BY rank in an index that does not match its content as a damaged
// file. SQLite then refuses to commit the transaction, which holds the whole batch. So the batch is
// applied again, and in that entry ranked searches fail without being run.

import type { CommittedEntry } from '../ports/state-machine.ts';
import { SpoiledTransaction } from './connection.ts';
import type { OpenDatabase } from './open-database.ts';

type Apply = (entry: CommittedEntry) => unknown;

/**
 * Wraps the function that applies the entries of one batch. Each entry begins it anew only once.
 */
export function outlastingSearches({ connection, own }: OpenDatabase, apply: Apply): Apply {
  const applied: CommittedEntry[] = [];
  const searching = new Set<CommittedEntry>();
  const run: Apply = (entry) => {
    connection.refusesRankedSearch = searching.has(entry);
    try {
      return apply(entry);
    } finally {
      connection.refusesRankedSearch = false;
    }
  };
  return (entry) => {
    let outcome: unknown;
    try {
      outcome = run(entry);
    } catch (error) {
      if (!(connection.failure instanceof SpoiledTransaction)) throw error;
      connection.failure = undefined;
      connection.step('ROLLBACK');
      connection.step('BEGIN IMMEDIATE');
      own.reload();
      searching.add(entry);
      // A switch has committed the entries before it.
      for (const earlier of applied) if (earlier.index > own.summary.index) run(earlier);
      outcome = run(entry);
    }
    applied.push(entry);
    return outcome;
  };
}
