// The key base is the seed from which the idempotency keys of a run's steps, and the ids of its
// children, are derived. Only the first base of a run without a parent is random. All others follow
// from it and from the history, so the steps that are repeated after a restore have the keys that
// they had before.

import { createHash } from 'node:crypto';
import type { Run } from './state.ts';

/** The base of a run's present history. */
export function keyBaseOf(run: Run): string {
  return run.keyBase ?? (run.continuation ?? run).uid;
}

/** A new base that follows from `origin` alone. Logs are replayed with it, so it never changes. */
export function keyBaseFrom(origin: string): string {
  return createHash('sha256').update(origin).digest('hex').slice(0, 32);
}

/** The time in a run's `uid` or `stamp`: the first 48 bits of a UUID of version 7. */
export function timeInId(id: string): number {
  return Number.parseInt(id.replace('-', '').slice(0, 12), 16);
}
