// The keys of one partition in ascending order, so that the cost of a listing depends on its length and not on the number of
// stored keys. Keys are kept in blocks of bounded size: an insertion moves at most one block. The order is that of JavaScript
// strings (UTF-16 code units).

import { assert } from '../base/assert.ts';

/** Keys in one block; a larger block is split in two. */
const blockKeysMax = 512;

export interface SortedKeys {
  readonly size: number;
  /** Adds a new key. */
  add(key: string): void;
  /** Removes an existing key. */
  remove(key: string): void;
  /** Keys from `from` on, ascending. Do not add or remove keys while it runs. */
  from(from: string): Iterable<string>;
}

/** A set of keys, which begins with those of `ascending`. */
export function sortedKeys(ascending: readonly string[] = []): SortedKeys {
  const blocks: string[][] = [];
  let size = ascending.length;
  for (let at = 0; at < size; at += blockKeysMax)
    blocks.push(ascending.slice(at, at + blockKeysMax));

  /** The last block that begins at or before `key`; the first block when all begin after it. */
  function blockIndexOf(key: string): number {
    const behind = partitionPoint(blocks.length, (at) => (blocks[at]?.[0] ?? '') <= key);
    return Math.max(0, behind - 1);
  }

  return {
    get size() {
      return size;
    },
    add(key) {
      size += 1;
      const last = blocks.at(-1);
      // A move adds its keys in order.
      if (last !== undefined && last.length < blockKeysMax && (last.at(-1) as string) < key) {
        last.push(key);
        return;
      }
      const blockIndex = blockIndexOf(key);
      const block = blocks[blockIndex];
      if (block === undefined) {
        blocks.push([key]);
        return;
      }
      const at = positionOf(block, key);
      assert(block[at] !== key, 'a key is added once');
      block.splice(at, 0, key);
      if (block.length > blockKeysMax) {
        blocks.splice(blockIndex + 1, 0, block.splice(block.length >>> 1));
      }
    },
    remove(key) {
      const blockIndex = blockIndexOf(key);
      const block = blocks[blockIndex] ?? [];
      const at = positionOf(block, key);
      assert(block[at] === key, 'only an existing key is removed');
      block.splice(at, 1);
      size -= 1;
      if (block.length === 0) blocks.splice(blockIndex, 1);
    },
    *from(from) {
      let blockIndex = blockIndexOf(from);
      let at = positionOf(blocks[blockIndex] ?? [], from);
      for (; blockIndex < blocks.length; blockIndex++, at = 0) {
        const block = blocks[blockIndex] ?? [];
        for (; at < block.length; at++) yield block[at] as string;
      }
    },
  };
}

/** The keys of two ascending sequences, ascending, each once. */
export function* unionOf(some: Iterable<string>, others: Iterable<string>): Iterable<string> {
  const rest = others[Symbol.iterator]();
  let other = rest.next();
  for (const key of some) {
    for (; other.done !== true && other.value <= key; other = rest.next())
      if (other.value !== key) yield other.value;
    yield key;
  }
  for (; other.done !== true; other = rest.next()) yield other.value;
}

/** Where `key` is in the block, or would be. */
function positionOf(block: readonly string[], key: string): number {
  return partitionPoint(block.length, (at) => (block[at] as string) < key);
}

/** The first position in [0, `length`] at which `holds` is false; it is true below and false from there on. */
function partitionPoint(length: number, holds: (at: number) => boolean): number {
  let low = 0;
  let high = length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (holds(middle)) low = middle + 1;
    else high = middle;
  }
  return low;
}
