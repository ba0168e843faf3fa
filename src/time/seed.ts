// The only sources of true randomness: the default seed of a node, names that must be unique, and
// secrets. Everything else uses a seeded stream that can be repeated (`base/random.ts`).

import { randomBytes, randomInt } from 'node:crypto';

/** A seed that no other start is likely to have. */
export function drawSeed(): number {
  return randomInt(2 ** 47);
}

/** A unique name: 16 random bytes in hexadecimal. */
export function drawNonce(): string {
  return randomBytes(16).toString('hex');
}

/** 32 random bytes in hexadecimal. */
export function drawSecret(): string {
  return randomBytes(32).toString('hex');
}
