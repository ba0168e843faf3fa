// Builds the objects of a snapshot from the cells that `reader.ts` parses. A snapshot is a table
// with one *row* per object. A row has the object's kind, perhaps preceded by its protection (such
// as `frozen`, for `Object.freeze`), and then its keys and values as *cells*. For example,
// `new Map([['a', { n: 1 }]])` has the rows `["Map","a",[1]]` and `["Object","n",1]`, where `[1]`
// refers to row 1.
//
// No row is kept, and a cell may refer to a row that has not been read yet. So the place of each
// reference is left empty and noted as a *link*, mostly outside the heap. `end` fills in the links
// when all rows have been read.

import { MalformedBytesError } from '../../base/bytes.ts';
import { imminentBytesOf, tableBytesOf } from '../data/growth.ts';
import { Integers, Items } from '../data/long-lists.ts';
import { defineProperty, protectors, Shapes, setLength } from '../data/objects.ts';
import { batchLength, type Kind, kinds, type Protection, wideKeyCounts } from '../data/rows.ts';
import { pause, type Steps, stepWork } from '../data/steps.ts';

/** What is known of a value once it is read. */
export interface ReadTable {
  readonly value: unknown;
  /** The object of each row. */
  readonly objects: Items<object>;
  /** The number of references that are not the first to their object. */
  readonly repeatedCount: number;
  /** The collection with the most cells, if one has more than `batchLength`. */
  readonly largest: object | undefined;
}

/** A cell that stands for the object of a row. */
export class Reference {
  readonly row: number;

  constructor(row: number) {
    expect(row === (row | 0) && row >= 0, 'the number of a row');
    this.row = row | 0;
  }
}

/** @throws MalformedBytesError */
export function expect(condition: boolean, what: string): asserts condition {
  if (!condition)
    throw new MalformedBytesError(`not the data of a typed machine: expected ${what}`);
}

/**
 * Where a link's value goes, unless into an array. A `property` has its name in `#deferredCells`.
 */
const slots = { property: -1, prototype: -2, member: -3, key: -4, value: -5 } as const;
/** The target of a link whose value is not a row, but the next item of `#deferredCells`. */
const noRow = -1;
const protections = Object.keys(protectors) as readonly unknown[];

/** Its methods throw MalformedBytesError. */
export class TableBuilder {
  readonly #objects = new Items<object>();
  /** Three numbers per link: its row, its position or one of `slots`, and its target row. */
  readonly #links = new Integers();
  /** The property names and primitive values that the links need, in the order of the links. */
  readonly #deferredCells = new Items<unknown>();
  /** Two numbers per protected object: its row, and its position in `protections`. */
  readonly #protectedRows = new Integers();
  /** Creates arrays, and plain objects for recently seen lists of keys. */
  readonly #shapes = new Shapes();
  /** Long byte arrays, and the parts that are still to be copied into them. */
  readonly #copies: { readonly bytes: Uint8Array; readonly parts: Uint8Array[] }[] = [];
  #largest: object | undefined;
  #largestCount = batchLength;

  /** The size of the hash tables of the Maps and Sets that `end` will fill. */
  readonly #deferredTables = { bytes: 0, largestBytes: 0 };

  // The row that is being read.
  #kind: Kind | undefined;
  #protection: Protection | undefined;
  #object: object | undefined;
  /** The cells that are not yet in the object. */
  #cells: unknown[] = [];
  /** The number of cells that are already in the object. */
  #count = 0;
  /** The length of a sparse array, or the prototype of a derived object. */
  #lengthOrPrototype: unknown;
  /**
   * A Map or Set keeps the order of insertion, and has no place that could be left empty. So from
   * its first reference on, all its entries become links, even primitives, and `end` inserts them.
   */
  #isDeferring = false;
  #byteParts: Uint8Array[] = [];
  /** Up to three digits of Base64 that wait for the rest of their group. */
  #digits = '';

