// The window of appends that a leader has sent to one follower and that are not acknowledged yet,
// limited in messages and in bytes. A ring buffer that grows on demand, so that an idle follower
// needs no memory.

import { assert } from '../base/assert.ts';
import type { LogIndex } from './types.ts';

export interface Inflights {
  readonly messagesMax: number;
  readonly bytesMax: number;
  /** A ring of the last index of each message in flight. Invariant: ascending from `head`. */
  indexes: LogIndex[];
  /** Payload bytes of the same messages. */
  sizes: number[];
  head: number;
  count: number;
  bytes: number;
}

/** This empty ring can be shared, because a full ring is replaced before it is written to. */
const noRing: number[] = [];

export function newInflights(limits: {
  readonly messagesMax: number;
  readonly bytesMax: number;
}): Inflights {
  assert(limits.messagesMax > 0, 'a window has room for a message');
  const { messagesMax, bytesMax } = limits;
  return { messagesMax, bytesMax, indexes: noRing, sizes: noRing, head: 0, count: 0, bytes: 0 };
}

/** Whether nothing more may be sent until something is acknowledged. */
export function isFull(inflights: Inflights): boolean {
  return inflights.count >= inflights.messagesMax || inflights.bytes >= inflights.bytesMax;
}

/** Notes a message whose last entry is `lastIndex`. The window must not be full. */
export function addInflight(inflights: Inflights, lastIndex: LogIndex, bytes: number): void {
  assert(!isFull(inflights), 'no entries are sent while the window is full');
  if (inflights.count === inflights.indexes.length) grow(inflights);
  const at = (inflights.head + inflights.count) % inflights.indexes.length;
  inflights.indexes[at] = lastIndex;
  inflights.sizes[at] = bytes;
  inflights.count += 1;
  inflights.bytes += bytes;
}

/** Frees every message up to `index`, inclusive. */
export function freeInflightsThrough(inflights: Inflights, index: LogIndex): void {
  while (inflights.count > 0 && (inflights.indexes[inflights.head] as LogIndex) <= index) {
    inflights.bytes -= inflights.sizes[inflights.head] as number;
    inflights.count -= 1;
    inflights.head = (inflights.head + 1) % inflights.indexes.length;
  }
  assert(inflights.bytes >= 0, 'only sent bytes are freed');
}

export function clearInflights(inflights: Inflights): void {
  inflights.head = 0;
  inflights.count = 0;
  inflights.bytes = 0;
}

/** Frees the ring of an empty window. */
export function shrinkInflights(inflights: Inflights): void {
  if (inflights.count > 0) return;
  inflights.indexes = inflights.sizes = noRing;
  inflights.head = 0;
}

function grow(inflights: Inflights): void {
  const { indexes, sizes, head, count, messagesMax } = inflights;
  const capacity = Math.min(messagesMax, Math.max(8, count * 2));
  const grownIndexes = new Array<LogIndex>(capacity).fill(0);
  const grownSizes = new Array<number>(capacity).fill(0);
  for (let i = 0; i < count; i++) {
    grownIndexes[i] = indexes[(head + i) % count] as LogIndex;
    grownSizes[i] = sizes[(head + i) % count] as number;
  }
  inflights.indexes = grownIndexes;
  inflights.sizes = grownSizes;
  inflights.head = 0;
}
