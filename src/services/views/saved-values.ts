// Guards Dates and byte arrays. They get no views, because native code takes none: `new Date(view)`
// would lose the milliseconds. So a call saves what they hold when it first reads them, and
// compares that at its end.

import { type Call, call } from './call.ts';
import { viewBytes } from './kinds.ts';
import { Lender } from './lent-fields.ts';
import { hashBytes, hashValue } from './write-hash.ts';

/**
 * Bytes beyond these limits are not guarded, because each call would have to copy them. The first
 * is that of one array, and of an entry by default; the second is that of one call.
 */
export const savedLimits = { arrayBytesMax: 1_048_576, callBytesMax: 67_108_864 } as const;

class Read extends Lender {
  #callNumber = call.number;

  static isFirst(object: object): boolean {
    if (#callNumber in object) {
      const isFirst = object.#callNumber !== call.number;
      object.#callNumber = call.number;
      return isFirst;
    }
    if (Object.isExtensible(object)) {
      new Read(object);
      // The field takes the room that was reserved for a view.
      call.unviewedBytes -= viewBytes;
      return true;
    }
    call.savedLocked ??= new Set();
    return call.savedLocked.size < call.savedLocked.add(object).size;
  }
}

export function saveDate(date: Date): void {
  if (call.kind !== 'none' && Read.isFirst(date)) call.saved.push(date, date.getTime());
}

export function saveBytes(bytes: Uint8Array): void {
  const { length } = bytes;
  if (call.kind === 'none' || length > savedLimits.arrayBytesMax || !Read.isFirst(bytes)) return;
  if (call.savedByteCount + length > savedLimits.callBytesMax) return;
  call.saved.push(bytes, savedCopyOf(bytes));
  call.savedByteCount += length;
}

/** Each call saves its first bytes here, because fresh memory costs far more than a copy. */
let space: Buffer | undefined;

function savedCopyOf(bytes: Uint8Array): Buffer {
  const [start, end] = [call.savedByteCount, call.savedByteCount + bytes.length];
  space ??= Buffer.allocUnsafeSlow(savedLimits.arrayBytesMax);
  // An outer call may be using the space.
  if (call.outer?.kind !== 'none' || end > space.length) return Buffer.from(bytes);
  space.set(bytes, start);
  return space.subarray(start, end);
}

/** Puts back what the call has changed. @returns the kind of one such value */
export function restoreSaved({ saved }: Call): 'date' | 'bytes' | undefined {
  let kind: 'date' | 'bytes' | undefined;
  for (let at = saved.length - 2; at >= 0; at -= 2) {
    const old = saved[at + 1] as number | Buffer;
    if (!isChanged(saved[at], old)) continue;
    kind = typeof old === 'number' ? 'date' : 'bytes';
    if (typeof old === 'number') (saved[at] as Date).setTime(old);
    else (saved[at] as Uint8Array).set(old);
  }
  return kind;
}

/** The Dates and byte arrays that the call has changed. */
export function changedValuesOf({ saved }: Call): (Date | Uint8Array)[] {
  const isChangedAt = (value: unknown, at: number): boolean =>
    at % 2 === 0 && isChanged(value, saved[at + 1] as number | Buffer);
  return saved.filter(isChangedAt) as (Date | Uint8Array)[];
}

/** Adds what the command has changed to the hash of its writes. */
export function hashSaved(committed: Call): void {
  if (committed.saved.length === 0) return;
  for (const value of changedValuesOf(committed))
    if (ArrayBuffer.isView(value)) hashBytes(value);
    else hashValue(value.getTime());
}

function isChanged(value: unknown, old: number | Buffer): boolean {
  if (typeof old === 'number') return !Object.is((value as Date).getTime(), old);
  // An array whose buffer was transferred is empty, and cannot be filled again.
  const bytes = value as Uint8Array;
  return bytes.length === old.length && !old.equals(bytes);
}
