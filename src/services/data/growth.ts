// Estimates how much heap V8 allocates at once when a collection outgrows its capacity. While it
// grows, the collection holds its old storage too.

import { types } from 'node:util';
import { wideKeyCounts } from './rows.ts';

const entryBytes = { Map: 28, Set: 20 } as const;

/** The bytes of V8's hash table for a collection with `size` entries. */
export function tableBytesOf(kind: 'Map' | 'Set', size: number): number {
  return capacityFor(size) * entryBytes[kind];
}

/**
 * The bytes of the next growth, or 0 if the node has time to react before that growth.
 *
 * @param commandCount the commands applied since the last restore
 */
export function growthBytesOf(object: object, commandCount: number): number {
  if (types.isMap(object) || types.isSet(object)) {
    // Deleted entries keep their slots until the table is full. A program cannot see them, so each
    // command is assumed to have deleted one.
    const isNear = object.size + commandCount > 0.75 * capacityFor(object.size);
    return isNear ? 2 * presentBytesOf(object) : 0;
  }
  if (!Array.isArray(object)) {
    const keyCount = wideKeyCounts.get(object);
    return keyCount === undefined ? 0 : 2 * 24 * capacityFor(1.5 * keyCount);
  }
  // V8 allocates nothing for the holes of an array that has mostly holes.
  const hasItems = [0.25, 0.5, 0.75].some((share) => Math.floor(share * object.length) in object);
  return hasItems ? 12 * object.length : 0;
}

/** The bytes of the next growth, or 0 unless the next few entries may cause it. */
export function imminentBytesOf(object: object): number {
  // Only the capacity of a Map or Set can be inferred. That of other objects cannot, so only half
  // of their growth counts: a node must not refuse to start for a growth that may be far off.
  if (!types.isMap(object) && !types.isSet(object)) return growthBytesOf(object, 0) / 2;
  return object.size > 0.875 * capacityFor(object.size) ? 2 * presentBytesOf(object) : 0;
}

/** The bytes of the present hash table of a Map or Set; 0 for other objects. */
export function presentBytesOf(object: object): number {
  if (types.isMap(object)) return tableBytesOf('Map', object.size);
  return types.isSet(object) ? tableBytesOf('Set', object.size) : 0;
}

function capacityFor(count: number): number {
  return 2 ** Math.ceil(Math.log2(Math.max(1, count)));
}
