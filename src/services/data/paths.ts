// Names the parts of a state as a program would reach them: `$.orders.get("a").items[3]`. Keys come
// from users, so they are quoted, escaped and cut. Values are never shown, and the members of a Set
// count as values.

import { isObject } from '../../base/plain-object.ts';
import type { Integers } from './long-lists.ts';
import { type KeyLists, type Kind, NotDataError, nextBatch, type Row, rowInSteps } from './rows.ts';
import { pause, type Steps, stepWork } from './steps.ts';

/** One value in an object, and how it is reached. */
export interface Part {
  readonly way: 'property' | 'item' | 'get' | 'keys' | 'values';
  /** A primitive: the name, the key or the position. */
  readonly key: unknown;
  readonly value: unknown;
}

/** Characters of one step of a path. */
export const labelLengthMax = 80;
/** Characters after which a path is cut. */
export const pathLengthMax = 1_000;
const keyLengthMax = 64;

/**
 * The parts of a row (an object taken apart by `rows.ts`) in the order of its cells, a batch at a
 * time.
 */
export function* partsOf(row: Row): Generator<readonly Part[], undefined> {
  const { kind } = row;
  let position = 0;
  for (let cells: Row['cells'] | undefined = row.cells; cells; cells = nextBatch(row)) {
    const parts: Part[] = [];
    const head = cells === row.cells ? firstCellNames[kind] : undefined;
    if (head !== undefined) parts.push({ way: 'property', key: head, value: cells[0] });
    for (let at = parts.length; at < cells.length; position++) {
      const key = cells[at++];
      if (kind === 'Array') parts.push({ way: 'item', key: position, value: key });
      else if (kind === 'Set') parts.push({ way: 'values', key: position, value: key });
      else if (kind !== 'Map') parts.push(propertyPart(kind, key as string, cells[at++]));
      else if (!isObject(key) && !isFunctionOrSymbol(key))
        parts.push({ way: 'get', key, value: cells[at++] });
      else
        parts.push(
          { way: 'keys', key: position, value: key },
          { way: 'values', key: position, value: cells[at++] },
        );
    }
    yield parts;
  }
}

/** The step of a path that leads to a part. */
export function labelOf({ way, key }: Part): string {
  if (way === 'item') return `[${keyText(key)}]`;
  if (way === 'get') return `.get(${keyText(key)})`;
  if (way !== 'property') return `.${way}()[${keyText(key)}]`;
  const isName = (key as string).length <= keyLengthMax && /^[A-Za-z_$][\w$]*$/.test(key as string);
  return isName ? `.${key as string}` : `[${keyText(key)}]`;
}

/** The path with one more step, or with `…` if it would become too long. */
export function extendedPath(path: string, label: string): string {
  if (path.length + label.length <= pathLengthMax && !path.endsWith('…')) return path + label;
  return path.endsWith('…') ? path : `${path}…`;
}

/**
 * The path of the object that `route` leads to, or of the first function or symbol in it. `route`
 * comes from `routeTo`: read from its end, each number selects the nth child that is an object.
 */
export function* pathAlong(root: object, route: Integers, keyLists: KeyLists): Steps<string> {
  let path = '$';
  let object = root;
  for (let at = route.length - 1; at >= -1 && !path.endsWith('…'); at--) {
    let skipCount = at < 0 ? 0 : route.at(at);
    const isWanted = ({ value }: Part): boolean =>
      at < 0 ? isFunctionOrSymbol(value) : isObject(value) && skipCount-- === 0;
    try {
      const part = yield* findPart(object, keyLists, isWanted);
      if (part === undefined) break;
      path = extendedPath(path, labelOf(part));
      object = part.value as object;
    } catch (error) {
      // The object itself is not data, so the path ends here.
      if (!(error instanceof NotDataError)) throw error;
      break;
    }
  }
  return path;
}

function* findPart(
  object: object,
  keyLists: KeyLists,
  isWanted: (part: Part) => boolean,
): Steps<Part | undefined> {
  let work = 0;
  for (const parts of partsOf(yield* rowInSteps(object, keyLists))) {
    const part = parts.find(isWanted);
    if (part !== undefined) return part;
    if (++work % (stepWork / 1_024) === 0) yield pause;
  }
  return undefined;
}

/** For the kinds whose first cell has no key, the name of that cell in a path. */
const firstCellNames: Partial<Record<Kind, string>> = {
  Sparse: 'length',
  Derived: '__proto__',
  Date: 'time',
};

function propertyPart(kind: Kind, key: string, value: unknown): Part {
  const isIndex = kind === 'Sparse' && /^(?:0|[1-9]\d{0,9})$/.test(key);
  return isIndex ? { way: 'item', key: Number(key), value } : { way: 'property', key, value };
}

function isFunctionOrSymbol(value: unknown): boolean {
  return typeof value === 'function' || typeof value === 'symbol';
}

function keyText(key: unknown): string {
  if (typeof key !== 'string') {
    const text = typeof key === 'bigint' ? `${key}n` : String(key);
    return text.length > keyLengthMax ? `${text.slice(0, keyLengthMax)}…` : text;
  }
  let text = '';
  for (const character of key.slice(0, 2 * keyLengthMax + 2)) {
    const escaped = JSON.stringify(character).slice(1, -1).replace(unprintable, escapeOf);
    if (text.length + escaped.length > keyLengthMax) return `"${text}…"`;
    text += escaped;
  }
  return `"${text}"`;
}

/** Characters that can steer a terminal, or end or reverse a line. */
export const unprintable: RegExp = /[\p{Cc}\p{Cs}\u200e\u200f\u2028-\u202e\u2066-\u2069]/u;

function escapeOf(character: string): string {
  return `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`;
}
