// Whether the files of an open store are still in their directory. The system lets a process write
// to removed files without an error, but nobody can read them after a restart. Every engine has the
// file `LOCK` in the directory while the store is open, so this file is looked for once a second,
// which costs two microseconds.

import { type BigIntStats, statSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

const intervalNs = 1_000_000_000n;

/**
 * Makes a function that throws once the lock file of the open store in `path` is gone or replaced.
 */
export function removalCheck(path: string): () => void {
  const file = join(path, 'LOCK');
  const find = (): BigIntStats | undefined =>
    statSync(file, { bigint: true, throwIfNoEntry: false });
  const opened = find();
  let checkedNs = process.hrtime.bigint();
  return () => {
    const nowNs = process.hrtime.bigint();
    if (nowNs - checkedNs < intervalNs) return;
    checkedNs = nowNs;
    if (find()?.ino === opened?.ino) return;
    throw new Error('its directory was removed while it was open, so new writes would be lost');
  };
}
