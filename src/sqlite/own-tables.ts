// The library's tables in a partition's database
// (docs/internals/stored-formats.md#state-in-sqlite): the summary with the applied index, the
// timers, the journal (the events kept for subscribers), and the results for retries. They change
// in the transaction that changes the application's tables.
//
// The results are stored because a restart does not run the commands again that the database
// already has. Yet the node must rebuild its cached responses, with which it answers retried
// writes. So each commit stores the results of its commands in one row, until the node says that it
// no longer needs them (`settledIndex`).

import { MalformedBytesError, utf8Bytes } from '../base/bytes.ts';
import { block, decode, encode, list, record, whole } from '../base/codec.ts';
import { UntypedKommanderError } from '../base/errors.ts';
import { platformName } from '../ports/runtime.ts';
import type { LogIndex, Term } from '../raft/types.ts';
import { jsonIn } from '../services/data/json-codec.ts';
import { FailureIndex, type Failures } from '../services/service/failure-index.ts';
import {
  checkedHeader,
  firstHeader,
  formatMax,
  formatOf,
  type Header,
} from '../services/service/header.ts';
import { neverMs, type Timer, type TimerTable } from '../services/service/store.ts';
import { computedIndexes, rebuildIndex, sqliteVersion, usesCLibrary } from './computed-indexes.ts';
import type { Connection } from './connection.ts';
import { failureLimits, StoredFailures } from './failed-timers.ts';
import { SqliteJournal } from './journal-table.ts';
import type { Table } from './schema.ts';

/** What is stored once for the whole database. */
export interface Summary {
  readonly format: number;
  /** Identifies the Raft log whose entries the database has applied. */
  logId: string;
  /** The last entry that is applied. */
  index: LogIndex;
  /** The service's version, its time, and the library's other metadata about the state. */
  header: Header;
  /** For each table, the sum of the hashes of all its changes, by which replicas are compared. */
  sums: [name: string, sum: number][];
  journalBytes: number;
  resultBytes: number;
  /** The results of the entries up to this index are gone. */
  forgottenIndex: LogIndex;
  /**
   * The last table in which a command has changed the row of another key. It is no part of the
   * digest, because a stored summary may lack it although there was such a change.
   */
  otherKeyChange?: { readonly version: number; readonly table: string };
  /** What a statement may hold in the commands of this term (`statement-memory.ts`). */
  statementLimit?: { readonly term: Term; readonly bytes: number } | undefined;
  /**
   * The version of SQLite that has written the database up to this entry, and where it ran. It may
   * be left from an earlier entry, so it counts only if it has the summary's own `index`.
   */
  writer?: { readonly sqlite: string; readonly platform?: string; readonly index: LogIndex };
}

interface StoredResult {
  readonly index: LogIndex;
  readonly bytes: Uint8Array;
}

interface UnsavedResult {
  readonly index: LogIndex;
  readonly bytes: Uint8Array | (() => Uint8Array);
}

/** Beyond this, the oldest results are dropped although a restart may ask for them. */
export const resultLimits = { bytesMax: 67_108_864 };
const resultsCodec = list(record<StoredResult>({ index: whole, bytes: block }), 2 ** 31);

const definitions = `
  CREATE TABLE _kommander_summary (id INTEGER PRIMARY KEY, json TEXT);
  CREATE TABLE _kommander_results (last_index INTEGER PRIMARY KEY, results BLOB);
  CREATE TABLE _kommander_journal (position INTEGER, key TEXT, bytes INTEGER, json TEXT,
    PRIMARY KEY (position, key)) WITHOUT ROWID;
  CREATE TABLE _kommander_timers (key TEXT, id TEXT, due_ms INTEGER, json TEXT,
    PRIMARY KEY (key, id)) WITHOUT ROWID;
  CREATE INDEX _kommander_due ON _kommander_timers (due_ms, key, id)`;

/**
 * The library's tables whose rows move with their keys in a split or merge, and are in the digest.
 */
export const keyedTables: readonly Table[] = [
  keyedTable('_kommander_journal', ['position', 'key', 'bytes', 'json']),
  keyedTable('_kommander_timers', ['key', 'id', 'due_ms', 'json']),
];

/** The library's writes that a migration's child process must also make. */
export const ownStatements = {
  saveSummary: 'REPLACE INTO _kommander_summary VALUES (1, ?)',
  resetCounters: 'REPLACE INTO _kommander_summary VALUES (0, NULL)',
  setTimer: 'REPLACE INTO _kommander_timers VALUES (?, ?, ?, ?)',
  deleteTimer: 'DELETE FROM _kommander_timers WHERE key = ? AND id = ?',
} as const;

