// A log store that chooses its engine when it is opened.

import { KommanderError } from '../base/errors.ts';
import { noWalStats, type Wal } from '../ports/wal.ts';

/**
 * Wraps the store that `choose` returns. `choose` is called by the first `open`, and again by the
 * next `open` if it failed.
 *
 * @param path names the store in error messages
 */
export function lazyWal(path: string, choose: () => Promise<Wal>): Wal {
  let choosing: Promise<Wal> | undefined;
  let chosen: Wal | undefined;
  let hasLastingLogs = false;

  function current(): Wal {
    if (chosen !== undefined) return chosen;
    throw notOpen();
  }

  function notOpen(): KommanderError {
    return new KommanderError(`the log store ${path} is not open`, { code: 'NODE_CLOSED' });
  }

  return {
    durable: true,
    get snapshots() {
      return current().snapshots;
    },
    async open(events) {
      choosing ??= choose();
      try {
        chosen = await choosing;
      } catch (error) {
        choosing = undefined;
        throw error;
      }
      if (hasLastingLogs) chosen._allowLastingLogs?.();
      return chosen.open(events);
    },
    // An `async` function would delay every write by two more microtasks.
    write: (batch) => chosen?.write(batch) ?? Promise.reject(notOpen()),
    read: async (range) => current().read(range),
    stats: () => chosen?.stats() ?? noWalStats,
    space: () => chosen?.space?.(),
    blockedMs: () => chosen?.blockedMs?.() ?? 0,
    _allowLastingLogs() {
      hasLastingLogs = true;
      chosen?._allowLastingLogs?.();
    },
    async close() {
      await Promise.allSettled([choosing]);
      await chosen?.close();
    },
  };
}
