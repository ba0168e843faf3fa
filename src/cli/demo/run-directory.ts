// The data directory of a run of the demo. Every run makes a new one. The last one is kept for
// inspection; earlier ones are removed when a new run begins, so that the disk does not fill.

import { mkdirSync, readdirSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { messageOf } from '../../base/thrown.ts';
import { usageError } from '../../base/usage-error.ts';
import { removePathSync } from '../../ports/file-system.ts';

const namePattern = /^demo-\d{14}-(\d+)$/;

/**
 * Removes the directories of runs whose process has ended, and makes a new one.
 *
 * @param parent created if it does not exist
 * @param wallMs milliseconds since 1970
 * @returns its absolute path
 * @throws INVALID_OPTION it is not a directory, or not writable
 */
export function makeRunDirectory(parent: string, wallMs: number): string {
  try {
    return makeFresh(parent, wallMs);
  } catch (cause) {
    throw usageError(
      `--data: ${parent} cannot be used: ${messageOf(cause)}; name a directory that you can write to`,
      { option: 'data', value: parent },
      cause,
    );
  }
}

function makeFresh(parent: string, wallMs: number): string {
  mkdirSync(parent, { recursive: true });
  for (const name of readdirSync(parent)) {
    const processId = Number(namePattern.exec(name)?.[1]);
    if (!Number.isInteger(processId) || isRunning(processId)) continue;
    removePathSync(join(parent, name), { recursive: true });
  }
  const stamp = new Date(wallMs).toISOString().replaceAll(/\D/g, '').slice(0, 14);
  const directory = resolve(parent, `demo-${stamp}-${process.pid}`);
  mkdirSync(directory, { recursive: true });
  return directory;
}

/** Whether another process has this id. */
function isRunning(processId: number): boolean {
  if (processId === process.pid) return false;
  try {
    process.kill(processId, 0);
    return true;
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === 'ESRCH') return false;
    return true;
  }
}
