// Validates, copies and measures the values that a workflow run stores. A function gets the same
// copy of them when it first runs as when it is replayed, on a node and through the client.

import { isDeepStrictEqual, types } from 'node:util';
import { KommanderError } from '../index.ts';

/**
 * These stay below the 1 MiB and 64 levels that the HTTP port takes, because one write carries
 * several values.
 */
const valueLimits = { sizeMax: 262_144, depthMax: 50 } as const;

/** A copy of a value, as a run keeps it. */
export interface StoredValue {
  readonly value: unknown;
  /** About the bytes of its JSON. */
  readonly size: number;
}

/**
 * Copies and measures a value.
 *
 * @param what begins the message of the error
 * @throws INVALID_ARGUMENT it is not data, or is too large
 */
export function storableCopy(what: string, given: unknown): StoredValue {
  return copied(what, given, copyOfBytes);
}

/** Whether two stored values are equal. Release 0.4.0 has stored each Buffer as a Uint8Array. */
export function isSameValue(one: unknown, other: unknown): boolean {
  const plain = (value: unknown): unknown =>
    copied('the value', value, (bytes) => new Uint8Array(bytes)).value;
  return isDeepStrictEqual(plain(one), plain(other));
}

/** The error for a mistake of the caller. */
export function invalid(message: string): KommanderError {
  return new KommanderError(message, { code: 'INVALID_ARGUMENT' });
}

/** `Buffer.from` would put small copies into a shared pool, which each of them keeps alive. */
function copyOfBytes(bytes: Uint8Array): Uint8Array {
  const copy = new Uint8Array(bytes);
  return Buffer.isBuffer(bytes) ? Buffer.from(copy.buffer) : copy;
}

function copied(what: string, given: unknown, copyBytes: typeof copyOfBytes): StoredValue {
  const path: unknown[] = [];
  let size = 0;
  const refuse = (problem: string): never => {
    throw invalid(`${what} ${problem}`);
  };
  const notData = (kind: string): never =>
    refuse(
      `is not data: it has ${kind}${path.length > 0 ? ` at ${path.slice(0, 8).join('.')}` : ''}`,
    );
  const inner = (name: unknown, value: unknown): unknown => {
    if (path.push(name) > valueLimits.depthMax) notData('a cycle, or too many levels,');
    const copy = copyOf(value);
    path.pop();
    return copy;
  };
  function copyOf(value: unknown): unknown {
    size += typeof value === 'string' ? 8 + Buffer.byteLength(JSON.stringify(value)) : 24;
    if (typeof value === 'bigint') size += String(value).length;
    if (types.isUint8Array(value)) size += Math.ceil((value.length * 4) / 3);
    if (size > valueLimits.sizeMax)
      refuse(`has more than ${valueLimits.sizeMax} bytes; store it elsewhere, and pass its name`);
    if (typeof value === 'function' || typeof value === 'symbol') notData(`a ${typeof value}`);
    if (typeof value !== 'object' || value === null) return value === 0 ? 0 : value;
    if (Array.isArray(value)) return Array.from(value, (item, at) => inner(at, item));
    if (types.isUint8Array(value)) return copyBytes(value);
    if (types.isDate(value)) return new Date(value);
    if (types.isSet(value)) return new Set(Array.from(value, (item, at) => inner(at, item)));
    if (types.isMap(value))
      return new Map(Array.from(value, ([key, item], at) => [inner(at, key), inner(at, item)]));
    const prototype: unknown = Object.getPrototypeOf(value);
    if (prototype !== null && Object.getPrototypeOf(prototype) !== null)
      notData(`an instance of ${value.constructor?.name || 'a class'}`);
    const copy: Record<string, unknown> = {};
    for (const [name, item] of Object.entries(value)) {
      if (name === '__proto__') notData('a property __proto__');
      size += Buffer.byteLength(name);
      if (item !== undefined) copy[name] = inner(name, item);
    }
    return copy;
  }
  return { value: copyOf(given), size };
}
