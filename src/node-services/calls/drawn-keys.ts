// Chooses the partition of a command that has an idempotency key, and whose schema generates
// ("draws") the command's key, for example a random id as a default. A retry of the call draws
// another key, but must reach the partition that has the cached response of the first attempt. So
// the schema is run until the drawn key falls into the range of the idempotency key's hash, and the
// write is pinned to that range. Every later owner of that hash inherits the cached response.

import { invalidArgument } from '../../base/errors.ts';
import { hashEnd } from '../../cluster/hash-ranges.ts';
import type { Operation } from '../../services/commands/operations.ts';
import { keyOf } from '../../services/service/calls.ts';
import type { MachineKeys, MachineRange } from './machine-keys.ts';

export interface Draw {
  readonly input: unknown;
  readonly key: string;
}

/** A key counts as fixed if this many further runs of the schema give the same hash. */
const confirmationCount = 2;
/**
 * The pause after a run that has given the same hash again, so that a key which is made from the
 * time changes.
 */
const pauseMs = 2;
/**
 * A call gives up after this many times the draws that are needed on average. With random keys,
 * that happens once in 10^10 calls.
 */
const drawLimitFactor = 24;
const drawsMax = 65_536;

/** Whether the caller's own data has the key, so that every retry has it too. */
export function isGivenKey(operation: Operation, rawInput: unknown, key: string): boolean {
  try {
    return keyOf(operation, rawInput) === key;
  } catch {
    // The key function needs something that only the schema adds.
    return false;
  }
}

/**
 * @returns the draw to write, and the version of the range to which it must be pinned, if any
 * @throws INVALID_ARGUMENT no draw falls into the range; what `drawAgain` throws
 */
export async function drawKeyForRetries(
  keys: MachineKeys,
  { idempotencyKey, first }: { readonly idempotencyKey: string; readonly first: Draw },
  drawAgain: (afterMs: number) => Promise<Draw>,
): Promise<Draw & { readonly ifRangeVersion?: number }> {
  const homeHash = keys.hashOf(idempotencyKey);
  const firstHash = keys.hashOf(first.key);
  let isFixed = true;
  let lastHash: number | undefined;
  for (let count = 0, draw = first; ; count++) {
    const homeRange = keys.ranges().find((range) => containsHash(range, homeHash)) as MachineRange;
    const hash = keys.hashOf(draw.key);
    if (containsHash(homeRange, hash)) return { ...draw, ifRangeVersion: homeRange.rangeVersion };
    isFixed &&= hash === firstHash;
    if (isFixed && count === confirmationCount) return first;
    if (
      count >=
      Math.min(drawsMax, (drawLimitFactor * hashEnd) / (homeRange.endHash - homeRange.fromHash))
    )
      throw invalidArgument(
        'idempotencyKey',
        'the schema gives this input a new key at every call, so a retry could reach another partition and take effect twice; nothing was written. Put the key into the input',
      );
    draw = await drawAgain(hash === lastHash ? pauseMs : 0);
    lastHash = hash;
  }
}

function containsHash({ fromHash, endHash }: MachineRange, hash: number): boolean {
  return fromHash <= hash && hash < endHash;
}
