// A migration of a state in SQLite, as a list of stages, one for each version of the service that
// it passes. A stage has a step, which is that version's `migrate` (SQL or a function), and checks
// of the result, such as that no foreign key is violated. This file runs stages on the node's own
// thread, and `migrations/remote.ts` runs them in a child process.

import { notesOf } from '../base/error-notes.ts';
import { failedAfter, prefixWithFile } from '../base/migration-files.ts';
import { reasonOf } from '../services/commands/thrown.ts';
import type { Sources } from '../services/service/store.ts';
import type { Database } from './api.ts';
import { type Connection, rowsOf } from './connection.ts';
import { databaseOf } from './database.ts';
import { Changes } from './migration-changes.ts';
import { shownSql } from './sql.ts';

export type CheckedRow = Readonly<Record<string, unknown>>;

/** A query of the library about the result of a migration. */
export interface Check {
  readonly sql: string;
  /** What it looks at, for the status of an upgrade. */
  readonly subject: string;
  /** For a query with many rows: gets the column `text` of each. `problemOf` then gets no rows. */
  readonly visit?: (text: string) => void;
  problemOf(rows: readonly CheckedRow[]): string | undefined;
}

export interface Stage {
  readonly step: string | ((database: Database) => unknown);
  /**
   * Collects what the step's statements can have changed, so that only the affected tables are
   * checked. Whoever runs the step must fill it before calling `checks`.
   */
  readonly changes: Changes;
  /** Reads what one of the checks needs to know of the state before the step. */
  readonly precheck?: Check | undefined;
  /** Each is taken only when the one before it has passed. */
  checks(): Iterable<Check>;
}

export const temporaryCheck: Check = {
  sql: 'SELECT name FROM temp.sqlite_schema',
  subject: 'the schema',
  problemOf: ([row]) =>
    row && `"${String(row.name)}" is temporary, and would be gone after a restart`,
};

/** The check reads every row of the table, or of all tables if none is given. */
export function foreignKeyCheck(table?: string): Check {
  const argument = table === undefined ? '' : `('${table.replaceAll("'", "''")}')`;
  return {
    sql: `SELECT "table", CAST(rowid AS TEXT) AS id FROM pragma_foreign_key_check${argument} LIMIT 1`,
    subject: `the foreign keys${table === undefined ? '' : ` of "${table}"`}`,
    problemOf([orphan]) {
      const row = typeof orphan?.id === 'string' ? `: rowid ${orphan.id}` : '';
      return orphan && `a row of "${String(orphan.table)}" violates a foreign key${row}`;
    },
  };
}

/** The stage that gives an empty database its first tables. */
export function firstStage(schema: string): Stage {
  const checks = [temporaryCheck, foreignKeyCheck()];
  return { step: schema, changes: new Changes([]), checks: () => checks };
}

/** Runs stages on the event loop. @throws the error of a step, or the problem of a check */
export function runStages(
  connection: Connection,
  stages: readonly Stage[],
  sources: Sources,
): void {
  const database = databaseOf(() => connection);
  try {
    for (const stage of stages) {
      const { step, changes } = stage;
      const runCheck = (check: Check): void => {
        const read = (): CheckedRow[] => {
          const statement = connection.raw.prepare(check.sql);
          if (check.visit === undefined) return statement.all();
          for (const { text } of rowsOf(statement)) check.visit(text as string);
          return [];
        };
        const problem = check.problemOf(connection.attempt(check.sql, read));
        if (problem !== undefined) throw failedAfter(step, problem);
      };
      if (stage.precheck !== undefined) runCheck(stage.precheck);
      // A statement is noted in `changes` when it is prepared, so a cached one would be missed.
      connection.forgetStatements();
      connection.runInScope({ role: 'migration', sources, changes }, () =>
        typeof step === 'string' ? database.exec(step) : step(database),
      );
      for (const check of stage.checks()) runCheck(check);
    }
  } catch (cause) {
    const sql = notesOf(cause).statement;
    throw prefixWithFile(sql === undefined ? cause : statementFailed(sql, cause), cause);
  }
}

/** Adds its statement to an error of SQLite. */
export function statementFailed(sql: string, cause: unknown): Error {
  return new Error(`${reasonOf(cause)}: ${shownSql(sql).trim()}`, { cause });
}
