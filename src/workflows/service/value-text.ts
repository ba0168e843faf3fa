// Writes the values of runs as JSON, for packed runs and remembered ids. What JSON lacks becomes
// `{ "$": [KIND, CONTENT] }`. These strings are part of the state, so their form changes only with
// a new version of the service.

import { types } from 'node:util';

/**
 * How many more parts of a value may be written. This also stops a cycle, or a value that refers to
 * the same parts very often.
 */
interface Budget {
  valueCount: number;
  readonly isSorted: boolean;
}

/** An entry of a Map is a level of its own here, so this is above twice what `stored` allows. */
const depthMax = 128;
const tag = '$';

class Unwritable extends Error {}

/** Undefined if the value has more parts than `valueCountMax`, or one that is not plain data. */
export function valueText(value: unknown, valueCountMax: number): string | undefined {
  try {
    return JSON.stringify(jsonOf(value, { valueCount: valueCountMax, isSorted: false }, 0));
  } catch (error) {
    if (error instanceof Unwritable) return undefined;
    throw error;
  }
}

/**
 * A string that equal inputs share, whatever the order of their keys. The value is from `stored`.
 */
export function canonicalText(value: unknown): string {
  return JSON.stringify(jsonOf(value, { valueCount: Infinity, isSorted: true }, 0));
}

/** The reverse of `valueText`. */
export function valueIn(text: string): unknown {
  const json: unknown = JSON.parse(text);
  return text.includes(`{"${tag}":`) ? untagged(json) : json;
}

function jsonOf(value: unknown, budget: Budget, depth: number): unknown {
  if (--budget.valueCount < 0 || depth > depthMax) throw new Unwritable();
  if (typeof value === 'string' || typeof value === 'boolean' || value === null) return value;
  if (typeof value === 'number') {
    if (Object.is(value, -0)) return tagged('number', '-0');
    return Number.isFinite(value) ? value : tagged('number', String(value));
  }
  if (typeof value === 'bigint') return tagged('bigint', String(value));
  if (value === undefined) return tagged('undefined', 0);
  const inner = (item: unknown): unknown => jsonOf(item, budget, depth + 1);
  const members = (items: Iterable<unknown>): unknown[] => {
    const all = Array.from(items, inner);
    return budget.isSorted ? sorted(all) : all;
  };
  if (Array.isArray(value)) return Array.from(value, inner);
  if (types.isDate(value)) return tagged('Date', inner(value.getTime()));
  if (types.isMap(value)) return tagged('Map', members(value));
  if (types.isSet(value)) return tagged('Set', members(value));
  if (types.isUint8Array(value)) {
    const kind = Buffer.isBuffer(value) && !budget.isSorted ? 'Buffer' : 'Uint8Array';
    return tagged(kind, Buffer.from(value).toString('base64'));
  }
  const prototype: unknown = Object.getPrototypeOf(value);
  if (prototype === null || Object.getPrototypeOf(prototype) !== null) throw new Unwritable();
  const record = value as Record<string, unknown>;
  if (budget.isSorted || Object.hasOwn(record, tag) || Object.hasOwn(record, '__proto__'))
    return tagged('Object', members(Object.entries(record)));
  const json: Record<string, unknown> = {};
  for (const name of Object.keys(record)) json[name] = inner(record[name]);
  return json;
}

function sorted(jsons: readonly unknown[]): unknown[] {
  return jsons
    .map((json) => ({ json, text: JSON.stringify(json) }))
    .sort((one, other) => (one.text < other.text ? -1 : 1))
    .map(({ json }) => json);
}

function tagged(kind: keyof typeof readers, content: unknown): object {
  return { [tag]: [kind, content] };
}

const readers = {
  undefined: (): undefined => undefined,
  number: (text: string): number => Number(text),
  bigint: (text: string): bigint => BigInt(text),
  Date: (ms: number): Date => new Date(ms),
  Map: (entries: [unknown, unknown][]): unknown => new Map(entries),
  Set: (items: unknown[]): unknown => new Set(items),
  Object: (entries: [string, unknown][]): unknown => Object.fromEntries(entries),
  Buffer: (text: string): unknown => Buffer.from(text, 'base64'),
  Uint8Array: (text: string): unknown => new Uint8Array(Buffer.from(text, 'base64')),
};

/** Changes `json` in place. A reviver of `JSON.parse` would delete what is undefined. */
function untagged(json: unknown): unknown {
  if (typeof json !== 'object' || json === null) return json;
  const record = json as Record<string, unknown>;
  if (Object.hasOwn(record, tag)) {
    const [kind, content] = record[tag] as [keyof typeof readers, unknown];
    return readers[kind](untagged(content) as never);
  }
  for (const name of Object.keys(record)) record[name] = untagged(record[name]);
  return record;
}
