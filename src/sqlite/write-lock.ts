// Lets a database wait out a lock of another program. The transaction that has hit the lock is
// undone as on a full disk (`full-disk.ts`), and runs again when the lock is free. SQLite's own
// wait is kept short, because it blocks the event loop.

import { sleep } from '../base/sleep.ts';
import type { Clock } from '../ports/clock.ts';
import type { Connection } from './connection.ts';
import { isLocked } from './health.ts';

export const lockLimits = {
  /** For how long SQLite itself waits for a lock. */
  busyMs: 50,
  /** The interval for polling a lock. A poll does not wait. */
  pollMs: 50,
  /**
   * A lock is reported to the node only after this time. A program that only opens the file holds a
   * lock briefly.
   */
  quietMs: 1_000,
};

/** Whether another connection has the write lock. It does not wait. */
export function isWriteLocked({ raw }: Connection): boolean {
  if (!raw.isOpen || raw.isTransaction) return false;
  try {
    raw.exec('PRAGMA busy_timeout = 0; BEGIN IMMEDIATE; ROLLBACK');
    return false;
  } catch (error) {
    // Whoever writes next gets any other error too, and knows what to do about it.
    return isLocked(error);
  } finally {
    raw.exec(`PRAGMA busy_timeout = ${lockLimits.busyMs}`);
  }
}

/** Runs `work` under the write lock, unless that cannot be had at once. */
export function tryWithWriteLock({ raw }: Connection, work: () => void): void {
  if (!raw.isOpen || raw.isTransaction) return;
  try {
    raw.exec('PRAGMA busy_timeout = 0; BEGIN IMMEDIATE');
  } catch {
    // Whoever writes next gets any other error than a lock too, and knows what to do about it.
    return;
  } finally {
    raw.exec(`PRAGMA busy_timeout = ${lockLimits.busyMs}`);
  }
  try {
    work();
  } finally {
    raw.exec('ROLLBACK');
  }
}

/**
 * Waits until the lock seems to be free. `onPoll` ends the wait by throwing.
 * @param connection undefined if the lock keeps the file from being opened
 */
export async function awaitUnlock(
  clock: Clock,
  connection: Connection | undefined,
  onPoll: () => void,
): Promise<void> {
  do {
    await sleep(clock, connection === undefined ? lockLimits.quietMs / 2 : lockLimits.pollMs);
    onPoll();
  } while (connection !== undefined && isWriteLocked(connection));
}
