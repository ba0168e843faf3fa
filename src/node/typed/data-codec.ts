// The default encoding of states and results. A value comes back as it was, with its order, shared references and cycles,
// or it is refused. Every object is one row of a table, so there is no recursion, and equal values give equal bytes.
// The format, and why it is not that of a library: docs/internals/typed-format.md.

import { types } from 'node:util';
import { MalformedBytesError } from '../../base/bytes.ts';
import type { Codec } from '../../ports/state-machine.ts';
import { builtInOf, jsonIn, kindOf } from './json-codec.ts';

/** A primitive of JSON as it is, `[row]` for an object, and `[text]` for any other primitive. */
type Cell = string | number | boolean | null | readonly [number | string];
type Row = [kind: string, ...cells: Cell[]];

const version = 1;
/** About the characters after which a line ends. */
const lineSize = 65_536;
const newline = 0x0a;
const namedValues = new Map<string, unknown>([
  ['undefined', undefined],
  ['NaN', Number.NaN],
  ['Infinity', Number.POSITIVE_INFINITY],
  ['-Infinity', Number.NEGATIVE_INFINITY],
  ['-0', -0],
]);

/** They precede the kind of a row. A write that throws on one replica must throw on a restored one too. */
const protections = new Map<unknown, (object: object) => unknown>([
  ['frozen', Object.freeze],
  ['sealed', Object.seal],
  ['closed', Object.preventExtensions],
]);

/** The value has a part that is not data, such as a function or an instance of a class. */
export class NotDataError extends TypeError {
  constructor(what: string) {
    super(`${what} is not data: use plain objects, arrays, Map, Set, Date and Uint8Array`);
  }
}

/** `encode` throws NotDataError; `decode` throws MalformedBytesError. */
export const dataCodec: Codec<unknown> = {
  encode: (value) => Buffer.concat([...piecesOf(value)]),
  decode(bytes) {
    const lines: unknown[] = [];
    for (let start = 0; start < bytes.byteLength; ) {
      const end = bytes.indexOf(newline, start) + 1 || bytes.byteLength;
      lines.push(jsonIn(bytes.subarray(start, end)));
      start = end;
    }
    return valueIn(lines);
  },
};

/** The bytes of `dataCodec`, a line at a time. The value must not change meanwhile. @throws NotDataError */
export function* piecesOf(value: unknown): Generator<Uint8Array, void> {
  let separator = '';
  for (const line of linesOf(value)) {
    yield Buffer.from(separator + JSON.stringify(line));
    separator = '\n';
  }
}

/** An equal value that shares nothing with `value`. @throws NotDataError */
export function copyOf<Value>(value: Value): Value {
  const isPlain = typeof value === 'number' || typeof value === 'string' || value === undefined;
  return isPlain ? value : (valueIn([...linesOf(value)]) as Value);
}

function* linesOf(root: unknown): Generator<unknown[]> {
  let size = 0;
  const places = new Map<object, number>();
  const cellOf = (value: unknown): Cell => {
    size += typeof value === 'string' ? value.length + 4 : 4;
    if (typeof value !== 'object' || value === null) return primitiveCell(value);
    const place = places.get(value) ?? places.size;
    places.set(value, place);
    return [place];
  };
  let line: unknown[] = [version, cellOf(root)];
  // The iteration includes the objects that it finds on its way.
  for (const object of places.keys()) {
    if (size >= lineSize) {
      yield line;
      line = [];
      size = 0;
    }
    const [kind, parts] = partsOf(object);
    const row: Row = Object.isExtensible(object) ? [kind] : [protectionOf(object), kind];
    for (const part of parts) row.push(cellOf(part));
    line.push(row);
  }
  yield line;
}

function protectionOf(object: object): string {
  if (ArrayBuffer.isView(object) || !Object.isSealed(object)) return 'closed';
  return Object.isFrozen(object) ? 'frozen' : 'sealed';
}

function primitiveCell(value: unknown): Cell {
  if (typeof value === 'string' || typeof value === 'boolean' || value === null) return value;
  if (value === undefined) return ['undefined'];
  if (typeof value === 'bigint') return [`${value}n`];
  if (typeof value !== 'number') throw new NotDataError(kindOf(value));
  if (Object.is(value, -0)) return ['-0'];
  return Number.isFinite(value) ? value : [String(value)];
}

