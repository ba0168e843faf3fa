// The journal (a service's events, refusals, and unsent or failed messages) of an in-memory state:
// a list sorted by position. `tally` keeps totals for each kind of record.

import { JournalTally, type RecordKind, recordBytes } from '../service/journal-tally.ts';
import type { JournalRecord, JournalTable } from '../service/store.ts';

type Place = Pick<JournalRecord, 'position' | 'key'>;

export class JournalList implements JournalTable {
  readonly records: JournalRecord[];
  readonly tally: JournalTally = new JournalTally();

  constructor(records: JournalRecord[] = []) {
    this.records = records;
    for (const record of records) this.tally.count(record, recordBytes(record));
  }

  get byteCount(): number {
    return this.tally.byteCount;
  }

  append(record: JournalRecord): void {
    this.records.push(record);
    this.tally.count(record, recordBytes(record));
  }

  *recordsAfter(position: number, kind?: RecordKind): Iterable<JournalRecord> {
    const start = this.tally.startOf(position, kind);
    if (start === undefined) return;
    for (let at = this.#countThrough(start); at < this.records.length; at++) {
      const record = this.records[at] as JournalRecord;
      if (kind === undefined || record.kind === kind) yield record;
    }
  }

  *recordsOfKey(key: string, after: number, through: number): Iterable<JournalRecord> {
    for (let at = this.#countThrough(after), end = this.#countThrough(through); at < end; at++) {
      const record = this.records[at] as JournalRecord;
      if (record.key === key) yield record;
    }
  }

  eventBytes(after: number, through: number): number {
    let bytes = 0;
    for (let at = this.#countThrough(after), end = this.#countThrough(through); at < end; at++) {
      const record = this.records[at] as JournalRecord;
      if (record.kind === 'event') bytes += recordBytes(record);
    }
    return bytes;
  }

  dropThrough(position: number, kind: RecordKind): void {
    this.#drop(0, position, (record) => record.kind === kind);
    this.tally.floors[kind] = position;
  }

  delete(places: readonly Place[]): void {
    this.#dropListed(places, () => true);
  }

  deleteMessages(messageIds: readonly Place[]): void {
    this.#dropListed(messageIds, ({ kind }) => kind === 'message');
    const [first] = this.recordsAfter(0, 'message');
    if (first !== undefined) this.tally.floors.message = first.position - 1;
  }

  #dropListed(places: readonly Place[], isMeant: (record: JournalRecord) => boolean): void {
    const byPosition = Map.groupBy(places, ({ position }) => position);
    const isListed = (record: JournalRecord): boolean =>
      isMeant(record) &&
      byPosition.get(record.position)?.some((it) => it.key === record.key) === true;
    const positions = [...byPosition.keys()].sort((one, other) => one - other);
    this.#drop((positions[0] ?? 1) - 1, positions.at(-1) ?? 0, isListed);
  }

  #drop(after: number, through: number, isDropped: (record: JournalRecord) => boolean): void {
    const { records } = this;
    const end = this.#countThrough(through);
    let keptEnd = this.#countThrough(after);
    for (let at = keptEnd; at < end; at++) {
      const record = records[at] as JournalRecord;
      if (isDropped(record)) this.tally.count(record, recordBytes(record), -1);
      else records[keptEnd++] = record;
    }
    records.splice(keptEnd, end - keptEnd);
  }

  #countThrough(position: number): number {
    let [low, high] = [0, this.records.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if ((this.records[middle] as JournalRecord).position <= position) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}
