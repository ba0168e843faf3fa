// Takes a capture: a quick copy of a state, from which its snapshot is written while commands
// continue. A snapshot is a table with one row per object, whose cells are the object's keys and
// values. Copying the cells is many times faster than writing them. Strings are not copied, and
// nothing is hashed or numbered: `captured-rows.ts` does that later, while the value changes again.
//
// Every reference gets a row, breadth first, so the nth reference leads to row n + 1. To notice
// that a reference leads to an object that was copied already, that object must be *remembered* in
// a table by identity, which costs three times as much as copying it. So only large objects and a
// random sample of the others are remembered. A small shared object may thus be copied for several
// of its references, and a cycle is followed until it meets a remembered object.

import { isObject } from '../../base/plain-object.ts';
import { Integers, Items, ObjectTable } from '../data/long-lists.ts';
import {
  batchLength,
  checkPrimitive,
  isBytes,
  isShortAndDense,
  type KeyLists,
  type Kind,
  keysOf,
  nextBatch,
  type Protection,
  protectionOf,
  type Row,
  rowAtOnce,
  rowInSteps,
  wideKeyCounts,
} from '../data/rows.ts';
import { pause, type Steps, stepWork } from '../data/steps.ts';

/** The metadata of a row: everything but its cells. */
export interface Head {
  readonly kind: Kind;
  /** Whether the object is frozen, sealed or only non-extensible; undefined if it is extensible. */
  readonly protection: Protection | undefined;
  /**
   * The keys of a record, which here means a plain object with at most `batchLength` keys. Its
   * cells are only the values, and its properties have not been validated yet.
   */
  readonly keys: readonly string[] | undefined;
}

/**
 * The estimated bytes that a capture needs per cell, per character of a string, and per row. Each
 * figure covers the copy, the memory for writing the table, and a quarter of the original data:
 * what a command replaces cannot be garbage-collected while the capture refers to it. Commands
 * seldom replace more than a quarter while the table is written. Even if they replace everything,
 * it fits, because a capture may use only half of the free memory below a limit that is well short
 * of a full heap.
 */
const countedBytes = { cell: 16, character: 0.5, row: 80 } as const;
/** The cells that one step copies, in about a millisecond. */
const stepCells = 2 * stepWork;
/** The bytes of a byte array that are copied in one step. */
const stepBytes = 1_048_576;
/**
 * An object whose estimated bytes exceed this is always remembered, so it is never copied twice.
 */
const duplicatedBytesMax = 2_048;
/** One in `2 ** sampleBits` smaller objects is remembered, which reveals sharing and cycles. */
const sampleBits = 5;
/**
 * If a remembered object that refers to other objects is met again, the state has a cycle or a
 * shared subtree, which would be copied repeatedly. So each time, the next so many objects that
 * refer to others are remembered too, besides the sample.
 */
const extraRememberedCount = 64;

/**
 * How many recent key lists are cached, so that records can share a `Head`. A new one evicts the
 * oldest.
 */
const recentHeadsMax = 8;
const listHead: Head = { kind: 'Array', protection: undefined, keys: undefined };

export class Capture {
  /** An estimate of the memory that the capture needs until its table is written. */
  heldBytes = 0;
  /** Indexed by row: the original object, which may have changed since it was copied. */
  readonly objects: Items<object> = new Items();
  /** Indexed by row: its head, or the number of an earlier row of the same object. */
  readonly heads: Items<Head | number> = new Items();
  /** The cells of all rows, in row order. A byte array has one cell: a copy of its bytes. */
  readonly cells: Items<unknown> = new Items();
  /**
   * Indexed by row: where its cells begin in `cells`, and (`firstTargets`) the row that its first
   * reference leads to. Both lists have one extra item, so row n always ends where n + 1 begins.
   */
  readonly firstCells: Integers = new Integers();
  readonly firstTargets: Integers = new Integers();
  readonly #rememberedRows = new ObjectTable<number>('inSteps');
  readonly #keyLists: KeyLists = new Map();
  readonly #recentHeads: (Head & { readonly keys: readonly string[] })[] = [];
  /** `for … in` would also list the properties that somebody has added to `Object.prototype`. */
  readonly #recentHeadsMax = Object.keys(Object.prototype).length > 0 ? 0 : recentHeadsMax;
  #extraToRemember = 0;
  #random = 1;

  /**
   * Takes the capture: copies everything that is reachable from `root`. Yields after each bounded
   * step, where the caller may give up. `root` must not change meanwhile.
   *
   * @throws NotDataError without the path to the offending value; also whatever a getter throws
   */
  *takeSteps(root: object): Steps {
    const { objects, heads, cells } = this;
    objects.push(root);
    this.#endRow();
    for (let stepEnd = stepCells; heads.length < objects.length;) {
      const object = objects.at(heads.length);
      const startBytes = this.heldBytes;
      if (!this.#tryAddRepeated(object)) {
        const prototype = Object.getPrototypeOf(object) as unknown;
        const isAdded =
          prototype === Object.prototype
            ? this.#tryAddRecord(object)
            : prototype === Array.prototype && this.#tryAddList(object);
        if (!isAdded) yield* this.#addOther(object);
        this.#maybeRemember(object, this.heldBytes - startBytes);
      }
      this.#endRow();
      const work = cells.length + 4 * heads.length + this.#rememberedRows.workCount / 4;
      if (work < stepEnd) continue;
      stepEnd = work + stepCells;
      yield pause;
    }
  }

