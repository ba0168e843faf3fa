// Says which records of a journal a consumer still needs. A consumer has a position for each range
// of key hashes, so it may have handled later records while an earlier one of another key waits.

import { type Spans, spanAt, spansWithin, uniformSpans, update } from '../../base/hash-spans.ts';
import type { Consumer, Marks, ReadKind } from './journal-watermarks.ts';
import { resumePositionsOf } from './pages.ts';
import type { JournalRecord } from './store.ts';

/** A consumer, as the reader of one kind of records. */
export interface Reader {
  readonly name: string;
  /** Commands are refused rather than one of its records dropped. */
  readonly isGuarded: boolean;
  /** Records that it had not handled have been dropped, at least for some hashes. */
  readonly isOvertaken: boolean;
  /** Where it resumes. 0 for hashes that are not its own, and infinite where it is overtaken. */
  readonly positions: Spans;
  /** The least and the greatest of its finite positions; both are infinite if it has none. */
  readonly lowest: number;
  readonly highest: number;
}

export function asReader(marks: Marks, consumer: Consumer, kind: ReadKind): Reader {
  const positions = uniformSpans(0);
  let [lowest, highest, isOvertaken] = [Number.POSITIVE_INFINITY, 0, false];
  const cursor = { positions: consumer.positions, refusals: kind === 'refusal' };
  for (const { value, ...range } of spansWithin(consumer.positions)) {
    if (value === 0) continue;
    const start = resumePositionsOf(marks, { ...cursor, range, from: 'first' });
    // A string is the reason why the consumer cannot resume in this range.
    if (typeof start === 'string') {
      isOvertaken = true;
      update(positions, range, () => Number.POSITIVE_INFINITY);
      continue;
    }
    lowest = Math.min(lowest, start.lowest);
    for (const piece of spansWithin(start.positions, range)) {
      highest = Math.max(highest, piece.value);
      update(positions, piece, () => piece.value);
    }
  }
  const { name, guarded = [] } = consumer;
  const isGuarded = guarded.includes(kind);
  return { name, isGuarded, isOvertaken, positions, lowest, highest: highest || lowest };
}

/** @param hash gives the hash of the record's key, which most records do not need */
export function needs(reader: Reader, record: JournalRecord, hash: () => number): boolean {
  const { position, again } = record;
  if (position <= reader.lowest) return false;
  if (again !== undefined && again.consumer !== reader.name) return false;
  // A command that was sent to a partition by its number may have a key outside the partition's
  // range. The position is then 0, and the record is needed until all hashes have passed it.
  return position > spanAt(reader.positions, hash()).value;
}
