// How long SQLite's write-ahead log may grow, and the settings that tell a connection.

import { statSync } from 'node:fs';
import { autoVacuumPragma } from './copies.ts';
import { type Files, freeBytesOf } from './files.ts';
import { lockLimits } from './write-lock.ts';

export const walLimits = {
  /** A checkpoint begins when the log has grown by this much. */
  usualBytes: 8_388_608,
  /**
   * Under load, a later checkpoint is cheaper, because it copies a page once however often it has
   * changed. So the log may then grow to the larger of two sizes: `busyFactor` times its growth
   * during the last checkpoint, and `busyShare` of the database, since a larger database has more
   * busy pages. `busyBytesMax` limits both.
   */
  busyFactor: 16,
  busyShare: 0.125,
  busyBytesMax: 50_331_648,
  /** A log beyond this size is reported if another program keeps the checkpoints from finishing. */
  heldBytes: 67_108_864,
  /** Entries wait for a running checkpoint if the log exceeds this, and has doubled during it. */
  bytesMax: 1_073_741_824,
  /**
   * A snapshot keeps the checkpoint from beginning. Entries then wait at `bytesMax` only if the
   * disk has less free space than this.
   */
  freeBytesMin: 1_073_741_824,
};

/** The settings of every connection that writes to the log. */
export function walSettings(
  { isKept, path }: Files,
  keptBytes: number = walLimits.usualBytes,
): string[] {
  const isNew = (statSync(path, { throwIfNoEntry: false })?.size ?? 0) === 0;
  return [
    `PRAGMA busy_timeout = ${lockLimits.busyMs}`,
    // In this mode SQLite syncs only in checkpoints, and when it resets the log.
    `PRAGMA synchronous = ${isKept ? 'NORMAL' : 'OFF'}`,
    // On macOS, a plain sync leaves the data in the cache of the disk.
    'PRAGMA fullfsync = ON',
    `PRAGMA journal_size_limit = ${keptBytes}`,
    'PRAGMA wal_autocheckpoint = 0',
    ...(isNew ? [autoVacuumPragma] : []),
  ];
}

/** `busyFileBytes` is the size of the database, or 0 unless writes have caused the checkpoint. */
export function nextLogSizeLimit(
  files: Files,
  { grownBytes, busyFileBytes }: Readonly<Record<'grownBytes' | 'busyFileBytes', number>>,
): number {
  const { usualBytes, busyFactor, busyShare, busyBytesMax, freeBytesMin } = walLimits;
  const busyBytes = Math.max(busyFactor * grownBytes, Math.floor(busyShare * busyFileBytes));
  const wantedBytes = Math.min(busyBytes, busyBytesMax);
  const isBusy = wantedBytes > usualBytes && files.isKept && freeBytesOf(files) >= freeBytesMin;
  return isBusy ? wantedBytes : usualBytes;
}
