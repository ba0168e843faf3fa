// Quotas that all event streams of an HTTP port share. The last quarter of each limit is reserved
// for callers that use at most 1% of it, so that one caller cannot lock out the others.

import { KommanderError } from '../../base/errors.ts';

export const portLimits = {
  /** Each counts towards `requestsMax` too. */
  streams: 2_000,
  'live queries and subscriptions': 100_000,
  /**
   * The bytes of the streams' requests, and of the errors and cursors that their readers have not
   * taken yet.
   */
  'bytes for streams': 67_108_864,
} as const;

/**
 * The most sources (live queries and subscriptions) that a port opens or ends in one turn of the
 * event loop, so that heartbeats are not delayed.
 */
export const sourcesPerTurnMax = 64;

/** Sources of one stream whose schemas and hooks run at a time. */
const concurrencyMax = 64;

/** Calls `admit` for all items, a few at a time. `admit` must not reject. */
export async function forEachConcurrently<Each>(
  all: readonly Each[],
  admit: (each: Each) => Promise<void>,
): Promise<void> {
  const rest = all.values();
  const work = async (): Promise<void> => {
    for (const each of rest) await admit(each);
  };
  await Promise.all(Array.from({ length: Math.min(all.length, concurrencyMax) }, work));
}

/** A resource that `portLimits` bounds. */
export type StreamResource = keyof typeof portLimits;

export class StreamBudget {
  /** By resource, and by resource and caller. */
  readonly #usage = new Map<string, number>();

  /** @throws QUEUE_FULL */
  take(resource: StreamResource, holder: string, amount: number): void {
    const max = portLimits[resource];
    const isSmallConsumer = (this.#usage.get(`${resource} ${holder}`) ?? 0) + amount <= max / 100;
    const allowed = isSmallConsumer ? max : (max * 3) / 4;
    if ((this.#usage.get(resource) ?? 0) + amount > allowed) {
      const message = `this node has no room beyond ${allowed} ${resource}; end some, or use another node`;
      throw new KommanderError(message, { code: 'QUEUE_FULL' });
    }
    this.giveBack(resource, holder, -amount);
  }

  giveBack(resource: StreamResource, holder: string, amount: number): void {
    for (const name of [resource, `${resource} ${holder}`]) {
      const rest = (this.#usage.get(name) ?? 0) - amount;
      if (rest === 0) this.#usage.delete(name);
      else this.#usage.set(name, rest);
    }
  }
}
