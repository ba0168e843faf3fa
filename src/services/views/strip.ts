// Takes the views out of the objects that a call has made, in place: out of those that a command
// has stored, and out of its result. The walk ends at each view, so its time depends only on what
// is new.

import { types } from 'node:util';
import { isObject } from '../../base/plain-object.ts';
import { protectors } from '../data/objects.ts';
import { protectionOf } from '../data/rows.ts';
import { type Collection, call, type Fields } from './call.ts';
import { type Replace, replaceCells } from './cells.ts';
import { kindOf, rawOf, shallowCopyOf } from './views.ts';
import { hashBytes, hashValue } from './write-hash.ts';

/** The copies of frozen objects, which could not give up their views. */
type Copies = ReadonlyMap<unknown, object>;

/** Up to this many objects, a search is quicker than a Set. */
const searchedCountMax = 16;

/** Walks new objects, each once. */
class Walk {
  readonly objects: object[] = [];
  readonly #isHashed: boolean;
  #seen: Set<object> | undefined;

  constructor(isHashed: boolean) {
    this.#isHashed = isHashed;
  }

  readonly replace: Replace = (cell) => {
    if (this.#isHashed) hashValue(cell);
    if (!isObject(cell)) return cell;
    const raw = rawOf(cell);
    if (raw === cell && this.#isNew(cell)) this.objects.push(cell);
    return raw;
  };

  /** Walks what `replace` has been given. The caller must put the copies in place. */
  finish(): Copies | undefined {
    const holders: object[] = [];
    for (const object of this.objects) {
      if (this.#isHashed && Object.getPrototypeOf(object) !== Object.prototype) hashInner(object);
      if (!replaceCells(object, this.replace)) holders.push(object);
    }
    return holders.length === 0 ? undefined : replaceFrozen(this.objects, holders);
  }

  #isNew(object: object): boolean {
    if (this.objects.length <= searchedCountMax) return !this.objects.includes(object);
    this.#seen ??= new Set(this.objects);
    const { size } = this.#seen;
    return this.#seen.add(object).size > size;
  }
}

function hashInner(object: object): void {
  if (types.isDate(object)) hashValue(object.getTime());
  else if (types.isUint8Array(object)) hashBytes(object);
}

/** Copies the frozen objects that hold a view, and the frozen ones that refer to such an object. */
function replaceFrozen(objects: readonly object[], holders: readonly object[]): Copies {
  const frozenParents = new Map<unknown, object[]>();
  for (const parent of objects.filter(Object.isFrozen))
    replaceCells(parent, (cell) => {
      if (isObject(cell))
        frozenParents.get(cell)?.push(parent) ?? frozenParents.set(cell, [parent]);
      return cell;
    });
  const copies = new Map<unknown, object>();
  const pending = new Set(holders);
  for (const object of pending) {
    const kind = kindOf(object);
    if (kind !== 'Object' && kind !== 'Array') continue;
    copies.set(object, shallowCopyOf(object));
    for (const parent of frozenParents.get(object) ?? []) pending.add(parent);
  }
  const replace: Replace = (cell) => copies.get(cell) ?? rawOf(cell);
  for (const object of objects) {
    const copy = copies.get(object);
    replaceCells(copy ?? object, replace);
    const protection = copy && protectionOf(object);
    if (copy && protection) protectors[protection](copy);
  }
  return copies;
}

/**
 * For a commit: takes the views out of what the command has stored, and hashes that.
 * @returns what `placeCopies` needs @throws what a getter of the application throws
 */
export function stripAdded(): Copies | undefined {
  const walk = new Walk(true);
  for (const object of call.added) walk.replace(object);
  const copies = walk.finish();
  call.unviewedCount += walk.objects.length;
  return copies;
}

/** Puts the copies where the command has stored their originals. The drafts must be applied. */
export function placeCopies(copies: Copies): void {
  const replace: Replace = (cell) => copies.get(cell) ?? cell;
  const searched = new Set<object>();
  for (const [at, original] of call.added.entries()) {
    const copy = copies.get(original);
    const [container, key] = call.places.slice(2 * at, 2 * at + 2) as [object, PropertyKey];
    if (copy === undefined || searched.has(container)) continue;
    if (types.isMap(container) || types.isSet(container)) {
      if (tryReplaceValue(container, key, copies)) continue;
    } else if (Object.hasOwn(container, key) && (container as Fields)[key] === original) {
      (container as Fields)[key] = copy;
      continue;
    }
    // It is a key, or an item that has moved.
    searched.add(container);
    replaceCells(container, replace);
  }
}

function tryReplaceValue(collection: Collection, key: unknown, copies: Copies): boolean {
  if (!types.isMap(collection) || copies.has(key)) return false;
  const copy = copies.get(collection.get(key));
  if (copy !== undefined) collection.set(key, copy);
  return true;
}

/** For a result or a thrown value, once its call has ended. It never throws. */
export function withoutViews<Value>(value: Value): Value {
  if (!isObject(value)) return value;
  try {
    const walk = new Walk(false);
    const raw = walk.replace(value);
    return (walk.finish()?.get(raw) ?? raw) as Value;
  } catch {
    // A getter or a proxy of the application has thrown. Whoever copies the value reports that.
    return value;
  }
}
