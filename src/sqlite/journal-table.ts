// The journal of a state in SQLite: the records (events, refusals, messages) that a partition keeps
// for subscribers and for delivery, ordered by a growing number, their position. A record of the
// kind `failed` is one of those that has failed permanently.
//
// The table has kept the columns of its first format, so the kind of a record is only in its
// JSON, and a search by kind must parse rows. To keep such searches short, a tally in memory has
// for each kind its bytes, its floor (a position above which all records of that kind lie), and the
// blocks of positions in which it occurs.

import type { LogIndex } from '../raft/types.ts';
import {
  blockLength,
  type Counted,
  JournalTally,
  type RecordKind,
  recordBytes,
} from '../services/service/journal-tally.ts';
import type { JournalRecord, JournalTable } from '../services/service/store.ts';
import { type Connection, rowsOf } from './connection.ts';

const kindOfRow = "json ->> 'kind'";

/** The rows that are counted in one turn of the event loop. */
export const countedRowsMax = 8_192;

type Change = readonly [record: Counted, bytes: number, sign: 1 | -1];

export class SqliteJournal implements JournalTable {
  readonly #connection: Connection;
  /** The database's metadata, which every commit stores. */
  readonly #summary: { journalBytes: number };
  /** Counted when it is first needed. */
  #tally: JournalTally | undefined;
  /**
   * The changes since the save at `index`, by which a rollback corrects the tally without reading
   * the whole table again. Undefined if they are not known.
   */
  #unsaved: { readonly index: LogIndex; readonly changes: Change[] } | undefined;
  /** Tells a count that has taken several turns whether the table has changed meanwhile. */
  #changeCount = 0;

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
    for (const _ of this.#countInto(tally));
    this.#tally = tally;
    return tally;
  }

  /**
   * Counts the tally of a database that has just been opened, so that its first use does not block
   * the event loop. It never rejects: that use then meets the same error.
   */
  async prepareTally(yieldTurn: () => Promise<void>): Promise<void> {
    if (this.#tally !== undefined || this.byteCount === 0) return;
    const [tally, changeCount] = [new JournalTally(), this.#changeCount];
    try {
      for (const _ of this.#countInto(tally)) await yieldTurn();
    } catch {
      return;
    }
    if (changeCount === this.#changeCount) this.#tally ??= tally;
  }

  /** Called when a split or merge has added or removed records, together with their keys. */
  async recount(yieldTurn: () => Promise<void>): Promise<void> {
    const tally = new JournalTally();
    for (const _ of this.#countInto(tally)) await yieldTurn();
    this.#summary.journalBytes = tally.byteCount;
    this.#tally = tally;
    this.#unsaved = undefined;
    this.#changeCount += 1;
  }

  /** Yields after each `countedRowsMax` rows. */
  *#countInto(tally: JournalTally): Generator<void> {
    const last = this.#connection.prepareInternal(
      `SELECT position FROM _kommander_journal WHERE position > ? ORDER BY position
        LIMIT 1 OFFSET ${countedRowsMax - 1}`,
    );
    // The tally counts failed records by their consumer (`name`), so each of them gives a row here.
    // The records of every other kind are summed up in one row for each block.
    const sums = this.#connection.prepareInternal(
      `SELECT kind, iif(kind = 'failed', json ->> 'name', '') AS name,
          min(position) AS position, total(bytes) AS bytes, count(*) AS count
        FROM (SELECT ${kindOfRow} AS kind, * FROM _kommander_journal
          WHERE position > ? AND position <= ?)
        GROUP BY kind, iif(kind = 'failed', position || ' ' || key, position / ${blockLength})`,
    );
    for (let after = 0; ;) {
      const through = last.get(after)?.position as number | undefined;
      for (const row of sums.all(after, through ?? Number.MAX_SAFE_INTEGER)) {
        tally.count(row as object as JournalRecord, row.bytes as number);
        if (row.kind === 'message') tally.messageCount += (row.count as number) - 1;
      }
      if (through === undefined) return;
      after = through;
      yield;
    }
  }

  /** Called before each commit. @param index that of its last entry */
  noteSaved(index: LogIndex): void {
    this.#unsaved = { index, changes: [] };
  }

  /** Brings the tally back to the last commit, whose last entry has `index`. */
  noteRolledBack(index: LogIndex): void {
    // The commit after the last save has failed if the index is lower. A higher one is that of a
    // migration in another process, which leaves the journal as it is.
    if (this.#unsaved === undefined || index < this.#unsaved.index) this.#tally = undefined;
    for (const [record, bytes, sign] of this.#unsaved?.changes.toReversed() ?? [])
      this.#tally?.count(record, bytes, sign === 1 ? -1 : 1);
    this.noteSaved(index);
    this.#changeCount += 1;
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
    const condition = this.#kindCondition(kind);
    // A new statement instead of a cached one, so that several iterations can run at once.
    const statement = this.#connection.raw.prepare(
      `SELECT json FROM _kommander_journal WHERE position > ? AND position <= ?${condition} ORDER BY position, key`,
    );
    const isAll = kind === undefined || condition === '';
    const ranges = isAll ? [[start, Number.MAX_SAFE_INTEGER]] : this.tally.blocksOf(kind, start);
    for (const range of ranges)
      for (const { json } of rowsOf(statement, ...range))
        yield JSON.parse(json as string) as JournalRecord;
  }

  *recordsOfKey(key: string, after: number, through: number): Iterable<JournalRecord> {
    const statement = this.#connection.raw.prepare(
      'SELECT json FROM _kommander_journal WHERE position > ? AND position <= ? AND key = ? ORDER BY position',
    );
    for (const { json } of rowsOf(statement, after, through, key))
      yield JSON.parse(json as string) as JournalRecord;
  }

  eventBytes(after: number, through: number): number {
    const sql = `SELECT total(bytes) AS bytes FROM _kommander_journal WHERE position > ? AND position <= ?${this.#kindCondition('event')}`;
    return this.#connection.prepareInternal(sql).get(after, through)?.bytes as number;
  }

  dropThrough(position: number, kind: RecordKind): void {
    const connection = this.#connection;
    const { tally } = this;
    const rows = `FROM _kommander_journal WHERE position > ? AND position <= ?${this.#kindCondition(kind)}`;
    const sum = connection.prepareInternal(`SELECT total(bytes) AS bytes ${rows}`);
    for (const [after, blockEnd] of tally.blocksOf(kind, tally.floors[kind])) {
      if (after >= position) break;
      const through = Math.min(blockEnd, position);
      const bytes = sum.get(after, through)?.bytes as number;
      connection.prepareInternal(`DELETE ${rows}`).run(after, through);
      this.#count({ kind, name: '', position: after + 1 }, bytes, -1);
    }
    tally.floors[kind] = position;
  }

  delete(records: readonly JournalRecord[]): void {
    const sql = 'DELETE FROM _kommander_journal WHERE position = ? AND key = ?';
    for (const record of records) {
      this.#connection.prepareInternal(sql).run(record.position, record.key);
      this.#count(record, recordBytes(record), -1);
    }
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

  #count(...[{ kind, name, position }, bytes, sign]: Change): void {
    const record = { kind, name, position };
    this.#summary.journalBytes += sign * bytes;
    this.#changeCount += 1;
    this.#tally?.count(record, bytes, sign);
    this.#unsaved?.changes.push([record, bytes, sign]);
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
