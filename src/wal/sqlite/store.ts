// The SQLite database of a log store, as used by the worker thread: its tables, and the few
// operations that the engine needs. One batch is one transaction. This file decides what is synced
// when, and when the journal (`-wal`) is moved to the tables. `sqlite.ts` decides which rows a
// batch changes. A run is a row with contiguous entries of one term; a base is the point from which
// a log is replayed.

import { closeSync, existsSync, openSync, statSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import type { DatabaseSync, StatementSync } from 'node:sqlite';
import { assert, must } from '../../base/assert.ts';
import { KommanderError } from '../../base/errors.ts';
import { removePathSync } from '../../ports/file-system.ts';
import { decodeRun, readRunHeader, runHeaderBytes } from '../../ports/run.ts';
import { loadSqlite, sqliteCodeOf } from '../directory/node-sqlite.ts';
import { createPrivateFile } from '../directory/private-files.ts';
import { corrupt, decodeOrThrowCorrupt, unlessMalformed } from '../engine/damage.ts';
import { encodeBatchMark } from '../engine/record.ts';
import { shortenedRun } from '../engine/run-rows.ts';
import { isOutOfSpace, usedName } from '../files/files.ts';
import type { SqliteOperation } from './operations.ts';

export const databaseName = 'log.sqlite';
export const journalName: string = `${databaseName}-wal`;
/** Increased with every change of the tables. Also in the file `KOMMANDER`. */
export const schemaVersion = 1;

/**
 * When the journal is longer than this, it is moved to the tables. The journal can exceed the limit
 * by one batch. After the move it starts again at the beginning of its file, which keeps its size:
 * a disk syncs overwritten blocks faster than a growing file.
 */
export const journalBytesMax = 16_777_216;

/** The tables. `docs/internals/stored-formats.md` explains them. */
const schema = `
  CREATE TABLE batch (id INTEGER PRIMARY KEY CHECK (id = 1), mark BLOB NOT NULL) STRICT;
  CREATE TABLE facts (name TEXT PRIMARY KEY, value BLOB NOT NULL) STRICT;
  CREATE TABLE partitions (
    partition_id INTEGER PRIMARY KEY,
    last_index INTEGER NOT NULL,
    hard_state BLOB,
    compaction BLOB
  ) STRICT;
  CREATE TABLE bases (partition_id INTEGER PRIMARY KEY, base BLOB NOT NULL) STRICT;
  CREATE TABLE runs (
    id INTEGER PRIMARY KEY,
    partition_id INTEGER NOT NULL,
    first_index INTEGER NOT NULL,
    run BLOB NOT NULL
  ) STRICT;
  CREATE UNIQUE INDEX partition_ids ON partitions (partition_id);
  CREATE UNIQUE INDEX base_ids ON bases (partition_id);
  PRAGMA user_version = ${schemaVersion};
`;

export interface SqliteStore {
  readonly database: DatabaseSync;
  readonly statements: Statements;
  readonly path: string;
  /** The current value of `PRAGMA synchronous`. */
  isSynchronous: boolean;
}

type Statements = Readonly<Record<SqliteOperation[0] | 'selectRun', StatementSync>>;

/**
 * Opens the database in directory `path`, or creates it. Nothing that was recovered is written
 * anywhere yet: the journal is unchanged.
 *
 * @throws WAL_LOCKED, WAL_CORRUPT, WAL_FAILED, DISK_FULL
 */
export async function openDatabase(path: string): Promise<SqliteStore> {
  const { DatabaseSync } = loadSqlite();
  const loss = lossOfDatabase(path);
  if (loss !== undefined) throw corrupt(loss, { file: databaseName });
  createPrivateFile(join(path, databaseName));
  const database = sqliteCall(path, () => new DatabaseSync(join(path, databaseName)));
  try {
    return sqliteCall(path, () => {
      // This statement must come first: the lock is then kept until the database is closed, and no
      // shared memory is needed.
      database.exec('PRAGMA locking_mode = EXCLUSIVE');
      const { journal_mode: mode } = database.prepare('PRAGMA journal_mode = WAL').get() ?? {};
      assert(mode === 'wal', 'SQLite uses a write-ahead log');
      database.exec(`
        PRAGMA synchronous = FULL;
        PRAGMA fullfsync = ON;
        PRAGMA wal_autocheckpoint = 0;
        PRAGMA journal_size_limit = ${journalBytesMax};
      `);
      makeTables(path, database);
      return {
        database,
        statements: prepareStatements(database),
        path,
        isSynchronous: true,
      };
    });
  } catch (error) {
    closeQuietly(database);
    throw error;
  }
}

/**
 * Stores all operations or none.
 *
 * @param sync whether they, and all earlier ones, survive a power loss when this returns
 * @throws DISK_FULL nothing was stored
 * @throws WAL_FAILED the outcome is unknown
 */
export function writeOperations(
  store: SqliteStore,
  operations: Iterable<SqliteOperation>,
  sync: boolean,
): void {
  sqliteCall(store.path, () => {
    // If the last checkpoint failed, the journal must not keep growing.
    if (isCheckpointDue(store)) checkpoint(store);
    setSynchronous(store, sync);
    const { database } = store;
    try {
      database.exec('BEGIN IMMEDIATE');
      for (const operation of operations) carryOut(store.statements, operation);
      database.exec('COMMIT');
    } catch (error) {
      // An open transaction would include the next batch.
      if (database.isTransaction) database.exec('ROLLBACK');
      throw error;
    }
  });
}

/** Whether the journal is long enough to be moved to the tables. */
export function isCheckpointDue({ path }: SqliteStore): boolean {
  // After a checkpoint, the first commit truncates a longer file to this size.
  return byteLengthOf(join(path, journalName)) > journalBytesMax;
}

/**
 * Moves the journal to the tables and syncs both. The journal then starts again at its beginning.
 *
 * @throws DISK_FULL the journal is still in use
 * @throws WAL_FAILED
 */
export function checkpoint(store: SqliteStore): void {
  const { database, path } = store;
  sqliteCall(path, () => {
    setSynchronous(store, true);
    const result = database.prepare('PRAGMA wal_checkpoint(RESTART)').get() ?? {};
    assert(result.busy === 0, 'nobody else has the store open');
    assert(result.log === result.checkpointed, 'the whole journal is moved');
    // The first transaction of a journal also syncs its header. No batch should have to wait for
    // that sync, so a transaction is made now. The transaction has to change something, because
    // SQLite does not write unchanged rows.
    setSynchronous(store, false);
    database.exec(`PRAGMA user_version = ${schemaVersion}`);
  });
}

/**
 * The runs of rows `rowIds`, in order, until their payloads fill `bytesMax`. At least one.
 *
 * @returns `undefined` for the first row that does not exist, and nothing after it
 * @throws WAL_CORRUPT, WAL_FAILED
 */
export function readRuns(
  store: SqliteStore,
  range: { readonly rowIds: readonly number[]; readonly bytesMax: number },
): (Uint8Array | undefined)[] {
  return sqliteCall(store.path, () => {
    const runs: (Uint8Array | undefined)[] = [];
    let readBytes = 0;
    let payloadBytes = 0;
    for (const rowId of range.rowIds) {
      const row = store.statements.selectRun.get(rowId);
      const run = row === undefined ? undefined : blob(row.run);
      runs.push(run);
      if (run === undefined) break;
      readBytes += run.byteLength;
      // The first run may begin before the entries that are needed.
      if (runs.length > 1) payloadBytes += payloadBytesAtLeast(run);
      if (payloadBytes > range.bytesMax || readBytes >= replyBytesMax) break;
    }
    return runs;
  });
}

/** Closes the database, which first moves the journal to the tables. Idempotent. */
export function closeDatabase(store: SqliteStore): void {
  sqliteCall(store.path, () => {
    if (store.database.isOpen) store.database.close();
  });
}

/** Runs `call` and turns the errors of SQLite into typed errors. */
export function sqliteCall<T>(path: string, call: () => T): T {
  try {
    return call();
  } catch (cause) {
    if (cause instanceof KommanderError) throw cause;
    throw isOverQuota(path, cause) ? diskFullError(path, cause) : sqliteError(path, cause);
  }
}

/** SQLITE_IOERR_WRITE */
const writeErrorCode = 778;
/** More than SQLite writes at a time. */
const probeBytes = 65_536;

/**
 * Whether a write failed because a quota is used up. SQLite recognises a full disk, but reports
 * `EDQUOT` like any other failed write and without the system's error code. So this function tries
 * a small write of its own, which then fails with that code.
 */
function isOverQuota(path: string, cause: unknown): boolean {
  if (sqliteCodeOf(cause) !== writeErrorCode) return false;
  const probe = join(path, `${databaseName}.probe`);
  try {
    const file = openSync(probe, 'w', 0o600);
    try {
      writeSync(file, new Uint8Array(probeBytes), 0, probeBytes, 0);
    } finally {
      closeSync(file);
    }
    return false;
  } catch (error) {
    return isOutOfSpace(error);
  } finally {
    removePathSync(probe);
  }
}

/** The bytes of a column. @throws WAL_CORRUPT it is not a blob */
export function blob(value: unknown): Uint8Array {
  if (value instanceof Uint8Array) return value;
  throw corrupt('a column is not a blob', { file: databaseName });
}

/** Maximum size of the runs in one answer. A single run may be longer. */
const replyBytesMax = 8_388_608;
/** Maximum size of a record's kind and length, for payloads below 2^56 bytes. */
const recordHeadBytesMax = 9;

/** Primary result codes of SQLite. */
const ResultCode = {
  error: 1,
  busy: 5,
  corrupt: 11,
  full: 13,
  tooBig: 18,
  notDatabase: 26,
} as const;

/** The typed error for an error of SQLite. */
export function sqliteError(path: string, cause: unknown): KommanderError {
  const resultCode = resultCodeOf(cause);
  const file = join(path, databaseName);
  const options = { details: { path, file: databaseName }, cause };
  switch (resultCode) {
    case ResultCode.busy:
      return new KommanderError(
        `the log store ${path} is open elsewhere: stop the other process or choose another directory`,
        { ...options, code: 'WAL_LOCKED' },
      );
    // The statements are correct, so a table or a column is missing.
    case ResultCode.error:
    case ResultCode.corrupt:
    case ResultCode.notDatabase:
      return new KommanderError(`the log store is damaged in file ${file}: ${String(cause)}`, {
        ...options,
        code: 'WAL_CORRUPT',
      });
    case ResultCode.full:
      return diskFullError(path, cause);
    default:
      return new KommanderError(`the log store ${path} failed: ${String(cause)}`, {
        ...options,
        code: 'WAL_FAILED',
      });
  }
}

function diskFullError(path: string, cause: unknown): KommanderError {
  return new KommanderError(
    `there is no space for the log store ${path}: free some on its disk, or raise the quota (${String(cause)})`,
    { code: 'DISK_FULL', details: { path, file: databaseName }, cause },
  );
}

/**
 * Whether this error of a read means that the database is damaged, assuming that the statement is
 * correct.
 */
export function isDamagedDatabase(cause: unknown): boolean {
  const { error, corrupt: torn, tooBig, notDatabase } = ResultCode;
  const code = resultCodeOf(cause);
  return code === error || code === torn || code === tooBig || code === notDatabase;
}

function resultCodeOf(cause: unknown): number | undefined {
  const code = sqliteCodeOf(cause);
  return code === undefined ? undefined : code & 0xff;
}

/**
 * Why the empty or missing database in `path` is not that of a new store, if it is not. Ask before
 * SQLite opens it, because SQLite would treat the database as new and delete the journal.
 */
export function lossOfDatabase(path: string): string | undefined {
  if (byteLengthOf(join(path, databaseName)) > 0) return undefined;
  if (byteLengthOf(join(path, journalName)) > 0)
    return 'the file is empty or missing, but its journal is there';
  if (!existsSync(join(path, usedName))) return undefined;
  return 'the file is empty or missing, but the store was in use';
}

/** Creates the file `usedName`. It only reveals later losses, so a full disk may put it off. */
export function markUsed({ path }: SqliteStore): void {
  try {
    closeSync(openSync(join(path, usedName), 'a', 0o600));
  } catch (error) {
    if (!isOutOfSpace(error)) throw error;
  }
}

function byteLengthOf(file: string): number {
  return statSync(file, { throwIfNoEntry: false })?.size ?? 0;
}

function makeTables(path: string, database: DatabaseSync): void {
  const { user_version: version } = database.prepare('PRAGMA user_version').get() ?? {};
  if (version === schemaVersion) return;
  const { count } = database.prepare('SELECT count(*) AS count FROM sqlite_schema').get() ?? {};
  if (version !== 0 || count !== 0)
    throw corrupt(`it has ${String(count)} tables of version ${String(version)}`, {
      file: join(path, databaseName),
    });
  const { name } = database.prepare('SELECT lower(hex(randomblob(16))) AS name').get() ?? {};
  assert(typeof name === 'string', 'SQLite creates a random name for the store');
  const mark = encodeBatchMark({ identity: name, batchNumber: 1, syncedBatch: 0 });
  database.exec(`BEGIN IMMEDIATE; ${schema}`);
  database.prepare('INSERT INTO batch VALUES (1, ?)').run(mark);
  database.exec('COMMIT');
}

function prepareStatements(database: DatabaseSync): Statements {
  return {
    putRun: database.prepare('INSERT INTO runs VALUES (?, ?, ?, ?)'),
    selectRun: database.prepare('SELECT run FROM runs WHERE id = ?'),
    cutRun: database.prepare('UPDATE runs SET run = ? WHERE id = ?'),
    deleteRun: database.prepare('DELETE FROM runs WHERE id = ?'),
    putPartition: database.prepare(`
      INSERT INTO partitions VALUES (?, ?, ?, ?) ON CONFLICT DO UPDATE SET
        last_index = excluded.last_index,
        hard_state = coalesce(excluded.hard_state, hard_state),
        compaction = coalesce(excluded.compaction, compaction)
    `),
    putBase: database.prepare('INSERT OR REPLACE INTO bases VALUES (?, ?)'),
    putMetadata: database.prepare('INSERT OR REPLACE INTO facts VALUES (?, ?)'),
    deleteMetadata: database.prepare('DELETE FROM facts WHERE name = ?'),
    putMark: database.prepare('UPDATE batch SET mark = ? WHERE id = 1'),
  };
}

function carryOut(statements: Statements, operation: SqliteOperation): void {
  const [name, ...parameters] = operation;
  const { changes } =
    operation[0] === 'cutRun'
      ? statements.cutRun.run(storedRunBelow(statements, operation[1], operation[2]), operation[1])
      : statements[name].run(...parameters);
  assert(changes === 1 || name === 'deleteMetadata', 'the row is there');
}

/** The run of a row without its entries from `endIndex` on. */
function storedRunBelow(statements: Statements, rowId: number, endIndex: number): Uint8Array {
  const row = must(statements.selectRun.get(rowId), 'a run that is cut is stored');
  const run = decodeOrThrowCorrupt({ record: 'run', index: endIndex }, () =>
    decodeRun(blob(row.run)),
  );
  return shortenedRun(run, endIndex);
}

function payloadBytesAtLeast(run: Uint8Array): number {
  const header = unlessMalformed(() => readRunHeader(run));
  // The engine decodes the run and reports where it is damaged.
  if (header === undefined) return 0;
  return Math.max(0, run.byteLength - runHeaderBytes - header.entryCount * recordHeadBytesMax);
}

function setSynchronous(store: SqliteStore, isSynchronous: boolean): void {
  if (store.isSynchronous === isSynchronous) return;
  // NORMAL only syncs what keeps the files consistent: the journal before it is moved to the
  // tables.
  store.database.exec(`PRAGMA synchronous = ${isSynchronous ? 'FULL' : 'NORMAL'}`);
  store.isSynchronous = isSynchronous;
}

function closeQuietly(database: DatabaseSync): void {
  try {
    database.close();
  } catch {
    // The first error is the important one.
  }
}
