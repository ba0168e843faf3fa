// Lets the library and `structuredClone` read a value while its call goes on. They cannot read a
// view, and must not change the call's own objects, which the application still has.

import { isObject } from '../../base/plain-object.ts';
import { lockLike } from '../data/objects.ts';
import { type Collection, call } from './call.ts';
import { replaceCells } from './cells.ts';
import { presentContentsOf } from './entries.ts';
import { kindOf, shallowCopyOf } from './kinds.ts';
import { checkWhole } from './rules.ts';
import { rawOf } from './views.ts';

/**
 * The object behind a view, as the call has left it so far; any other value itself. Its parts need
 * the same treatment, and the application must not get it.
 */
export function presentOf<Value>(value: Value): Value {
  try {
    return isObject(value) ? presentContentsOf(rawOf(value)) : value;
  } catch {
    // It is a proxy of the application.
    return value;
  }
}

/**
 * An equal value without views. It may share Dates, bytes and instances of classes with `value`, so
 * the application must not get it.
 *
 * @throws TypeError if it has a Map of a `keyed` state
 */
export function copyWithoutViews<Value>(value: Value): Value {
  if (!isObject(value) || isFlat(rawOf(value))) return rawOf(value);
  const copies = new Map<object, object>();
  const copyOf = (cell: unknown): unknown => {
    if (!isObject(cell)) return cell;
    const raw = rawOf(cell);
    const kind = kindOf(raw);
    if (kind === undefined) return raw;
    if (!copies.has(raw)) {
      checkWhole(raw, 'it copies a Map');
      const contents = presentContentsOf<object>(raw) as Collection;
      if (kind === 'Map') copies.set(raw, new Map(contents as Map<unknown, unknown>));
      else copies.set(raw, kind === 'Set' ? new Set(contents) : shallowCopyOf(raw));
    }
    return copies.get(raw);
  };
  const root = copyOf(value) as Value;
  for (const [raw, copy] of copies) {
    replaceCells(copy, copyOf);
    lockLike(raw, copy);
  }
  return root;
}

function isFlat(object: object): boolean {
  if (Object.getPrototypeOf(object) !== Object.prototype) return false;
  for (const name in object) if (isObject(object[name as keyof object])) return false;
  return true;
}

let nativeClone = globalThis.structuredClone;

const cloneOfViews: typeof structuredClone = (value, options) =>
  nativeClone(copyWithoutViews(value), options);

/** The native `structuredClone` refuses a proxy, so another takes its place during a call. */
export function replaceStructuredClone(): void {
  if (call.outer?.kind !== 'none') return;
  if (globalThis.structuredClone !== cloneOfViews) nativeClone = globalThis.structuredClone;
  globalThis.structuredClone = cloneOfViews;
}

export function restoreStructuredClone(): void {
  if (call.kind === 'none') globalThis.structuredClone = nativeClone;
}
