// Computes the digest of a state in SQLite: the hash by which replicas check that they are equal.
//
// A digest must not take long, so it reads only a small table completely. Of a larger one it reads
// the first rows, and adds a running sum of the hashes of all changes that were ever made to it. To
// keep that sum, `watch` gives every table triggers, which call JavaScript for each changed row.
//
// The same triggers guard the partition keys. If a service can be split, each row has a key column,
// which decides its partition, and each command has a key too. A command that gives a row another
// key than its own fails, and so does one that updates, deletes or replaces a row of another key.
// Before the step `transact`, and for an administrator, an update or delete is only noted
// (`otherKeyChange`; see `earlier/other-keys.ts` and `operators/row-changes.ts`).

import type { SQLOutputValue } from 'node:sqlite';
import { crc32 } from 'node:zlib';
import { Hash } from '../services/data/hash.ts';
import { type Connection, rowsOf, type Scope } from './connection.ts';
import { keyedTables, type Summary } from './own-tables.ts';
import { pageBytes } from './pages/b-tree-page.ts';
import { rowid, type Table } from './schema.ts';
import { lastRowid, libraryPrefix, quoted } from './sql.ts';
import { heapBytesMax } from './statement-memory.ts';
import { directCall, type RowListener, stagedCall } from './trigger-calls.ts';

/** What one digest reads. The tables share it equally. */
export const scanLimits = { rowsMax: 8_192, bytesMax: 4_194_304 };

/** What the triggers of one statement may pass as arguments (`trigger-calls.ts`). */
export const triggerLimits: { argumentBytesMax: number } = {
  argumentBytesMax: Math.min(33_554_432, heapBytesMax / 16),
};
/** About the memory that an argument takes beside its content. */
const bytesPerArgument = 64;

/**
 * Codes for the kinds of change. They are floats, which reach JavaScript more quickly than
 * integers, and have the same hash.
 */
const changes = { insert: '1.0', update: '2.0', delete: '3.0' } as const;
const hash = new Hash();

const sendAdvice = '; send that key a message with context.send, or keep the data under one key';

/**
 * Creates the triggers on `tables`. They belong to the connection, and are not in the file.
 * @param summary the database's stored metadata, which has the sums so far
 */
export function watch(connection: Connection, tables: readonly Table[], summary: Summary): void {
  const known = new Map(summary.sums);
  summary.sums = tables.map(({ name }) => [name, known.get(name) ?? 0]);
  connection.changeHashSums = summary.sums.map(([, sum]) => sum);
  const noteRow: RowListener = (number, key, formerKey, ...values) => {
    const at = number as number;
    checkRow(connection, tables[at] as Table, key, values[1]);
    if (formerKey !== null && formerKey !== connection.scope?.sources.key) {
      checkFormerKey(connection, tables[at] as Table, formerKey);
      connection.otherKeyChange ??= otherKeyChange(tables[at] as Table);
    }
    const byteCount = addValues(hash.reset(), values);
    connection.noteChange(1 + Math.floor(byteCount / pageBytes));
    connection.argumentBytes += byteCount + bytesPerArgument * values.length;
    if (connection.argumentBytes > triggerLimits.argumentBytesMax) connection.requireStagedRows();
    connection.changeHashSums[at] = ((connection.changeHashSums[at] as number) + hash.high) | 0;
    connection.changeSum = (connection.changeSum + hash.high) | 0;
    return null;
  };
  const callWith = (connection.stagesRows ? stagedCall : directCall)(connection, noteRow);
  for (const [at, table] of tables.entries()) {
    // In the library's own tables (timers and journal), only inserts count, and no key is checked.
    const isOwn = keyedTables.includes(table);
    const qualifiedColumns = (row: string, columns: readonly string[]): string[] =>
      columns.map((column) => `${row}.${column}`);
    const row = qualifiedColumns('NEW', hashedColumns(table));
    const [newKey, oldKey] = ['NEW', 'OLD'].map((each) => `CAST(${each}.${table.key} AS TEXT)`);
    const keyOrNull = (text: string | undefined): string =>
      table.key === undefined || isOwn ? 'NULL' : `coalesce(${text}, 0)`;
    const [key, former] = [keyOrNull(newKey), keyOrNull(oldKey)];
    const changedKey =
      key === 'NULL' ? key : `iif(${newKey} IS ${oldKey} COLLATE BINARY, NULL, ${key})`;
    // The arguments of `noteRow` after the table's number: the new key (NULL if there is none to
    // check), the former key, the kind of change, and the values to hash.
    const argumentsByChange = {
      insert: [key, 'NULL', changes.insert, ...row],
      update: [changedKey, former, changes.update, ...row],
      delete: ['NULL', former, changes.delete, ...qualifiedColumns('OLD', table.identity)],
    };
    for (const [change, values] of Object.entries(argumentsByChange).slice(
      0,
      isOwn ? 1 : undefined,
    ))
      connection.raw.exec(
        `CREATE TEMP TRIGGER ${libraryPrefix}_${change}_${at} AFTER ${change} ON main.${quoted(table.name)}
          BEGIN ${callWith([`${at}.0`, ...values])} END`,
      );
  }
  connection.raw.function(`${libraryPrefix}_replaces`, (at, key) => {
    if (key !== connection.scope?.sources.key)
      checkFormerKey(connection, tables[at as number] as Table, key);
    return null;
  });
  if (summary.header.hasTransactions) watchRowids(connection, tables);
}

/**
 * REPLACE deletes a row without running its triggers. All unique indexes include the key, so only a
 * statement that sets a rowid can hit the row of another key. These triggers make SQLite compute
 * such a rowid twice, which may draw a random number, so they exist only from the step on.
 */
