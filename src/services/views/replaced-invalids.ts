// NaN or an invalid Date that a state has from earlier entries must not block its record, although
// `map.set(id, { ...record, name })` stores it anew. So a command may store such a value in a field
// if what it replaces or removes had one in a field of that name. This finds those names.

import { types } from 'node:util';
import { isObject } from '../../base/plain-object.ts';
import { type Part, partsOf } from '../data/paths.ts';
import { NotDataError, rowInSteps } from '../data/rows.ts';
import { runSteps } from '../data/steps.ts';
import { call } from './call.ts';
import { changedValuesOf } from './saved-values.ts';
import { notesOf, undos } from './undo-log.ts';
import { rawOf } from './views.ts';

export function isInvalid(value: unknown): boolean {
  return Number.isNaN(types.isDate(value) ? value.getTime() : value);
}

/** The items of lists and the entries of collections all have the empty name. */
export function fieldOf({ way, key }: Part): string {
  return way === 'property' ? (key as string) : '';
}

/** @throws NotDataError */
export function* partsIn(object: object): Generator<Part> {
  for (const parts of partsOf(runSteps(rowInSteps(object, new Map())))) yield* parts;
}

/** A value, and the object of the state that has held it. */
interface Held {
  readonly container: object;
  readonly key: unknown;
  readonly value: unknown;
  /** Whether it is known to have been there before the command. */
  readonly isEarlier?: boolean;
}

/** It takes as long as a walk of all that the running command has replaced or removed. */
export function namesOfReplacedInvalids(): Set<string> {
  const isOwn = ownValueTest();
  const names = new Set<string>();
  const seen = new Set<object>();
  const pending = replacedValues();
  for (const held of pending) {
    const { container, key } = held;
    const value = rawOf(held.value);
    if (isOwn({ ...held, value })) continue;
    if (isInvalid(value)) names.add(isCollection(container) ? '' : String(key));
    if (!isObject(value) || types.isDate(value) || seen.has(value)) continue;
    seen.add(value);
    try {
      for (const part of partsIn(value))
        if (isObject(part.value) || Number.isNaN(part.value))
          pending.push({ container: value, key: part.key, value: part.value });
    } catch (error) {
      if (!(error instanceof NotDataError)) throw error;
    }
  }
  return names;
}

function isCollection(object: object): boolean {
  return Array.isArray(object) || types.isMap(object) || types.isSet(object);
}

/** A value of the command's own must not excuse itself, as in `a.sum += 1; a.sum += 2`. */
function ownValueTest(): (held: Held) => boolean {
  const { added, unfit = [], saved } = call;
  const changedDates = new Set<unknown>(changedValuesOf(call));
  // A Date has no view, so one of the state counts as added when it is stored again.
  const newObjects = new Set<unknown>(added).difference(new Set(saved));
  const keysWithNan = new Map<unknown, Set<unknown>>();
  for (let at = 0; at < unfit.length; at += 3)
    keysWithNan.getOrInsertComputed(unfit[at], () => new Set()).add(unfit[at + 1]);
  return ({ container, key, value, isEarlier }) => {
    if (changedDates.has(value)) return true;
    if (isEarlier) return false;
    if (isObject(value)) return newObjects.has(value);
    const keys = keysWithNan.get(container);
    // The items of a list move.
    return keys !== undefined && (Array.isArray(container) || keys.has(key));
  };
}

function replacedValues(): Held[] {
  const replaced: Held[] = [];
  const notedKeys = new Map<object, Set<unknown>>();
  for (const [undo, container, key, old] of notesOf(call)) {
    if (undo === undos.splice || undo === undos.items)
      for (const value of Object.values(old as unknown[])) replaced.push({ container, key, value });
    else if (undo === undos.refill)
      for (const [at, each] of (key as unknown[]).entries())
        replaced.push({ container, key: each, value: (old as unknown[])[at] });
    else {
      const keys = notedKeys.getOrInsertComputed(container, () => new Set());
      const isEarlier = !keys.has(key) && !Array.isArray(container);
      keys.add(key);
      replaced.push({ container, key, value: old, isEarlier });
    }
  }
  for (const [container, { hidden }] of call.drafts ?? [])
    for (const key of hidden) {
      const value = types.isMap(container) ? container.get(key) : key;
      replaced.push({ container, key, value, isEarlier: !notedKeys.get(container)?.has(key) });
    }
  return replaced;
}
