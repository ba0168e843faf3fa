// The journal of a state in SQLite: the records (events, refusals, messages) that a partition keeps
// for subscribers and for delivery, ordered by a growing number, their position. A record of the
// kind `failed` is one of those that has failed permanently.
//
// The table has the same columns as in earlier releases, so the kind of a record is only in its
// JSON, and a search by kind must parse rows. To keep such searches short, a tally in memory has
// for each kind its bytes and its floor: a position above which all records of that kind lie.

import { recordBytes } from '../services/service/journal.ts';
import { JournalTally, type RecordKind } from '../services/service/journal-tally.ts';
import type { JournalRecord, JournalTable } from '../services/service/store.ts';
import { type Connection, rowsOf } from './connection.ts';

const kindOfRow = "json ->> 'kind'";

export class SqliteJournal implements JournalTable {
  readonly #connection: Connection;
  /** The database's metadata, which every commit stores. */
  readonly #summary: { journalBytes: number };
  /** Counted when it is first needed. */
  #tally: JournalTally | undefined;

  constructor(connection: Connection, summary: { journalBytes: number }) {
    this.#connection = connection;
    this.#summary = summary;
  }

  get byteCount(): number {
    return this.#summary.journalBytes;
  }

  get tally(): JournalTally {
    // This must not throw after a failure: the node still asks a stopped replica for its pending
    // work.
    if (this.#connection.failure !== undefined) return new JournalTally();
    if (this.#tally !== undefined) return this.#tally;
    const tally = new JournalTally();
    // The tally counts failed records by their consumer (`name`), so each of them gives a row here.
    // The records of every other kind are summed up in one row.
    const sql = `SELECT kind, name, min(position) AS position, total(bytes) AS bytes,
        count(*) AS count
      FROM (SELECT ${kindOfRow} AS kind, json ->> 'name' AS name, * FROM _kommander_journal)
      GROUP BY kind, iif(kind = 'failed', position || ' ' || key, '') ORDER BY 3`;
    for (const row of this.#connection.prepareInternal(sql).all()) {
      tally.count(row as object as JournalRecord, row.bytes as number);
      if (row.kind === 'message') tally.messageCount = row.count as number;
    }
    this.#tally = tally;
    return tally;
  }

  /** Called when a split or merge has added or removed records, together with their keys. */
  recount(): void {
    const sql = 'SELECT total(bytes) AS bytes FROM _kommander_journal';
    this.#summary.journalBytes = this.#connection.prepareInternal(sql).get()?.bytes as number;
    this.forgetTally();
  }

  /** Drops the cached counts, after a rollback or a `recount`. */
  forgetTally(): void {
    this.#tally = undefined;
  }

  append(record: JournalRecord): void {
    const bytes = recordBytes(record);
    this.#connection
      .prepareInternal('INSERT INTO _kommander_journal VALUES (?, ?, ?, ?)')
      .run(record.position, record.key, bytes, JSON.stringify(record));
    this.#count(record, bytes, 1);
  }

  *recordsAfter(position: number, kind?: RecordKind): Iterable<JournalRecord> {
    const start = kind === undefined ? position : this.tally.startOf(position, kind);
    if (start === undefined) return;
    // A new statement instead of a cached one, so that several iterations can run at once.
    const statement = this.#connection.raw.prepare(
      `SELECT json FROM _kommander_journal WHERE position > ?${this.#kindCondition(kind)} ORDER BY position, key`,
    );
    for (const { json } of rowsOf(statement, start))
      yield JSON.parse(json as string) as JournalRecord;
  }

  eventBytes(after: number, through: number): number {
    const sql = `SELECT total(bytes) AS bytes FROM _kommander_journal WHERE position > ? AND position <= ?${this.#kindCondition('event')}`;
    return this.#connection.prepareInternal(sql).get(after, through)?.bytes as number;
  }

  dropThrough(position: number, kind: RecordKind): void {
    const connection = this.#connection;
    const floor = this.tally.floors[kind];
    const rows = `FROM _kommander_journal WHERE position > ? AND position <= ?${this.#kindCondition(kind)}`;
    const dropped = connection
      .prepareInternal(`SELECT total(bytes) AS bytes ${rows}`)
      .get(floor, position);
    connection.prepareInternal(`DELETE ${rows}`).run(floor, position);
    this.#count({ kind, name: '', position }, dropped?.bytes as number, -1);
    this.tally.floors[kind] = position;
  }

  delete(record: JournalRecord): void {
    this.#connection
      .prepareInternal('DELETE FROM _kommander_journal WHERE position = ? AND key = ?')
      .run(record.position, record.key);
    this.#count(record, recordBytes(record), -1);
  }

  deleteMessages(places: readonly Pick<JournalRecord, 'position' | 'key'>[]): void {
    const sql = `DELETE FROM _kommander_journal
      WHERE position = ? AND key = ? AND ${kindOfRow} = 'message' RETURNING bytes`;
    for (const { position, key } of places)
      for (const { bytes } of this.#connection.prepareInternal(sql).all(position, key))
        this.#count({ kind: 'message', name: '', position }, Number(bytes), -1);
    const [first] = this.recordsAfter(0, 'message');
    if (first !== undefined) this.tally.floors.message = first.position - 1;
  }

  #count(...[record, bytes, sign]: Required<Parameters<JournalTally['count']>>): void {
    this.#summary.journalBytes += sign * bytes;
    this.#tally?.count(record, bytes, sign);
  }

  /**
   * The SQL condition for a kind. It parses each row, so it is left out if all records are of that
   * kind.
   */
  #kindCondition(kind: RecordKind | undefined): string {
    if (kind === undefined || this.tally.bytes[kind] === this.byteCount) return '';
    return ` AND ${kindOfRow} = '${kind}'`;
  }
}
