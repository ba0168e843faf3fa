// What a test needs of its platform. One with the option `{ skip: lacks('Linux') }` is skipped
// elsewhere, and the report says why.

import { mkdtempSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { rocksDbObstacle, thisMachine } from '../../src/wal/rocksdb/machine.ts';

const isPosix = process.platform !== 'win32';

const checks = {
  /** For /proc, and its locks and sockets. */
  Linux: () => process.platform === 'linux',
  /** For signals, modes, `sh`, /dev, and the removal of open files. */
  POSIX: () => isPosix,
  RocksDB: () => rocksDbObstacle(thisMachine()) === undefined,
  'symbolic links': () => isPosix || mayLink(),
  'a user other than root': () => process.getuid?.() !== 0,
};

/** Why a test is skipped, or false. A need may be false: `engine === 'rocksdb' && 'RocksDB'`. */
export function lacks(...needs: readonly (keyof typeof checks | false)[]): string | false {
  const missing = needs.find((need) => need !== false && !checks[need]());
  return missing !== undefined && `it needs ${missing}`;
}

/** Windows allows links only to administrators, and in its developer mode. */
function mayLink(): boolean {
  const directory = mkdtempSync(join(tmpdir(), 'kommander-'));
  try {
    symlinkSync('target', join(directory, 'link'));
    // Wine reports success, and makes none.
    return readdirSync(directory).length > 0;
  } catch {
    return false;
  } finally {
    rmSync(directory, { recursive: true });
  }
}
