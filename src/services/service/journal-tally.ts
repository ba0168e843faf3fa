// Running totals, by kind, over the records of a journal (a partition's stored events, refusals and
// messages). They follow from the records and are never stored.

import { assert } from '../../base/assert.ts';

/**
 * A `message` is kept while its receiver may not have it yet. A `failed` record holds an event or a
 * refusal for which all attempts of a consumer have failed, or a message that has failed without an
 * answer.
 */
export type RecordKind = 'event' | 'refusal' | 'failed' | 'message';

export interface Counted {
  readonly kind: RecordKind;
  readonly name: string;
  readonly position: number;
}

/**
 * Records are also summed by blocks of this many positions. So a backlog is measured quickly, and a
 * search for one kind leaves out the blocks without it.
 */
export const blockLength = 4_096;

/** What a record counts towards the bounds. */
export function recordBytes(record: Readonly<Record<'key' | 'name' | 'data', string>>): number {
  return 64 + record.key.length + record.name.length + record.data.length;
}

export class JournalTally {
  /** The sum of `recordBytes`. */
  readonly bytes: Record<RecordKind, number> = { event: 0, refusal: 0, failed: 0, message: 0 };
  /** All records of a kind lie above its floor, so a search for that kind can begin there. */
  readonly floors: Record<RecordKind, number> = { event: 0, refusal: 0, failed: 0, message: 0 };
  /** The records of the kind `failed`, by consumer. */
  readonly failedCounts: Map<string, number> = new Map();
  /** The bytes by the number of their block. */
  readonly blocks: Record<RecordKind, Map<number, number>> = {
    event: new Map(),
    refusal: new Map(),
    failed: new Map(),
    message: new Map(),
  };
  messageCount = 0;

  get byteCount(): number {
    const { event, refusal, failed, message } = this.bytes;
    return event + refusal + failed + message;
  }

  /** @param sign -1 removes a record */
  count({ kind, name, position }: Counted, bytes: number, sign: 1 | -1 = 1): void {
    if (this.bytes[kind] === 0 || (sign === 1 && position <= this.floors[kind]))
      this.floors[kind] = position - 1;
    this.bytes[kind] += sign * bytes;
    assert(this.bytes[kind] >= 0, 'Invariant: only counted records are dropped');
    if (kind === 'message') this.messageCount += sign;
    addTo(this.blocks[kind], Math.floor(position / blockLength), sign * bytes);
    if (kind === 'failed') addTo(this.failedCounts, name, sign);
  }

  /** The blocks that have records of a kind, in order, and cut to the positions above `after`. */
  *blocksOf(kind: RecordKind, after: number): Generator<readonly [after: number, through: number]> {
    const first = Math.floor((after + 1) / blockLength);
    const numbers = [...this.blocks[kind].keys()].filter((block) => block >= first);
    for (const block of numbers.sort((one, other) => one - other))
      yield [Math.max(after, block * blockLength - 1), (block + 1) * blockLength - 1];
  }

  /** The bytes of the events in the blocks after that of `position`, and where those begin. */
  laterBlocks(position: number): { readonly after: number; readonly bytes: number } {
    const own = Math.floor(position / blockLength);
    let bytes = 0;
    for (const [block, blockBytes] of this.blocks.event) if (block > own) bytes += blockBytes;
    return { after: (own + 1) * blockLength - 1, bytes };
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

function addTo<Key>(sums: Map<Key, number>, key: Key, change: number): void {
  const sum = (sums.get(key) ?? 0) + change;
  if (sum === 0) sums.delete(key);
  else sums.set(key, sum);
}