export function watchRowids({ raw }: Connection, tables: readonly Table[]): void {
  for (const [at, table] of tables.entries()) {
    if (table.key === undefined || table.identity[0] !== rowid || keyedTables.includes(table))
      continue;
    const name = `main.${quoted(table.name)}`;
    const check = `BEGIN SELECT ${libraryPrefix}_replaces(${at}, CAST(${table.key} AS TEXT))
      FROM ${name} WHERE ${rowid} = NEW.${rowid}; END`;
    // Before an insert, the rowid is -1 unless the statement gives one.
    raw.exec(`CREATE TEMP TRIGGER ${libraryPrefix}_take_${at} BEFORE INSERT ON ${name}
      WHEN NEW.${rowid} <> -1 ${check};
      CREATE TEMP TRIGGER ${libraryPrefix}_move_${at} BEFORE UPDATE OF rowid, oid, _rowid_ ON ${name}
      ${check}`);
  }
}

/** Copies the connection's sums of change hashes into the summary, which a commit stores. */
export function noteSums({ changeHashSums }: Connection, summary: Summary): void {
  for (const [at, pair] of summary.sums.entries()) pair[1] = changeHashSums[at] as number;
}

/** Ends `watch`, for a migration, a split or a merge. */
export function unwatch(connection: Connection, summary: Summary): void {
  noteSums(connection, summary);
  const objects = connection.raw.prepare('SELECT type, name FROM temp.sqlite_schema').all();
  for (const { type, name } of objects)
    connection.raw.exec(`DROP ${type as string} temp.${quoted(name as string)}`);
}

/** The hash of each watched table by its name. It yields empty chunks to let other work run. */
export function* tableHashes(
  connection: Connection,
  tables: readonly Table[],
): Generator<Uint8Array, [name: string, hash: string][]> {
  const hashes: [string, string][] = [];
  let rowsSinceYield = 0;
  for (const [at, table] of tables.entries()) {
    const statement = connection.raw.prepare(
      `SELECT ${hashedColumns(table).join()} FROM ${quoted(table.name)} ORDER BY ${table.order}`,
    );
    statement.setReadBigInts(true);
    statement.setReturnArrays(true);
    const tableHash = new Hash();
    let rowCount = 0;
    let byteCount = 0;
    for (const row of rowsOf(statement)) {
      byteCount += addValues(tableHash, Object.values(row));
      rowCount += 1;
      // Once a table has used up its equal part of `scanLimits`, its sum stands for the other rows.
      const share = Math.max(rowCount / scanLimits.rowsMax, byteCount / scanLimits.bytesMax);
      if (share * tables.length <= 1) continue;
      tableHash.addWord(connection.changeHashSums[at] as number);
      break;
    }
    hashes.push([table.name, tableHash.toString()]);
    for (rowsSinceYield += rowCount; rowsSinceYield >= 1_024; rowsSinceYield -= 1_024)
      yield new Uint8Array();
  }
  return hashes;
}

function hashedColumns({ identity, columns }: Table): readonly string[] {
  return identity[0] === rowid ? [rowid, ...columns] : columns;
}

/** @param key null if the row keeps its key, and not a string if it has none */
function checkRow(
  { scope }: Connection,
  { name, identity }: Table,
  key: SQLOutputValue | undefined,
  firstColumn: SQLOutputValue | undefined,
): void {
  if (firstColumn === lastRowid && identity[0] === rowid)
    throw new Error(`a rowid of "${name}" must be below ${lastRowid}`);
  if (key === null || key === scope?.sources.key) return;
  throw otherKeyError(scope, `give a row of "${name}" the key ${shown(key)}`);
}

/** @param key of an existing row, and not that of the command */
function checkFormerKey({ scope }: Connection, { name }: Table, key: unknown): void {
  if (!scope?.hasTransactions) return;
  throw otherKeyError(scope, `change or delete a row of "${name}" with the key ${shown(key)}`);
}

function otherKeyError(scope: Scope | undefined, action: string): TypeError {
  const text = `a command with the key ${shown(scope?.sources.key)} cannot ${action}, which may belong to another partition`;
  // Before the step, a command may catch the error and store its text, so that must not change.
  if (!scope?.hasTransactions) return new TypeError(text);
  scope.otherKeyError ??= new TypeError(text + sendAdvice);
  return scope.otherKeyError;
}

function shown(key: unknown): string {
  return typeof key === 'string' ? JSON.stringify(key.slice(0, 64)) : 'NULL';
}

/** The error is made here, so that its stack leads to the statement. */
function otherKeyChange({ name }: Table): Connection['otherKeyChange'] {
  const error = new TypeError(
    `a command has changed a row of "${name}" with another key than its own, and would miss that row after a split, so the partition is not split; keep data that changes together under one key, in a new version`,
  );
  return { table: name, error };
}

/**
 * Adds values to a hash. This must not change, because replicas of different releases compare the
 * result. @returns the approximate size of the values in bytes
 */
function addValues(target: Hash, values: readonly SQLOutputValue[]): number {
  let byteCount = 0;
  for (const value of values) {
    const isText = typeof value === 'string';
    const length = isText || ArrayBuffer.isView(value) ? value.length : 0;
    byteCount += 8 + length;
    if (typeof value === 'bigint') {
      const number = Number(value);
      target.addPrimitive(Number.isSafeInteger(number) ? number : value);
    } else if (isText ? length > 64 : ArrayBuffer.isView(value)) {
      target.addWord(length);
      if (length > 0) target.addWord(crc32(value as string | Uint8Array));
    } else target.addPrimitive(value);
  }
  return byteCount;
}
