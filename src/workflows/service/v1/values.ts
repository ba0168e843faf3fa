// How all versions copy and measure values, and what version 1 keeps of an error.

import { types } from 'node:util';
import { type ErrorCode, KommanderError } from '../../../index.ts';

/** A write has several values, and the port takes 1 MiB and 64 levels. */
const valueLimits = { sizeMax: 262_144, depthMax: 50, errorLengthMax: 1_024 } as const;

/** A copy of a value, as a run keeps it. */
export interface StoredValue {
  readonly value: unknown;
  /** About the bytes of its JSON. */
  readonly size: number;
}

const plainCopy = (bytes: Uint8Array): Uint8Array => new Uint8Array(bytes);

/** A copy. @param what begins the message of the error @throws INVALID_ARGUMENT */
export function stored(what: string, given: unknown, copyBytes = plainCopy): StoredValue {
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

/** What is kept of an error. */
export interface Problem {
  readonly name: string;
  readonly message: string;
  readonly code?: string | undefined;
  readonly refusal?: string | undefined;
}

/** Never throws. */
export function problemOf(thrown: unknown): Problem {
  const short = (text: unknown): string | undefined =>
    typeof text === 'string' ? text.slice(0, 100) : undefined;
  try {
    const texts: string[] = [];
    for (let each = thrown; texts.length < 4 && (each ?? texts[0] === undefined);) {
      const { message = each, cause } = Object(each) as { message?: unknown; cause?: unknown };
      if (texts.length === 0 || typeof message === 'string') texts.push(String(message));
      each = message === each ? undefined : cause;
    }
    const { name, code, details } = Object(thrown) as KommanderError;
    return {
      name: short(name) ?? 'Error',
      message: (texts.join('; caused by ') || String(thrown)).slice(0, valueLimits.errorLengthMax),
      code: short(code),
      refusal: short(details?.refusal),
    };
  } catch {
    // A getter of the application has thrown.
    return { name: 'Error', message: 'an error that has no text' };
  }
}

export function ownProblem(code: ErrorCode, message: string, refusal?: string): Problem {
  return { name: 'KommanderError', message, code, refusal };
}

/** The error for a mistake of the caller. */
export function invalid(message: string): KommanderError {
  return new KommanderError(message, { code: 'INVALID_ARGUMENT' });
}
