// A temporary directory in which a tool copies the store that it reads. The copy may be as large as
// the store, so the directory is removed when the tool ends, even if a signal ends it.

import { existsSync } from 'node:fs';
import { mkdtemp } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { errorCodeOf } from '../../base/thrown.ts';
import { discardPath, removePath } from '../../ports/file-system.ts';

const signals = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGBREAK'] as const;

export interface MirrorDirectory {
  readonly path: string;
  readonly remove: () => Promise<void>;
}

const triesMax = 10;

/** Creates an empty directory that only its owner can use. */
export async function makeMirrorDirectory(): Promise<MirrorDirectory> {
  const path = await mkdtemp(join(tmpdir(), 'kommander-reading-'));
  const end = (signal: NodeJS.Signals): void => {
    // Threads of RocksDB may still add and remove files, which makes a removal fail halfway.
    for (let tries = 0; tries < triesMax && existsSync(path); tries++) tryRemove(path);
    // This handler is removed by now, so the signal ends the process in the usual way. Node.js on
    // Windows cannot send all that it hears.
    process.kill(process.pid, process.platform === 'win32' ? 'SIGTERM' : signal);
  };
  for (const signal of signals) process.once(signal, end);
  return {
    path,
    async remove() {
      for (const signal of signals) process.off(signal, end);
      await removePath(path, { recursive: true });
    },
  };
}

function tryRemove(path: string): void {
  try {
    discardPath(path);
  } catch (error) {
    if (errorCodeOf(error) !== 'ENOTEMPTY') throw error;
  }
}