  /** If the object is remembered, its new row only names the earlier one. */
  #tryAddRepeated(object: object): boolean {
    const row = this.#rememberedRows.get(object);
    if (row === undefined) return false;
    this.heads.push(row);
    if (this.firstTargets.at(row + 1) > this.firstTargets.at(row))
      this.#extraToRemember += extraRememberedCount;
    return true;
  }

  /** The fast path for a plain object. It skips validation, which costs four times the copying. */
  #tryAddRecord(object: object): boolean {
    // A loop over the keys of a wide object would list them all first.
    if (wideKeyCounts.has(object)) return false;
    const protection = protectionOf(object);
    for (const head of this.#recentHeads) {
      if (head.protection !== protection || !hasKeys(object, head.keys)) continue;
      this.heads.push(head);
      // V8 reads properties fastest in such a loop.
      for (const key in object) this.#add(object[key as never]);
      return true;
    }
    const keys = keysOf(object, this.#keyLists);
    if (keys.length > batchLength) return false;
    const head = { kind: 'Object', protection, keys } as const;
    if (this.#recentHeads.unshift(head) > this.#recentHeadsMax) this.#recentHeads.pop();
    this.heads.push(head);
    this.heldBytes += countedBytes.row;
    for (const key of keys) {
      this.heldBytes += countedBytes.cell + countedBytes.character * key.length;
      this.#add(object[key as never]);
    }
    return true;
  }

  /** The fast path for a short array; a generator for each would double the time. */
  #tryAddList(object: object): boolean {
    if (!Array.isArray(object) || !isShortAndDense(object) || !Object.isExtensible(object))
      return false;
    this.heads.push(listHead);
    this.#addAll(object);
    return true;
  }

  *#addOther(object: object): Steps {
    const row = rowAtOnce(object, this.#keyLists) ?? (yield* rowInSteps(object, this.#keyLists));
    this.heads.push({ kind: row.kind, protection: protectionOf(object), keys: undefined });
    this.heldBytes += countedBytes.row;
    if (isBytes(row.kind)) return yield* this.#addBytes(object as Uint8Array);
    let stepEnd = this.cells.length + stepCells;
    for (let cells: Row['cells'] | undefined = row.cells; cells; cells = nextBatch(row)) {
      this.#addAll(cells);
      if (this.cells.length < stepEnd) continue;
      stepEnd = this.cells.length + stepCells;
      yield pause;
    }
  }

  *#addBytes(bytes: Uint8Array): Steps {
    const { length } = bytes;
    this.heldBytes += 2 * (countedBytes.row + length);
    // The caller must be able to give up before a large allocation.
    if (length > duplicatedBytesMax) yield pause;
    const copy = Buffer.allocUnsafe(length);
    this.cells.push(copy);
    if (length <= stepBytes) return copy.set(bytes);
    for (let at = 0; at < length; at += stepBytes) {
      copy.set(bytes.subarray(at, at + stepBytes), at);
      yield pause;
    }
  }

  #addAll(cells: readonly unknown[]): void {
    for (let at = 0; at < cells.length; at++) this.#add(cells[at]);
  }

  #add(cell: unknown): void {
    this.cells.push(cell);
    this.heldBytes += countedBytes.cell;
    if (typeof cell === 'string') this.heldBytes += countedBytes.character * cell.length;
    else if (isObject(cell)) this.objects.push(cell);
    else checkPrimitive(cell);
  }

  /** Decides whether to remember the object that has just been copied. */
  #maybeRemember(object: object, rowBytes: number): void {
    const row = this.heads.length - 1;
    const isExtra = this.#extraToRemember > 0 && this.objects.length > this.firstTargets.at(row);
    if (isExtra) this.#extraToRemember -= 1;
    // Sample randomly: a fixed stride could miss a cycle of the same length forever.
    this.#random = (Math.imul(this.#random, 1_664_525) + 1_013_904_223) | 0;
    if (isExtra || rowBytes > duplicatedBytesMax || this.#random >>> (32 - sampleBits) === 0)
      this.#rememberedRows.add(object, row);
  }

  #endRow(): void {
    this.heldBytes += countedBytes.row;
    this.firstCells.push(this.cells.length);
    this.firstTargets.push(this.objects.length);
  }
}

function hasKeys(object: object, keys: readonly string[]): boolean {
  let count = 0;
  for (const key in object) if (key !== keys[count++]) return false;
  return count === keys.length;
}
