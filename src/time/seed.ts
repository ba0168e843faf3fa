// The only sources of true randomness: the default seed of a node, and names that must be unique.
// Everything else uses a seeded stream that can be repeated (`base/random.ts`).

import { randomBytes, randomInt } from 'node:crypto';

/** A seed that no other start is likely to have. */
export function drawSeed(): number {
  return randomInt(2 ** 47);
}

/** A unique name: 16 random bytes in hexadecimal. */
export function drawNonce(): string {
  return randomBytes(16).toString('hex');
}
