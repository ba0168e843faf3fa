// What a call with a key answers or throws must not show the entries of other keys, because its
// caller may have a token for that key alone. `(map, input) => map.set(…)` returns the whole Map
// and is common, so it does not fail: the caller gets a Map with only the entry of its key.

import { types } from 'node:util';
import { isObject } from '../../base/plain-object.ts';
import { keyedMapsIn } from '../data/keyed-maps.ts';
import { lockLike } from '../data/objects.ts';
import { replaceCells } from '../views/cells.ts';
import { shallowCopyOf } from '../views/kinds.ts';
import { presentOf } from '../views/present.ts';
import { rawOf } from '../views/views.ts';

type AnyMap = Map<unknown, unknown>;

/** So many objects are searched before any is remembered. */
const forgottenCountMax = 16;

/**
 * `value` itself, unless it has a Map of the `keyed` state at any depth. Then the objects on the
 * way to that Map are copied, except for errors, which are changed. The call may still be running.
 */
export function withOwnEntries<Value>(value: Value, state: object, key: string): Value {
  if (!isObject(value)) return value;
  const maps: readonly unknown[] = keyedMapsIn(state);
  return reaches(value, maps) ? (narrowed(value, maps, key) as Value) : value;
}

function reaches(root: object, maps: readonly unknown[]): boolean {
  const pending = [root];
  let seen: Set<object> | undefined;
  for (let at = 0; at < pending.length; at++) {
    const object = pending[at] as object;
    if (seen?.has(object)) continue;
    const raw = rawIn(object);
    if (maps.includes(raw)) return true;
    const { length } = pending;
    addPartsOf(presentOf(raw), pending);
    if (at < forgottenCountMax || pending.length === length) continue;
    seen ??= new Set();
    seen.add(object);
  }
  return false;
}

/** A proxy of the application may throw at any use. Whoever copies the value reports that. */
function rawIn(object: object): object {
  try {
    return types.isProxy(object) ? rawOf(object) : object;
  } catch {
    return object;
  }
}

/** Adds the objects that `object` refers to. It runs no getter. */
function addPartsOf(object: object, parts: object[]): void {
  if (types.isProxy(object) || ArrayBuffer.isView(object)) return;
  const add = (cell: unknown): void => {
    if (isObject(cell)) parts.push(cell);
  };
  if (types.isMap(object)) for (const key of object.keys()) add(key);
  if (types.isMap(object) || types.isSet(object)) for (const value of object.values()) add(value);
  else if (Array.isArray(object)) Object.values(object).forEach(add);
  else
    for (const name of Object.getOwnPropertyNames(object))
      add(Object.getOwnPropertyDescriptor(object, name)?.value);
}

function narrowed(root: object, maps: readonly unknown[], key: string): unknown {
  const contentsOf = (raw: object): object =>
    maps.includes(raw) ? ownEntriesOf(presentOf(raw) as AnyMap, key) : presentOf(raw);
  const parents = new Map<unknown, object[]>([[rawIn(root), []]]);
  for (const raw of parents.keys() as Iterable<object>) {
    const parts: object[] = [];
    addPartsOf(contentsOf(raw), parts);
    for (const part of parts) parents.getOrInsertComputed(rawIn(part), () => []).push(raw);
  }
  const leading = new Set(maps.filter((map) => parents.has(map)) as object[]);
  for (const raw of leading) for (const parent of parents.get(raw) ?? []) leading.add(parent);
  const copies = new Map(leading.values().map((raw) => [raw, changeableOf(contentsOf(raw))]));
  const replace = (cell: unknown): unknown => (isObject(cell) && copies.get(rawIn(cell))) || cell;
  for (const [raw, copy] of copies) {
    if (types.isMap(copy) || types.isSet(copy) || Array.isArray(copy)) replaceCells(copy, replace);
    else
      for (const [name, { value }] of Object.entries(Object.getOwnPropertyDescriptors(copy)))
        if (replace(value) !== value && isObject(value))
          Reflect.defineProperty(copy, name, { value: replace(value) });
    lockLike(raw, copy);
  }
  return replace(root);
}

/** A split takes a key that is a number as its text. */
function ownEntriesOf(map: AnyMap, key: string): AnyMap {
  const forms = [key, Number(key), /^-?\d+$/.test(key) ? BigInt(key) : undefined];
  const own = forms.filter((form) => String(form) === key && map.has(form));
  return new Map(own.map((form) => [form, map.get(form)]));
}

/** An error is in no state, and a copy of it would be no error. */
function changeableOf(object: object): object {
  if (types.isMap(object)) return new Map(object);
  if (types.isSet(object)) return new Set(object);
  return Error.isError(object) && !Object.isFrozen(object) ? object : shallowCopyOf(object);
}
