// The view of an array. The native methods work on it too, but item by item: `shift` would make a
// write for each. So the common ones are replaced by methods that run on the raw array.

import { isObject } from '../../base/plain-object.ts';
import type { Fields } from './call.ts';
import { PairIterator, ViewIterator } from './iterators.ts';
import { checkRemovable, setProperty, writeTraps } from './objects.ts';
import { checkWrite } from './rules.ts';
import { needsNote, noteUndo, saveWhole, undos } from './undo-log.ts';
import { isUnfit, noteUnfit, rawKey, rawOf, stored, viewOf } from './views.ts';
import { hashValue } from './write-hash.ts';

type AnyFunction = (this: unknown, ...given: unknown[]) => unknown;
type Method = (raw: unknown[], given: unknown[], view: unknown[], native: AnyFunction) => unknown;

/** The most items that an undo passes to `splice` as arguments. */
const splicedCountMax = 4_096;

const methods = new Map<PropertyKey, AnyFunction>();

function replace(names: readonly PropertyKey[], method: Method): void {
  for (const name of names) {
    const native = Reflect.get(Array.prototype, name) as AnyFunction;
    methods.set(name, function (...given) {
      const raw = rawOf(this);
      if (raw === this) return native.apply(this, given);
      return method(raw as unknown[], given, this as unknown[], native);
    });
  }
}

/** Replaces the items of a new array by their views. */
function withViews(items: unknown): unknown[] {
  const list = items as unknown[];
  for (let at = 0; at < list.length; at++) if (isObject(list[at])) list[at] = viewOf(list[at]);
  return list;
}

function visitor([visit, self]: unknown[], view: unknown[]): unknown {
  if (typeof visit !== 'function') return visit;
  return (item: unknown, at: number): unknown => visit.call(self, viewOf(item), at, view);
}

// Reads.

replace(['values', Symbol.iterator], (raw) => new ViewIterator(raw.values()));
replace(['entries'], (raw) => new PairIterator(raw));
replace(
  ['forEach', 'map', 'flatMap', 'some', 'every', 'findIndex', 'findLastIndex'],
  (raw, given, view, native) => native.call(raw, visitor(given, view)),
);
replace(['find', 'findLast'], (raw, given, view, native) =>
  viewOf(native.call(raw, visitor(given, view))),
);
replace(['filter'], (raw, given, view) => withViews(raw.filter(visitor(given, view) as never)));
replace(['slice', 'toReversed'], (raw, given, _, native) => withViews(native.apply(raw, given)));
replace(['at'], (raw, [at]) => viewOf(raw.at(at as number)));
replace(['indexOf', 'lastIndexOf', 'includes'], (raw, [item, ...from], _, native) =>
  native.call(raw, rawOf(item), ...from),
);
replace(['toSorted', 'toSpliced', 'with', 'concat', 'flat'], (raw, given, _, native) =>
  native.apply(withViews(raw.slice()), given),
);
replace(['join'], (raw, given, _, native) => native.apply(raw, given));
replace(['reduce', 'reduceRight'], (raw, given, view, native) => {
  const [step, first] = given;
  if (given.length < 2 || typeof step !== 'function') return native.apply(view, given);
  const next = (sum: unknown, item: unknown, at: number): unknown =>
    (step as AnyFunction)(sum, viewOf(item), at, view);
  return native.call(raw, next, first);
});

// Writes.

