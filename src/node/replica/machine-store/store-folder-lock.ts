// Keeps other nodes out of the folders of raw machines' stores. The file `owner` of a folder cannot
// do that, because a copy of a peer's folder is accepted. One lock serves the whole
// `stateDirectory`, since a lock keeps four files open. It is held while any folder is in use.

import { existsSync } from 'node:fs';
import { mkdir } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { isKommanderError } from '../../../base/errors.ts';
import { parentOfCreated, removePath, syncDirectory } from '../../../ports/file-system.ts';
import {
  lockStore,
  lockStoreForReading,
  type StoreLock,
} from '../../../wal/directory/store-lock.ts';
import type { NodeSettings } from '../../shared/index.ts';

/** Not `LOCK`, because `stateDirectory` may be the directory of the log. */
export const lockName = 'stores.lock';

/**
 * Lets this node use or delete the folder `path`. It creates `stateDirectory` if that is missing.
 *
 * @returns the function to call, once, when the folder is no longer in use
 * @throws WAL_LOCKED another node uses the directory
 */
export async function lockStoreFolder(
  home: NodeSettings['storeHome'],
  path: string,
): Promise<() => void> {
  home.folderLock ??= { taking: lockDirectory(dirname(path)), userCount: 0 };
  const shared = home.folderLock;
  shared.userCount += 1;
  let lock: StoreLock | undefined;
  const unlock = (): void => {
    shared.userCount -= 1;
    if (shared.userCount > 0) return;
    home.folderLock = undefined;
    lock?.unlock();
  };
  try {
    lock = await shared.taking;
    await removeEarlierLock(path);
  } catch (error) {
    unlock();
    throw error;
  }
  return unlock;
}

async function lockDirectory(directory: string): Promise<StoreLock | undefined> {
  const created = await mkdir(directory, { recursive: true, mode: 0o700 });
  const highest = created === undefined ? directory : parentOfCreated(directory, created);
  for (let at = directory; at !== highest; at = dirname(at)) await syncDirectory(dirname(at));
  return await unlessUnlockable(lockStore(directory, lockName));
}

/** The earlier layout has a lock in each folder. @throws WAL_LOCKED a process holds that */
async function removeEarlierLock(path: string): Promise<void> {
  const file = join(path, 'LOCK');
  if (!existsSync(file)) return;
  (await unlessUnlockable(lockStoreForReading(path)))?.unlock();
  await removePath(file);
}

/** Some runtimes cannot lock files. */
function unlessUnlockable(locking: Promise<StoreLock>): Promise<StoreLock | undefined> {
  return locking.catch((error: unknown) => {
    if (isKommanderError(error, 'MISSING_DEPENDENCY')) return undefined;
    throw error;
  });
}
