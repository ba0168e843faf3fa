// The journal of a state in memory: a list in the order of positions.

import { recordBytes } from '../service/journal.ts';
import type { JournalRecord, JournalTable } from '../service/store.ts';

export class JournalList implements JournalTable {
  readonly records: JournalRecord[];
  byteCount: number;

  constructor(records: JournalRecord[] = []) {
    this.records = records;
    this.byteCount = bytesOf(records);
  }

  append(record: JournalRecord): void {
    this.records.push(record);
    this.byteCount += recordBytes(record);
  }

  *after(position: number): Iterable<JournalRecord> {
    for (let at = this.#countThrough(position); at < this.records.length; at++)
      yield this.records[at] as JournalRecord;
  }

  dropThrough(position: number): void {
    this.byteCount -= bytesOf(this.records.splice(0, this.#countThrough(position)));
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

function bytesOf(records: readonly JournalRecord[]): number {
  return records.reduce((sum, record) => sum + recordBytes(record), 0);
}
