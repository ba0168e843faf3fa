// Remembers which command has sent each of a replica's latest messages, and the values of its
// input. `conversions.ts` tells by them that a value cannot have been converted yet. Nothing here
// is replicated, so a message from before a snapshot, a split or a merge has no known origin.

import { isObject } from '../../../base/plain-object.ts';

/** What has sent a message. */
export interface Origin {
  /** The sender's key. */
  readonly key: string;
  /** Undefined for a timer, whose input any command may have given it. */
  readonly command: string | undefined;
  /** The first numbers and short texts in its input, as its schema has returned them. */
  readonly values: readonly unknown[];
}

export const originLimits = { countMax: 16_384, valuesMax: 64, textLengthMax: 64 } as const;

const forgottenCount = 1_024;

/** By the positions of the messages, oldest first. */
export type Origins = Map<number, Origin>;

/** Notes the origin of the message at a position, and forgets the oldest beyond the limit. */
export function noteOrigin(origins: Origins, position: number, origin: Origin): void {
  origins.set(position, origin);
  if (origins.size <= originLimits.countMax) return;
  // Many at a time, because each new iterator first passes over the deleted entries.
  for (const oldest of origins.keys()) {
    origins.delete(oldest);
    if (origins.size <= originLimits.countMax - forgottenCount) return;
  }
}

/** The field `values` of an origin. */
export function valuesIn(input: unknown): unknown[] {
  const { valuesMax, textLengthMax } = originLimits;
  const all = [input];
  for (const value of all) {
    if (!isObject(value) || ArrayBuffer.isView(value)) continue;
    for (const name in value) {
      if (all.length >= valuesMax) break;
      all.push(value[name]);
    }
  }
  return all.filter((value) =>
    typeof value === 'string' ? value.length <= textLengthMax : !isObject(value),
  );
}