replace(['push'], (raw, items) => {
  checkWrite('push()');
  if (needsNote(raw)) noteUndo(undos.assign, raw, 'length', raw.length);
  for (const item of items) raw.push(stored(item, raw, raw.length));
  return raw.length;
});
replace(['pop'], (raw) => {
  checkWrite('pop()');
  return viewOf(splice(raw, Math.max(raw.length - 1, 0), 1, [])[0]);
});
replace(['shift'], (raw) => {
  checkWrite('shift()');
  // Only `shift` itself can drop the first item without moving the others.
  if (!(0 in raw)) return void splice(raw, 0, 1, []);
  checkRemovable(raw);
  if (needsNote(raw)) noteUndo(undos.unshift, raw, 0, raw[0]);
  hashValue('shift');
  return viewOf(raw.shift());
});
replace(['unshift'], (raw, items) => {
  checkWrite('unshift()');
  splice(raw, 0, 0, items);
  return raw.length;
});
replace(['splice'], (raw, given) => {
  checkWrite('splice()');
  const [from = 0, count = 0] = given.slice(0, 2).map((each) => Math.trunc(Number(each)) || 0);
  const start = from < 0 ? Math.max(raw.length + from, 0) : Math.min(from, raw.length);
  const removedCount = given.length === 1 ? raw.length : Math.max(count, 0);
  return withViews(splice(raw, start, removedCount, given.slice(2)));
});
replace(['sort'], (raw, [compare], view) => {
  checkWrite('sort()');
  noteOrder(raw, 'sort');
  const onViews = (one: unknown, other: unknown): unknown =>
    (compare as AnyFunction)(viewOf(one), viewOf(other));
  raw.sort((typeof compare === 'function' ? onViews : compare) as never);
  return view;
});
replace(['reverse'], (raw, _, view) => {
  checkWrite('reverse()');
  noteOrder(raw, 'reverse');
  raw.reverse();
  return view;
});
replace(['fill'], (raw, given, view, native) => {
  checkWrite('fill()');
  // An object would have to be stored item by item.
  if (given.length > 1 || isObject(given[0]) || !Object.isExtensible(raw))
    return native.apply(view, given);
  noteOrder(raw, 'fill');
  hashValue(given[0]);
  if (isUnfit(given[0])) noteUnfit(given[0], raw, 0);
  raw.fill(given[0]);
  return view;
});
// It is replaced only so that the error of a query names it.
replace(['copyWithin'], (_, given, view, native) => {
  checkWrite('copyWithin()');
  return native.apply(view, given);
});

/** @returns the raw items that it has removed */
function splice(raw: unknown[], start: number, count: number, items: unknown[]): unknown[] {
  const removed = raw.slice(start, start + count);
  if (removed.length > items.length) checkRemovable(raw);
  if (removed.length < items.length && !Object.isExtensible(raw))
    throw new TypeError('cannot add an item to an array that is not extensible');
  if (removed.length > splicedCountMax || !Object.isExtensible(raw)) saveWhole(raw);
  else if (needsNote(raw, 3 + removed.length))
    noteUndo(undos.splice, raw, [start, items.length], removed);
  hashValue(start);
  hashValue(removed.length);
  const added = items.map((item, at) => stored(item, raw, start + at));
  return raw.splice(start, count, ...added);
}

function noteOrder(raw: unknown[], method: string): void {
  // A hole would be filled, and its item could not be put back.
  if (!Object.isExtensible(raw) && Object.keys(raw).length < raw.length) checkRemovable(raw);
  saveWhole(raw);
  hashValue(method);
}

function setItem(raw: unknown[], name: PropertyKey, value: unknown, target: object): boolean {
  const at = typeof name === 'string' ? Number(name) >>> 0 : 0;
  const isItem = name === String(at) && at < 2 ** 32 - 1;
  if ((!isItem && name !== 'length') || (target !== viewOf(raw) && rawOf(target) !== raw))
    return setProperty(raw as unknown as Fields, name, value, target);
  checkWrite('set', name);
  if (!isItem) return setLength(raw, Number(value));
  if (needsNote(raw)) {
    if (at >= raw.length) noteUndo(undos.assign, raw, 'length', raw.length);
    else noteUndo(at in raw ? undos.assign : undos.remove, raw, at, raw[at]);
  }
  hashValue(at);
  raw[at] = stored(value, raw, at);
  return true;
}

function setLength(raw: unknown[], length: number): true {
  if (Number.isInteger(length) && length >= 0 && length < raw.length)
    splice(raw, length, raw.length, []);
  else {
    if (needsNote(raw)) noteUndo(undos.assign, raw, 'length', raw.length);
    hashValue(length);
    raw.length = length;
  }
  return true;
}

export const arrayHandler: ProxyHandler<unknown[]> = {
  get(raw, name) {
    const value = (raw as unknown as Fields)[name];
    if (typeof value === 'object') return value === Array.prototype ? value : viewOf(value);
    if (typeof value === 'function') return methods.get(name) ?? value;
    return value === undefined && name === rawKey ? raw : value;
  },
  ...(writeTraps as ProxyHandler<object>),
  set: setItem,
};
