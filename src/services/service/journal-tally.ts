// Running totals, by kind, over the records of a journal (a partition's stored events, refusals and
// messages). They follow from the records and are never stored.

import { assert } from '../../base/assert.ts';

/**
 * A `message` is kept while its receiver may not have it yet. A `failed` record holds an event or a
 * refusal for which all attempts of a consumer have failed, or a message that has failed without an
 * answer.
 */
export type RecordKind = 'event' | 'refusal' | 'failed' | 'message';

interface Counted {
  readonly kind: RecordKind;
  readonly name: string;
  readonly position: number;
}

export class JournalTally {
  /** The sum of `recordBytes`. */
  readonly bytes: Record<RecordKind, number> = { event: 0, refusal: 0, failed: 0, message: 0 };
  /** All records of a kind lie above its floor, so a search for that kind can begin there. */
  readonly floors: Record<RecordKind, number> = { event: 0, refusal: 0, failed: 0, message: 0 };
  /** The records of the kind `failed`, by consumer. */
  readonly failedCounts: Map<string, number> = new Map();
  messageCount = 0;

  /** Records are added in the order of their positions. @param sign -1 removes one */
  count({ kind, name, position }: Counted, bytes: number, sign: 1 | -1 = 1): void {
    if (this.bytes[kind] === 0) this.floors[kind] = position - 1;
    this.bytes[kind] += sign * bytes;
    assert(this.bytes[kind] >= 0, 'Invariant: only counted records are dropped');
    if (kind === 'message') this.messageCount += sign;
    if (kind !== 'failed') return;
    const count = (this.failedCounts.get(name) ?? 0) + sign;
    if (count === 0) this.failedCounts.delete(name);
    else this.failedCounts.set(name, count);
  }

  /**
   * Where a search for the records of `kind` above `position` can begin: it starts after the
   * returned position. Undefined if the journal has no record of that kind.
   */
  startOf(position: number, kind: RecordKind | undefined): number | undefined {
    if (kind === undefined) return position;
    return this.bytes[kind] === 0 ? undefined : Math.max(position, this.floors[kind]);
  }
}
