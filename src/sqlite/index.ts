// `kommander/sqlite`: keeps the state of a service in SQLite instead of in memory.

import { KommanderError } from '../base/errors.ts';
import { type OptionTable, settingsOf } from '../base/option-table.ts';
import { ownOptions } from '../base/own-options.ts';
import { isObject } from '../base/plain-object.ts';
import { storageKey } from '../services/service/store.ts';
import { sqliteDefect, supportedNodes } from '../wal/directory/node-sqlite.ts';
import type { Database, SqliteOptions, SqlParameters } from './api.ts';
import { databaseOf } from './database.ts';
import { checkSqlCalls } from './driver/calls.ts';
import { lossIn } from './migrations/losses.ts';
import { checkedSchema, checkMigration, type SqliteStorage } from './schema.ts';
import { misfitsOf } from './schema-compatibility.ts';
import { SqliteStore } from './store.ts';

export type {
  CompilableQuery,
  Database,
  SqlChanges,
  SqlInput,
  SqliteOptions,
  SqlParameters,
  SqlRow,
  SqlValue,
  Statement,
} from './api.ts';
export { sqlCalls } from './driver/calls.ts';
export { type SqlDriver, type SqlResult, sqlDriver } from './driver/driver.ts';

const optionTable: OptionTable<SqliteOptions> = {
  schema: { expected: 'SQL', accepts: (given) => typeof given === 'string', isRequired: true },
  keys: {
    expected: 'an object with the name of a column for each table',
    accepts: (given) =>
      isObject(given) && Object.values(given).every((each) => typeof each === 'string'),
  },
};

/**
 * The option `initial` of a service whose commands and queries get a database. Each partition has
 * one file in the node's `stateDirectory`.
 *
 * @throws INVALID_OPTION, MISSING_DEPENDENCY
 */
export function sqlite(options: SqliteOptions): () => Database {
  checkRuntime();
  // By `_isHistory`, a frozen version says that its schema is a series of migrations.
  const { _isHistory, ...given }: SqliteOptions & { readonly _isHistory?: boolean } = {
    ...ownOptions(options, Object.keys(optionTable)),
  };
  const checked = settingsOf(optionTable, given, { owner: 'sqlite()' });
  const canSplit = checked.keys !== undefined;
  const schema = checkedSchema(checked, _isHistory);
  const storage: SqliteStorage = {
    kind: 'SQLite',
    canSplit,
    schema,
    tables: schema.tables.map(({ name }) => name),
    misfitsWith: (other, user) =>
      misfitsOf({ expected: schema.sql, present: (other as SqliteStorage).schema.sql }, user),
    lossIn,
    check(versions) {
      checkSqlCalls(versions.newest);
      checkMigration(versions);
    },
    tools: async () => (await import('./operators/tools.ts')).tableTools,
    open: (versions, instance) => new SqliteStore(versions, instance, canSplit),
  };
  // By `_shape`, `kommander serve --watch` tells that the tables were edited.
  const _shape = JSON.stringify(checked);
  return Object.assign(() => databaseOf(() => undefined), { [storageKey]: storage, _shape });
}

/** npm only warns of `engines`. This runs before any node or tool has opened a file. */
function checkRuntime(): void {
  const defect = sqliteDefect();
  if (defect === undefined) return;
  throw new KommanderError(`${defect}. Use ${supportedNodes}, which opens the same data`, {
    code: 'MISSING_DEPENDENCY',
    details: { reason: 'SQLite is too old' },
  });
}

/** The client for Drizzle's synchronous driver, `drizzle-orm/durable-sqlite`. */
export function drizzleClient(database: Database): object {
  const exec = (sql: string, ...parameters: SqlParameters): object => {
    const statement = database.prepare<object>(sql);
    // Drizzle says only afterwards whether it wants arrays, and asks a write for nothing.
    statement.setReturnArrays(true);
    const rows = statement.all(...parameters) as unknown[][];
    const objects = (): object[] => {
      const names = statement.columns().map(({ name }) => name);
      return rows.map((row) => Object.fromEntries(names.map((name, at) => [name, row[at]])));
    };
    return {
      raw: () => ({ toArray: () => rows }),
      toArray: objects,
      next: () => ({ value: objects()[0] }),
    };
  };
  return { sql: { exec }, transactionSync: (run: () => unknown) => database.transaction(run) };
}