/** The values for `ownStatements.setTimer`. */
export function timerRow(timer: Timer): (string | number)[] {
  return [timer.key, timer.id, timer.dueMs, JSON.stringify(timer)];
}

/** The value for `ownStatements.saveSummary`. */
export function summaryText(summary: Summary): string {
  const writer = { sqlite: sqliteVersion, platform: platformName(), index: summary.index };
  return JSON.stringify({
    ...summary,
    format: formatOf(summary.header),
    writer,
  });
}

/** The timers that a version upgrade holds in memory at a time. */
const timersPerPage = 256;

export class OwnTables {
  readonly summary: Summary;
  readonly timers: TimerTable;
  readonly journal: SqliteJournal;
  /** The results up to this index are no longer needed. */
  settledIndex: LogIndex = 0;
  /** The size of the results that `save` has yet to write. */
  unsavedResultBytes = 0;
  #unsavedResults: UnsavedResult[] = [];
  readonly #connection: Connection;
  /** The first timer, if it was looked up since the timers last changed. */
  #firstTimer: { readonly timer: Timer | undefined } | undefined;
  /** Kept up to date once somebody has asked, because SQLite reads all rows to count them. */
  #timerCount: number | undefined;
  /** Likewise. */
  #failures: FailureIndex | StoredFailures | undefined;

  /**
   * Creates the tables in an empty database. In one that another SQLite may have written, it builds
   * the computed indexes again. After an error, close the connection.
   * @throws MalformedBytesError, APPLY_FAILED
   */
  constructor(connection: Connection, logId: string) {
    this.#connection = connection;
    const isEmpty = connection.prepareInternal('SELECT 1 FROM sqlite_schema').get() === undefined;
    this.summary = isEmpty ? firstSummary(logId) : storedSummary(connection);
    this.timers = this.#timerTable();
    this.journal = new SqliteJournal(connection, this.summary);
    const { writer, index } = this.summary;
    const isOwnVersion = writer?.sqlite === sqliteVersion && writer.index === index;
    if (isOwnVersion && (writer.platform === platformName() || !usesCLibrary(connection))) return;
    // Every save names this SQLite as the writer, so the indexes must be its own before the first.
    const staleIndexes = computedIndexes(connection);
    if (!isEmpty && staleIndexes.length === 0) return;
    connection.step('BEGIN IMMEDIATE');
    if (isEmpty) connection.raw.exec(definitions);
    for (const name of staleIndexes) rebuildIndex(connection, name);
    this.save();
    connection.step('COMMIT');
  }

  /** Writes what is kept in memory, before a commit. */
  save(): void {
    this.#saveResults(this.#unsavedResults.map(withBytes));
    this.#forgetResults();
    this.journal.noteSaved(this.summary.index);
    this.#connection.prepareInternal(ownStatements.saveSummary).run(summaryText(this.summary));
  }

  /** The last entry of the last commit, which may be that of another process. */
  storedIndex(): LogIndex {
    return storedSummary(this.#connection).index;
  }

  /**
   * About the bytes that no split would reduce: the stored results, the schema, and the first page
   * of each table and index.
   */
  overheadBytes(): number {
    const schema = this.#connection.prepareInternal(
      `SELECT total(length(sql)) + total(rootpage > 0) * page_size AS bytes
        FROM sqlite_schema, pragma_page_size`,
    );
    return this.summary.resultBytes + (schema.get() as { readonly bytes: number }).bytes;
  }

  /** Brings what is kept in memory back to the last commit, after a rollback. */
  reload(): void {
    const { logId, sums } = this.summary;
    const stored = storedSummary(this.#connection);
    const known = new Map(stored.sums);
    this.#connection.changeHashSums = sums.map(([name]) => known.get(name) ?? 0);
    Object.assign(this.summary, stored, { logId, sums, statementLimit: stored.statementLimit });
    this.#forgetResults();
    this.journal.noteRolledBack(stored.index);
    this.#failures = undefined;
    this.#timerCount = undefined;
    this.#firstTimer = undefined;
  }

  /**
   * `last_insert_rowid()` and `changes()` depend on what the connection did before, which differs
   * between replicas. This writes a dummy row, after which they are the same on all.
   */
  resetCounters(): void {
    this.#connection.step(ownStatements.resetCounters);
  }

  /** Called after a split or merge has added or removed rows of `keyedTables`. */
  async recount(yieldTurn: () => Promise<void>): Promise<void> {
    await this.journal.recount(yieldTurn);
    this.#failures = undefined;
    this.#timerCount = undefined;
    this.#firstTimer = undefined;
  }

  /** For a merge, whose other side is attached as `source`. `recount` must follow. */
  postponeTimers(database: 'main' | 'source', delayMs: number): void {
    if (delayMs === 0) return;
    const dueMs = `min(due_ms + ${delayMs}, ${Number.MAX_SAFE_INTEGER})`;
    this.#connection.raw.exec(
      `UPDATE ${database}._kommander_timers
        SET due_ms = ${dueMs}, json = json_replace(json, '$.dueMs', ${dueMs},
          '$.failure.dueMs', (json ->> '$.failure.dueMs') + ${delayMs})`,
    );
  }