function partsOf(object: object): [kind: string, parts: Iterable<unknown>] {
  const prototype = Object.getPrototypeOf(object) as object | null;
  const kind = prototype === Buffer.prototype ? 'Buffer' : builtInOf(prototype);
  if (kind === 'Object') return [kind, propertiesOf(object, [])];
  if (kind === 'Array' && Array.isArray(object)) {
    const keys = Object.keys(object);
    const isDense = keys.length === object.length && (keys.at(-1) ?? '-1') === `${keys.length - 1}`;
    return isDense ? [kind, object] : ['Sparse', propertiesOf(object, [object.length])];
  }
  if ((kind === 'Uint8Array' || kind === 'Buffer') && types.isUint8Array(object))
    return [kind, [Buffer.from(object).toString('base64')]];
  if (kind !== undefined && Reflect.ownKeys(object).length > 0)
    throw new NotDataError(`${kindOf(object)} with properties`);
  if (kind === 'Map' && types.isMap(object)) return [kind, keysAndValues(object)];
  if (kind === 'Set' && types.isSet(object)) return [kind, object];
  if (kind === 'Date' && types.isDate(object)) return [kind, [object.getTime()]];
  const isOfClass = prototype !== null && prototype.constructor?.prototype === prototype;
  if (isOfClass || Array.isArray(object)) throw new NotDataError(kindOf(object));
  // Without a prototype, or with data as one: `object[key] = value` does that when a user chooses the key `__proto__`.
  return ['Derived', propertiesOf(object, [prototype])];
}

function propertiesOf(object: object, parts: unknown[]): unknown[] {
  for (const key of Reflect.ownKeys(object)) {
    if (key === 'length' && Array.isArray(object)) continue;
    const property = Object.getOwnPropertyDescriptor(object, key);
    if (property?.enumerable !== true || !('value' in property))
      throw new NotDataError(`the getter or hidden property "${String(key)}"`);
    parts.push(key, property.value);
  }
  return parts;
}

function* keysAndValues(map: ReadonlyMap<unknown, unknown>): Iterable<unknown> {
  for (const [key, value] of map) {
    yield key;
    yield value;
  }
}

function valueIn(lines: readonly unknown[]): unknown {
  const table = lines.flat();
  expect(table[0] === version, `a table of version ${version}`);
  const rows = table.slice(2) as Row[];
  const protectors = rows.map((row) => {
    expect(Array.isArray(row), 'a row');
    return protections.has(row[0]) ? protections.get(row.shift()) : undefined;
  });
  const objects = rows.map(emptyObject);
  const cellValue = (cell: unknown): unknown => {
    if (typeof cell !== 'object' || cell === null) return cell;
    const name: unknown = Array.isArray(cell) ? cell[0] : undefined;
    if (typeof name === 'number' && name in objects) return objects[name];
    expect(typeof name === 'string', 'a cell');
    if (namedValues.has(name)) return namedValues.get(name);
    expect(/^-?\d+n$/.test(name), 'a primitive');
    return BigInt(name.slice(0, -1));
  };
  for (const [place, object] of objects.entries()) {
    fill(object, (rows[place] as Row).map(cellValue));
    const protect = protectors[place];
    if (protect === undefined) continue;
    expect(!ArrayBuffer.isView(object) || protect === Object.preventExtensions, 'writable bytes');
    protect(object);
  }
  return cellValue(table[1]);
}

function emptyObject([kind, first]: Row): object {
  if (kind === 'Object' || kind === 'Derived') return {};
  if (kind === 'Array' || kind === 'Sparse') return [];
  if (kind === 'Map') return new Map();
  if (kind === 'Set') return new Set();
  if (kind === 'Date') return new Date(typeof first === 'number' ? first : Number.NaN);
  expect((kind === 'Uint8Array' || kind === 'Buffer') && typeof first === 'string', 'a known kind');
  const bytes = new Uint8Array(Buffer.from(first, 'base64'));
  return kind === 'Buffer' ? Buffer.from(bytes.buffer) : bytes;
}

function fill(object: object, [kind, ...parts]: readonly unknown[]): void {
  if (kind === 'Array') for (const part of parts) (object as unknown[]).push(part);
  else if (object instanceof Set) for (const part of parts) object.add(part);
  else if (object instanceof Map)
    for (let at = 0; at < parts.length; at += 2) object.set(parts[at], parts[at + 1]);
  else if (kind === 'Object') defineProperties(object, parts);
  else if (kind === 'Derived') {
    const prototype = parts.shift();
    defineProperties(object, parts);
    expect(
      typeof prototype === 'object' && Reflect.setPrototypeOf(object, prototype),
      'a prototype',
    );
  } else if (kind === 'Sparse') {
    const length = parts.shift();
    expect(typeof length === 'number' && length >>> 0 === length, 'a length');
    // Setting the length itself would allocate all the holes.
    if (length > 0) Reflect.set(object, length - 1, undefined);
    Reflect.deleteProperty(object, length - 1);
    defineProperties(object, parts);
  }
}

function defineProperties(object: object, parts: readonly unknown[]): void {
  for (let at = 0; at < parts.length; at += 2) {
    const key = parts[at];
    const value = parts[at + 1];
    expect(typeof key === 'string' && !Object.hasOwn(object, key), 'a new key');
    if (key !== '__proto__') (object as Record<string, unknown>)[key] = value;
    else
      Object.defineProperty(object, key, {
        value,
        writable: true,
        enumerable: true,
        configurable: true,
      });
  }
}

function expect(condition: boolean, what: string): asserts condition {
  if (!condition)
    throw new MalformedBytesError(`not the data of a typed machine: expected ${what}`);
}
