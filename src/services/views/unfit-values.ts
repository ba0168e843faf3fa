// Fails a command that would leave something in the state which is not data, or NaN or an invalid
// Date. The first would stop every replica at its next snapshot, and the others spread in silence.
// Only what the command has stored is looked at, and only at the commit, so it may still correct a
// value. Logs are replayed with these rules, so they must never change.

import { types } from 'node:util';
import { isObject } from '../../base/plain-object.ts';
import { extendedPath, labelOf, type Part } from '../data/paths.ts';
import {
  checkPrimitive,
  type KeyLists,
  NotDataError,
  nextBatch,
  type Row,
  rowAtOnce,
  rowInSteps,
} from '../data/rows.ts';
import { runSteps } from '../data/steps.ts';
import { type Collection, call, type Fields } from './call.ts';
import { presentContentsOf } from './entries.ts';
import { fieldOf, isInvalid, namesOfReplacedInvalids, partsIn } from './replaced-invalids.ts';
import { changedValuesOf } from './saved-values.ts';
import { isUnfit, rawOf } from './views.ts';

/** So many objects are walked before any is remembered. */
const forgottenCountMax = 16;
/** The values of the state that are searched for the path in an error. */
const searchedCountMax = 16_384;

/** @throws TypeError, with the path of the value and the way on */
export function checkStoredValues(): void {
  if (call.unfit !== undefined || (call.added.length > 0 && !areFit(call.added))) checkPlaces();
  if (call.saved.length === 0) return;
  const date = changedValuesOf(call).find(isInvalid);
  if (date !== undefined) throw invalidStored(date, pathTo(date));
}

/** The quick test of new objects, which almost all commands pass. It ends at each view. */
function areFit(roots: readonly object[]): boolean {
  const pending = roots.slice();
  const keyLists: KeyLists = new Map();
  let seen: Set<object> | undefined;
  try {
    for (let at = 0; at < pending.length; at++) {
      const object = pending[at] as object;
      if (seen?.has(object)) continue;
      const { length } = pending;
      const row = rowAtOnce(object, keyLists) ?? runSteps(rowInSteps(object, keyLists));
      for (let cells: Row['cells'] | undefined = row.cells; cells; cells = nextBatch(row))
        for (const cell of cells) {
          if (isUnfit(cell)) return false;
          if (isObject(cell) && rawOf(cell) === cell) pending.push(cell);
        }
      const isSmallLeaf = pending.length === length && row.rest === undefined;
      if (at < forgottenCountMax || (isSmallLeaf && row.cells.length <= 64)) continue;
      seen ??= new Set();
      seen.add(object);
    }
  } catch (error) {
    if (error instanceof NotDataError) return false;
    throw error;
  }
  return true;
}

/** One value that the command has put into an object of the state. */
interface Write {
  readonly container: object;
  readonly key: unknown;
  readonly value: unknown;
}

/** Finds the first unfit value that has stayed where the command has put it. */
function checkPlaces(): void {
  const { added, places, unfit = [] } = call;
  const writes: Write[] = added.map((value, at) => ({
    container: places[2 * at] as object,
    key: places[2 * at + 1],
    value,
  }));
  for (let at = 0; at < unfit.length; at += 3)
    writes.push({ container: unfit[at] as object, key: unfit[at + 1], value: unfit[at + 2] });
  const itemSets = new Map<object, ReadonlySet<unknown>>();
  const seen = new Set<object>();
  let replacedNames: ReadonlySet<string> | undefined;
  const wasReplaced = (name: string): boolean => {
    replacedNames ??= namesOfReplacedInvalids();
    return replacedNames.has(name);
  };
  for (const write of writes) {
    const part = presentPartOf(write, itemSets);
    if (part !== undefined) checkPart(write.container, part, seen, wasReplaced);
  }
}

/** Undefined if the command has removed or replaced the value again. */
function presentPartOf(
  { container, key, value }: Write,
  itemSets: Map<object, ReadonlySet<unknown>>,
): Part | undefined {
  if (types.isMap(container) || types.isSet(container)) {
    const contents = presentContentsOf<Collection>(container);
    if (types.isMap(contents) && contents.has(key) && Object.is(contents.get(key), value))
      return { way: 'get', key: isObject(key) ? '…' : key, value };
    return contents.has(value) ? { way: 'keys', key: '…', value } : undefined;
  }
  if (typeof key === 'symbol')
    return Object.hasOwn(container, key)
      ? { way: 'property', key: String(key), value: key }
      : undefined;
  if (typeof key !== 'number')
    return Object.is((container as Fields)[key as string], value)
      ? { way: 'property', key, value }
      : undefined;
  // An item may have moved since.
  const items = itemSets.get(container) ?? new Set(Object.values(container));
  itemSets.set(container, items);
  return items.has(value) ? { way: 'item', key, value } : undefined;
}

/** @param wasReplaced whether the command has only carried an invalid value of this field over */
function checkPart(
  container: object,
  first: Part,
  seen: Set<object>,
  wasReplaced: (name: string) => boolean,
): void {
  const pending = [{ part: first, path: labelOf(first) }];
  for (const { part, path } of pending) {
    const { value } = part;
    if (isInvalid(value)) {
      if (wasReplaced(fieldOf(part))) continue;
      throw invalidStored(value, pathTo(container) + path);
    }
    try {
      checkPrimitive(value);
      if (!isObject(value) || rawOf(value) !== value || seen.has(value)) continue;
      seen.add(value);
      for (const inner of partsIn(value))
        if (isObject(inner.value) || isUnfit(inner.value))
          pending.push({ part: inner, path: extendedPath(path, labelOf(inner)) });
        else if (Number.isNaN(inner.key))
          pending.push({ part: { way: 'keys', key: '…', value: inner.key }, path });
    } catch (error) {
      if (!(error instanceof NotDataError)) throw error;
      throw new TypeError(
        `${call.name} would store ${error.what} at ${pathTo(container)}${path}, which is not data. Store plain objects, arrays, Map, Set, Date and Uint8Array, or a text such as value.toString(); or give the service a stateCodec`,
      );
    }
  }
}

function invalidStored(value: unknown, path: string): TypeError {
  return new TypeError(
    isObject(value)
      ? `${call.name} would store an invalid Date at ${path}. Check what it is made of, or store null`
      : `${call.name} would store NaN at ${path}. If a stored record lacks a new field, give it a default, as in (record.points ?? 0) + 1, or set it in migrate; for a missing number, store null. If a record that is copied has NaN already, correct it in migrate`,
  );
}

/** The path of an object of the state, or `…` if a short search does not find it. */
function pathTo(target: object): string {
  const paths = new Map([[call.state, '$']]);
  let count = 0;
  for (const [object, path] of paths) {
    if (paths.has(target)) break;
    try {
      for (const part of call.isKeyed(object) ? ownPartsIn(object) : partsIn(object)) {
        if (++count > searchedCountMax) return paths.get(target) ?? '…';
        const value = rawOf(part.value);
        if (isObject(value) && !paths.has(value))
          paths.set(value, extendedPath(path, labelOf(part)));
      }
    } catch (error) {
      if (!(error instanceof NotDataError)) throw error;
    }
  }
  return paths.get(target) ?? '…';
}

/** An error must not name the key of another user. */
function ownPartsIn(map: object): Part[] {
  return [{ way: 'get', key: call.key, value: (map as Map<unknown, unknown>).get(call.key) }];
}
