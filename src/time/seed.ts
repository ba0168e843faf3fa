// The only sources of true randomness: the default seed of a node, names that must be unique, and
// secrets. Everything else uses a seeded stream that can be repeated (`base/random.ts`).

import { randomBytes, randomInt } from 'node:crypto';
import { withHostSources } from '../base/sources.ts';

/** A seed that no other start is likely to have. */
export function drawSeed(): number {
  return withHostSources(() => randomInt(2 ** 47));
}

/** A unique name: 16 random bytes in hexadecimal. */
export function drawNonce(): string {
  return withHostSources(() => randomBytes(16)).toString('hex');
}

/** 32 random bytes in hexadecimal. */
export function drawSecret(): string {
  return withHostSources(() => randomBytes(32)).toString('hex');
}
