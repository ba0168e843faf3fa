// How much heap V8 allocates at once when a collection outgrows its room. It holds the old room meanwhile.

import { types } from 'node:util';
import { wideKeyCounts } from './rows.ts';

const entryBytes = { Map: 28, Set: 20 } as const;

/** Of the table of a collection with so many entries. */
export function tableBytesOf(kind: 'Map' | 'Set', size: number): number {
  return roomFor(size) * entryBytes[kind];
}

/** For the next growth, if that may come before the node has reacted. @param commandCount applied since the last restore */
export function growthBytesOf(object: object, commandCount: number): number {
  if (types.isMap(object) || types.isSet(object)) {
    // Deleted entries keep their room until the table is full. They cannot be seen, so each command counts as one.
    const isNear = object.size + commandCount > 0.75 * roomFor(object.size);
    return isNear ? 2 * presentBytesOf(object) : 0;
  }
  if (!Array.isArray(object)) {
    const keyCount = wideKeyCounts.get(object);
    return keyCount === undefined ? 0 : 2 * 24 * roomFor(1.5 * keyCount);
  }
  // V8 keeps no room for the holes of an array that has mostly holes.
  const hasItems = [0.25, 0.5, 0.75].some((share) => Math.floor(share * object.length) in object);
  return hasItems ? 12 * object.length : 0;
}

/** For the next growth, if that may come with the next few entries. */
export function imminentBytesOf(object: object): number {
  // The room of the others cannot be seen. A node must not refuse to start for a growth that may be far off.
  if (!types.isMap(object) && !types.isSet(object)) return growthBytesOf(object, 0) / 2;
  return object.size > 0.875 * roomFor(object.size) ? 2 * presentBytesOf(object) : 0;
}

/** Of the table of a Map or Set; 0 for other objects. */
export function presentBytesOf(object: object): number {
  if (types.isMap(object)) return tableBytesOf('Map', object.size);
  return types.isSet(object) ? tableBytesOf('Set', object.size) : 0;
}

function roomFor(count: number): number {
  return 2 ** Math.ceil(Math.log2(Math.max(1, count)));
}