  /** The heap needed at once for the growth of the present collection, or by `end`. */
  get imminentHeapBytes(): number {
    const growing =
      this.#object === undefined || this.#isDeferring ? 0 : imminentBytesOf(this.#object);
    // While a table doubles, the former one is still there.
    return Math.max(growing, this.#deferredTables.bytes + this.#deferredTables.largestBytes / 2);
  }

  /** Adds a cell to the present row. */
  add(cell: unknown): void {
    const kind = this.#kind;
    if (kind === undefined) this.#addKindOrProtection(cell);
    else if ((kind === 'Sparse' || kind === 'Derived') && this.#lengthOrPrototype === undefined) {
      expect(cell !== undefined, 'a length or a prototype');
      this.#lengthOrPrototype = cell;
    } else if (this.#cells.push(cell) === 2 * batchLength) this.#fill(kind);
  }

  /**
   * In the row of a byte array, decodes a chunk of its Base64, which may be too long for a string.
   */
  tryAddDigits(part: string): boolean {
    if ((this.#kind !== 'Uint8Array' && this.#kind !== 'Buffer') || this.#cells.length > 0)
      return false;
    const digits = this.#digits + part;
    const end = digits.length - (digits.length % 4);
    this.#byteParts.push(Buffer.from(digits.slice(0, end), 'base64'));
    this.#digits = digits.slice(end);
    return true;
  }

  endRow(): void {
    const kind = this.#kind;
    expect(kind !== undefined, 'a known kind');
    const object = this.#completeObject(kind);
    if (this.#protection !== undefined) {
      expect(!ArrayBuffer.isView(object) || this.#protection === 'closed', 'writable bytes');
      this.#protectedRows.push(this.#objects.length);
      this.#protectedRows.push(protections.indexOf(this.#protection));
    }
    if (this.#count > this.#largestCount)
      [this.#largest, this.#largestCount] = [object, this.#count];
    if (this.#count > 2 * batchLength && (kind === 'Object' || kind === 'Derived'))
      wideKeyCounts.set(object, this.#count / 2);
    if (this.#isDeferring) {
      const bytes =
        kind === 'Map' ? tableBytesOf('Map', this.#count / 2) : tableBytesOf('Set', this.#count);
      this.#deferredTables.bytes += bytes;
      this.#deferredTables.largestBytes = Math.max(this.#deferredTables.largestBytes, bytes);
    }
    this.#objects.push(object);
    this.#kind = undefined;
    this.#protection = undefined;
    this.#object = undefined;
    this.#lengthOrPrototype = undefined;
    if (this.#cells.length > 0) this.#cells = [];
    this.#count = 0;
    this.#isDeferring = false;
  }

  /** Completes all objects. @param root the cell of the whole value */
  *end(root: unknown): Steps<ReadTable> {
    for (const { bytes, parts } of this.#copies) {
      let end = bytes.length;
      for (let part = parts.pop(); part !== undefined; part = parts.pop()) {
        end -= part.length;
        bytes.set(part, end);
        if (parts.length % 64 === 63) yield pause;
      }
      yield pause;
    }
    const repeatedCount = yield* this.#link();
    for (let at = 0; at < this.#protectedRows.length; at += 2) {
      const protection = protections[this.#protectedRows.at(at + 1)] as Protection;
      protectors[protection](this.#objects.at(this.#protectedRows.at(at)));
      if (at % stepWork === stepWork - 2) yield pause;
    }
    const value = root instanceof Reference ? this.#objectOf(root.row) : root;
    return { value, objects: this.#objects, repeatedCount, largest: this.#largest };
  }

  #addKindOrProtection(word: unknown): void {
    // The string from `kinds` is quicker to compare than the string that was read.
    this.#kind = kinds[kinds.indexOf(word as Kind)];
    if (this.#kind !== undefined) return;
    expect(this.#protection === undefined && protections.includes(word), 'a known kind');
    this.#protection = word as Protection;
  }

  #completeObject(kind: Kind): object {
    const cells = this.#cells;
    if (kind === 'Date') return new Date(typeof cells[0] === 'number' ? cells[0] : Number.NaN);
    if (kind === 'Uint8Array') return this.#byteArray();
    if (kind === 'Buffer') return Buffer.from(this.#byteArray().buffer);
    const object = this.#fill(kind);
    const first = this.#lengthOrPrototype;
    if (kind === 'Sparse') {
      expect(typeof first === 'number' && first >>> 0 === first, 'a length');
      setLength(object as unknown[], first);
    } else if (kind === 'Derived' && first instanceof Reference)
      this.#addLink(slots.prototype, first.row);
    else if (kind === 'Derived') {
      expect(first === null, 'a prototype');
      Object.setPrototypeOf(object, null);
    }
    return object;
  }

  #byteArray(): Uint8Array {
    const [digits] = this.#cells;
    expect(typeof digits === 'string', 'bytes');
    const last = Buffer.from(this.#digits + digits, 'base64');
    const parts = this.#byteParts;
    if (parts.length === 0) return new Uint8Array(last);
    parts.push(last);
    this.#byteParts = [];
    this.#digits = '';
    const bytes = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
    if (parts.length > 64) this.#copies.push({ bytes, parts });
    else bytes.set(Buffer.concat(parts));
    return bytes;
  }

  /** Moves the waiting cells into the row's object, and creates the object for the first cells. */
  #fill(kind: Kind): object {
    const cells = this.#cells;
    let object: object;
    if (kind === 'Array') object = this.#withItems(cells);
    else if (kind === 'Set') object = this.#withMembers(cells);
    else {
      expect(cells.length % 2 === 0, 'a value for each key');
      object = kind === 'Map' ? this.#withEntries(cells) : this.#withProperties(kind, cells);
    }
    this.#object = object;
    this.#count += cells.length;
    this.#cells = [];
    return object;
  }

  #withItems(cells: unknown[]): unknown[] {
    for (let at = 0; at < cells.length; at++) {
      const cell = cells[at];
      if (!(cell instanceof Reference)) continue;
      this.#addLink(this.#count + at, cell.row);
      cells[at] = null;
    }
    const array = this.#object as unknown[] | undefined;
    if (array === undefined) return this.#shapes.arrayOf(cells);
    array.push(...cells);
    return array;
  }

  #withMembers(cells: readonly unknown[]): Set<unknown> {
    const set = (this.#object as Set<unknown> | undefined) ?? new Set();
    for (const cell of cells) {
      this.#isDeferring ||= cell instanceof Reference;
      if (this.#isDeferring) this.#defer(slots.member, cell);
      else set.add(cell);
    }
    return set;
  }

  #withEntries(cells: readonly unknown[]): Map<unknown, unknown> {
    const map = (this.#object as Map<unknown, unknown> | undefined) ?? new Map();
    for (let at = 0; at < cells.length; at += 2) {
      const key = cells[at];
      const value = cells[at + 1];
      this.#isDeferring ||= key instanceof Reference || value instanceof Reference;
      if (this.#isDeferring) {
        this.#defer(slots.key, key);
        this.#defer(slots.value, value);
      } else map.set(key, value);
    }
    return map;
  }

  #withProperties(kind: Kind, cells: readonly unknown[]): object {
    const shaped =
      kind === 'Object' && this.#count === 0 ? this.#shapes.objectFor(cells) : undefined;
    const object = shaped ?? this.#object ?? (kind === 'Sparse' ? [] : {});
    for (let at = 0; at < cells.length; at += 2) {
      const key = cells[at] as string;
      let value = cells[at + 1];
      if (value instanceof Reference) {
        this.#addLink(slots.property, value.row);
        this.#deferredCells.push(key);
        value = null;
      }
      if (shaped !== undefined) (object as Record<string, unknown>)[key] = value;
      else {
        expect(typeof key === 'string' && !Object.hasOwn(object, key), 'a new key');
        defineProperty(object, key, value);
      }
    }
    return object;
  }

  #defer(slot: number, cell: unknown): void {
    this.#addLink(slot, cell instanceof Reference ? cell.row : noRow);
    if (!(cell instanceof Reference)) this.#deferredCells.push(cell);
  }

  #addLink(slot: number, target: number): void {
    this.#links.push(this.#objects.length);
    this.#links.push(slot);
    this.#links.push(target);
  }

  /** Fills in all links. @returns how many references are not the first to their row */
  *#link(): Steps<number> {
    const links = this.#links;
    let key: unknown;
    let lastTarget = 0;
    let repeatedCount = 0;
    for (let at = 0, work = 0; at < links.length; at += 3) {
      const object = this.#objects.at(links.at(at));
      const slot = links.at(at + 1);
      const target = links.at(at + 2);
      const value = target === noRow ? this.#deferredCells.take() : this.#objectOf(target);
      if (slot === slots.key) key = value;
      else if (slot !== slots.value) this.#put(object, slot, value);
      else {
        (object as Map<unknown, unknown>).set(key, value);
        if (target > lastTarget) work += shareKey(value as object, key);
      }
      // Rows are numbered in the order of their first references, so this one was seen before.
      if (target !== noRow && target <= lastTarget) repeatedCount += 1;
      lastTarget = Math.max(lastTarget, target);
      if (++work < 2 * stepWork) continue;
      work = 0;
      yield pause;
    }
    return repeatedCount;
  }

  #put(object: object, slot: number, value: unknown): void {
    if (slot >= 0) (object as unknown[])[slot] = value;
    else if (slot === slots.property)
      (object as Record<string, unknown>)[this.#deferredCells.take() as string] = value;
    else if (slot === slots.member) (object as Set<unknown>).add(value);
    else expect(Reflect.setPrototypeOf(object, value as object), 'a prototype');
  }

  #objectOf(row: number): object {
    expect(row < this.#objects.length, 'a row for each reference');
    return this.#objects.at(row);
  }
}

/**
 * A record often contains the key under which a Map holds it. Both were one string before the
 * snapshot, so this makes them one string again.
 *
 * @returns how many properties it has looked at
 */
function shareKey(record: object, key: unknown): number {
  if (typeof key !== 'string' || key.length > batchLength) return 0;
  if (Object.getPrototypeOf(record) !== Object.prototype || wideKeyCounts.has(record)) return 0;
  const properties = record as Record<string, unknown>;
  const names = Object.keys(record);
  for (const name of names) if (properties[name] === key) properties[name] = key;
  return names.length;
}