  /** @param bytes for a result of a few bytes, may be the function that makes them */
  keepResult(index: LogIndex, bytes: UnsavedResult['bytes']): void {
    this.#unsavedResults.push({ index, bytes });
    if (typeof bytes !== 'function') this.unsavedResultBytes += bytes.byteLength;
  }

  #forgetResults(): void {
    this.#unsavedResults = [];
    this.unsavedResultBytes = 0;
  }

  /** Writes the results of one transaction, and drops some that are no longer needed. */
  #saveResults(results: readonly StoredResult[]): void {
    const { summary, settledIndex } = this;
    const connection = this.#connection;
    const last = results.at(-1);
    if (last === undefined) return;
    const bytes = encode(resultsCodec, results);
    // These would be dropped at once, and might be more than SQLite takes in one row.
    if (bytes.byteLength > resultLimits.bytesMax) {
      connection.prepareInternal('DELETE FROM _kommander_results').run();
      Object.assign(summary, { resultBytes: 0, forgottenIndex: last.index });
      return;
    }
    connection
      .prepareInternal('INSERT INTO _kommander_results VALUES (?, ?)')
      .run(last.index, bytes);
    summary.resultBytes += bytes.byteLength;
    const oldest = connection.prepareInternal(
      'SELECT last_index AS last, length(results) AS bytes FROM _kommander_results ORDER BY 1 LIMIT 1',
    );
    // A Raft checkpoint makes many rows needless at once, and deleting them all would make one
    // commit slow. So drop only a few with each commit, and more only to stay within the limit.
    for (let count = 0; count < 4 || summary.resultBytes > resultLimits.bytesMax; count++) {
      const row = oldest.get() as { readonly last: number; readonly bytes: number } | undefined;
      if (
        row === undefined ||
        (row.last > settledIndex && summary.resultBytes <= resultLimits.bytesMax)
      )
        return;
      connection
        .prepareInternal('DELETE FROM _kommander_results WHERE last_index = ?')
        .run(row.last);
      summary.resultBytes -= row.bytes;
      summary.forgottenIndex = row.last;
    }
  }

  /**
   * The stored results in a range of entries, and perhaps some outside it. A result of `undefined`
   * is not stored.
   */
  results(fromIndex: LogIndex, throughIndex: LogIndex): Map<LogIndex, Uint8Array> {
    const unsaved = this.#unsavedResults.map(withBytes);
    const found = new Map(unsaved.map(({ index, bytes }) => [index, bytes]));
    const rows = this.#connection
      .prepareInternal(
        'SELECT last_index, results FROM _kommander_results WHERE last_index >= ? ORDER BY 1',
      )
      .iterate(fromIndex);
    for (const row of rows) {
      for (const { index, bytes } of decodeResults(row.results as Uint8Array))
        found.set(index, bytes);
      if ((row.last_index as number) >= throughIndex) break;
    }
    return found;
  }

  /** Call it between two entries. @returns whether it has changed the schema */
  indexFailures(): boolean {
    const failures = this.#foundFailures();
    return failures instanceof StoredFailures && failures.makeIndexes();
  }

  #foundFailures(): FailureIndex | StoredFailures {
    const connection = this.#connection;
    if (this.#failures === undefined) {
      const failures = new FailureIndex();
      // The node still asks for the agenda of a replica that has stopped.
      if (connection.failure !== undefined) return failures;
      const sql = `SELECT json FROM _kommander_timers WHERE due_ms = ${neverMs}`;
      for (const row of connection.prepareInternal(sql).iterate()) {
        failures.add(JSON.parse(row.json as string) as Timer);
        if (this.#outgrowsHeap(failures)) break;
      }
      this.#failures = failures;
    }
    if (this.#outgrowsHeap(this.#failures)) this.#failures = new StoredFailures(connection);
    return this.#failures;
  }

  #outgrowsHeap({ bytes = 0 }: Failures): boolean {
    return bytes > failureLimits.heapBytesMax && this.summary.header.hasTransactions === true;
  }

  #timerTable(): TimerTable {
    const connection = this.#connection;
    const get: TimerTable['get'] = (key, id) => {
      const sql = 'SELECT json FROM _kommander_timers WHERE key = ? AND id = ?';
      const row = connection.prepareInternal(sql).get(key, id);
      return row && (JSON.parse(row.json as string) as Timer);
    };
    return {
      get,
      failures: () => this.#foundFailures(),
      set: (timer) => {
        if (this.#failures?.count) this.#failures.delete(get(timer.key, timer.id));
        this.#failures?.add(timer);
        this.#firstTimer = undefined;
        const known = connection.prepareInternal(
          'SELECT 1 FROM _kommander_timers WHERE key = ? AND id = ?',
        );
        if (this.#timerCount !== undefined && known.get(timer.key, timer.id) === undefined)
          this.#timerCount += 1;
        connection.prepareInternal(ownStatements.setTimer).run(...timerRow(timer));
      },
      delete: (key, id) => {
        if (this.#failures?.count) this.#failures.delete(get(key, id));
        this.#firstTimer = undefined;
        const { changes } = connection.prepareInternal(ownStatements.deleteTimer).run(key, id);
        if (this.#timerCount !== undefined) this.#timerCount -= Number(changes);
      },
      count: () => {
        const sql = 'SELECT count(*) AS count FROM _kommander_timers';
        this.#timerCount ??= connection.prepareInternal(sql).get()?.count as number;
        return this.#timerCount;
      },
      first: () => {
        // The node still asks for the next timer of a replica that has stopped.
        if (connection.failure !== undefined) return undefined;
        if (this.#firstTimer === undefined) {
          const sql = 'SELECT json FROM _kommander_timers ORDER BY due_ms, key, id LIMIT 1';
          const row = connection.prepareInternal(sql).get();
          this.#firstTimer = { timer: row && (JSON.parse(row.json as string) as Timer) };
        }
        return this.#firstTimer.timer?.failure ? undefined : this.#firstTimer.timer;
      },
      *all() {
        for (let last: Timer | undefined; ;) {
          const sql = `SELECT json FROM _kommander_timers WHERE (key, id) ${last ? '>' : '>='} (?, ?) ORDER BY key, id LIMIT ${timersPerPage}`;
          const rows = connection.prepareInternal(sql).all(last?.key ?? '', last?.id ?? '');
          const page: Timer[] = rows.map((row) => JSON.parse(row.json as string) as Timer);
          yield* page;
          if (page.length < timersPerPage) return;
          last = page.at(-1);
        }
      },
    };
  }
}

/** @throws MalformedBytesError, APPLY_FAILED */
export function decodeSummary(bytes: Uint8Array): Summary {
  const summary = Object(jsonIn(bytes)) as Summary;
  const { logId, index, sums, journalBytes, resultBytes, forgottenIndex } = summary;
  if (Number.isInteger(summary.format) && summary.format > formatMax)
    throw new UntypedKommanderError('a later release has written this database; use that release', {
      code: 'APPLY_FAILED',
    });
  checkedHeader(summary.header);
  if (
    typeof logId === 'string' &&
    [summary.format, index, journalBytes, resultBytes, forgottenIndex].every(
      Number.isSafeInteger,
    ) &&
    Array.isArray(sums) &&
    sums.every((pair) => Array.isArray(pair) && Number.isInteger(pair[1]))
  )
    return summary;
  throw new MalformedBytesError('the summary of a database is not valid');
}

/** @throws MalformedBytesError */
export function decodeResults(bytes: Uint8Array): readonly StoredResult[] {
  return decode(resultsCodec, bytes);
}

function withBytes({ index, bytes }: UnsavedResult): StoredResult {
  return { index, bytes: typeof bytes === 'function' ? bytes() : bytes };
}

function storedSummary(connection: Connection): Summary {
  const stored = connection
    .prepareInternal('SELECT json FROM _kommander_summary WHERE id = 1')
    .get();
  return decodeSummary(utf8Bytes(String(stored?.json)));
}

function firstSummary(logId: string): Summary {
  const counts = { journalBytes: 0, resultBytes: 0, forgottenIndex: 0 };
  return { format: 1, logId, index: 0, header: firstHeader(), sums: [], ...counts };
}

function keyedTable(name: string, columns: readonly string[]): Table {
  const identity = columns.slice(0, 2);
  return { name, columns, identity, order: identity.join(), key: 'key' };
}
