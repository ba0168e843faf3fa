// A look-alike is an object with the same fingerprint (shallow hash) as another, so it may be a
// shared reference. A snapshot must remember each look-alike, which takes six times the heap that
// other objects need. This file estimates their share of a large state before any snapshot has
// counted them.

import { types } from 'node:util';
import { isObject } from '../../base/plain-object.ts';
import { keysOf, wideKeyCounts } from '../data/rows.ts';
import { Fingerprints } from '../table/fingerprints.ts';

/** The values that one estimate looks at, which takes a few milliseconds. */
const valuesMax = 32_768;

/** @param objectCount the approximate number of all objects @returns 0 … 1 */
export function lookAlikeShareOf(state: object, objectCount: number): number {
  const fingerprints = new Fingerprints(new Map());
  const counts = new Map<number, number>();
  const seen = new Set([state]);
  // Depth first, so that records are seen with their parts.
  const stack = [valuesIn(state)];
  for (let count = 0; count < valuesMax && stack.length > 0; count++) {
    const next = stack.at(-1)?.next();
    if (next?.done !== false) stack.pop();
    else if (isObject(next.value) && !seen.has(next.value) && !wideKeyCounts.has(next.value)) {
      seen.add(next.value);
      const fingerprint = fingerprints.fingerprintOf(next.value);
      counts.set(fingerprint, (counts.get(fingerprint) ?? 0) + 1);
      stack.push(valuesIn(next.value));
    }
  }
  let [frequentCount, pairedCount] = [0, 0];
  for (const count of counts.values()) {
    if (count > 2) frequentCount += count;
    else if (count === 2) pairedCount += count;
  }
  // The chance that an object has a twin grows with the number of objects.
  return Math.min(1, (frequentCount + (pairedCount * objectCount) / seen.size) / seen.size);
}

function* valuesIn(object: object): Iterator<unknown> {
  if (types.isMap(object) || types.isSet(object)) yield* object.values();
  else if (Array.isArray(object)) yield* object;
  else if (!ArrayBuffer.isView(object) && !wideKeyCounts.has(object))
    // A getter is the application's code, and is not run here.
    for (const key of keysOf(object, new Map()))
      yield Object.getOwnPropertyDescriptor(object, key)?.value;
}
