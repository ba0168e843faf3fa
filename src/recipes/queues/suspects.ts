// A job that crashes its worker costs all other jobs of that lease an attempt. So a job that was
// lost twice with a lease is a suspect, and this file decides how many suspects may share a lease.
// An innocent job that was lost twice beside a crashing one is a suspect too, so that is how the
// two are separated.
//
// Up to version 3 of the recipes' state machine, a lease holds one suspect. But most suspects have
// only met two deployments or failures. So from version 4 on they run side by side, in groups that
// halve with each further loss. Each keeps the second half of its attempts for running without
// other suspects. A worker's graceful stop proves nothing, because a crash handler may call it.

import type { StoredBatch, StoredItem } from '../state.ts';

const suspectLostCount = 2;
/** Milliseconds after which a suspect that its lease cannot take is offered again. */
export const suspectDelayMs = 1_000;

export function isSuspect({ lostCount = 0 }: StoredItem): boolean {
  return lostCount >= suspectLostCount;
}

/** The suspects of one lease, during one exchange. */
export class Suspects {
  readonly #batch: StoredBatch;
  readonly #placeCount: number;
  #count = 0;
  /** How many suspects the strictest of them allows in its lease. */
  #countMax = Infinity;
  /**
   * Whether the lease may take further suspects. Its first one runs alone until the others are
   * offered again, so jobs that end or crash at once never meet.
   */
  readonly areShared: boolean;

  /**
   * @param placeCount the jobs that the worker can run at a time
   * @param timeMs undefined before version 4
   */
  constructor(batch: StoredBatch, placeCount: number, timeMs: number | undefined) {
    this.#batch = batch;
    this.#placeCount = placeCount;
    for (const item of batch.items.values()) if (isSuspect(item)) this.#add(item);
    if (timeMs !== undefined && (this.#count === 0 || batch.suspectsSinceMs === undefined))
      batch.suspectsSinceMs = timeMs;
    const sinceMs = batch.suspectsSinceMs ?? Infinity;
    this.areShared = timeMs !== undefined && timeMs - sinceMs >= suspectDelayMs;
  }

  /** Counts the suspect as one of the lease, if it may be. */
  admit(item: StoredItem): boolean {
    const countMax = this.areShared ? Math.min(this.#countMax, this.#countMaxOf(item)) : 1;
    if (this.#count >= countMax) return false;
    this.#add(item);
    return true;
  }

  #add(item: StoredItem): void {
    this.#count += 1;
    this.#countMax = Math.min(this.#countMax, this.#countMaxOf(item));
  }

  #countMaxOf({ attempt, attempts = this.#batch.attempts, lostCount = 0 }: StoredItem): number {
    if (attempt > Math.ceil(attempts / 2)) return 1;
    return Math.max(1, Math.floor(this.#placeCount / 2 ** (lostCount - suspectLostCount)));
  }
}
