// Validates, copies and measures the values that a workflow run stores. A function gets the same
// copy of them when it first runs as when it is replayed, on a node and through the client.

import { isDeepStrictEqual } from 'node:util';
import { invalid, type StoredValue, stored } from './v1/values.ts';

export { invalid, type StoredValue };

/**
 * Copies and measures a value.
 *
 * @param what begins the message of the error
 * @throws INVALID_ARGUMENT it is not data, or is too large
 */
export function storableCopy(what: string, given: unknown): StoredValue {
  return stored(what, given, copyOfBytes);
}

/** Whether two stored values are equal. Version 1 has stored each Buffer as a Uint8Array. */
export function isSameValue(one: unknown, other: unknown): boolean {
  return isDeepStrictEqual(stored('the value', one).value, stored('the value', other).value);
}

/** `Buffer.from` would put small copies into a shared pool, which each of them keeps alive. */
function copyOfBytes(bytes: Uint8Array): Uint8Array {
  const copy = new Uint8Array(bytes);
  return Buffer.isBuffer(bytes) ? Buffer.from(copy.buffer) : copy;
}
