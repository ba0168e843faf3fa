// Writes the state of a replica that may have diverged to a file before it is replaced, so that an
// administrator can see what differed. For a state in SQLite, the file is a database.

import { closeSync, existsSync, fdatasync, mkdirSync, openSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { nextTurn } from '../../../base/sleep.ts';
import { removePathSync, renameInline } from '../../../ports/file-system.ts';
import type { Partition } from '../../replica/index.ts';
import {
  appendAll,
  checkOpen,
  closeStateStream,
  isNodeStopped,
  openStateStream,
  slicingSink,
} from '../../shared/index.ts';
import type { Api } from '../state/context.ts';

/**
 * The applier must be paused, and no other snapshot may be under way. A partition has at most two
 * such files: the first, which shows the cause best and stays until the administrator deletes it,
 * and the last.
 *
 * @returns the file's path; undefined if the node has no directory for states
 * @throws NODE_CLOSED, the errors of the disk, and those of the machine's `snapshot`
 */
export async function writeDivergedStateFile(
  api: Api,
  { id, machine }: Partition,
): Promise<string | undefined> {
  const { directory, isRealTime, clock } = api.settings.storeHome;
  if (directory === undefined) return undefined;
  const firstPath = join(directory, `differing-${id}`);
  const path = existsSync(firstPath) ? `${firstPath}.last` : firstPath;
  const partPath = `${firstPath}.new`;
  mkdirSync(directory, { recursive: true, mode: 0o700 });
  const descriptor = openSync(partPath, 'w', 0o600);
  try {
    try {
      const append = async (piece: Uint8Array): Promise<void> => writeFileSync(descriptor, piece);
      const sink = slicingSink({ append }, () => nextTurn(clock));
      const stream = await openStateStream(await machine?.snapshot?.());
      try {
        await appendAll(sink, stream, () => isNodeStopped(api));
      } finally {
        await closeStateStream(stream);
      }
      checkOpen(api);
      // The clock of a test would not wait for the thread pool.
      if (isRealTime) await promisify(fdatasync)(descriptor);
    } finally {
      closeSync(descriptor);
    }
    await renameInline(partPath, path);
    return path;
  } finally {
    removePathSync(partPath);
  }
}
