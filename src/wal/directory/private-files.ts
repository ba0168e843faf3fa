// Keeps the other users of the host from a node's data. A directory that the node creates is closed
// to them from the start. This file is for one that exists already: a volume, a folder from
// `mkdir`, or a data directory that was created open.
//
// Nothing here fails. Some file systems have no modes, and the root of a volume often belongs to
// another user. A node must start there too, so its files are closed one by one as well.

import { chmodSync, closeSync, openSync, readdirSync, statSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import { errorCodeOf } from '../../base/thrown.ts';
import { isIgnored } from './ignored-names.ts';

const accessOfOthers = 0o077;
/** Marks a directory that is meant for many users, such as `/tmp`. */
const stickyBit = 0o1000;

/**
 * Takes all access to the node's files in a directory from other users. It closes the directory
 * itself if that is allowed and holds nothing else, and otherwise each of those files and folders.
 * A directory that is closed already costs one `stat`, however much it holds.
 *
 * @param isOwn whether a name in the directory is one of the node's
 */
export function closeToOthers(
  directory: string,
  isOwn: (name: string) => boolean = () => true,
): void {
  if (process.platform === 'win32') return;
  ifPossible(() => {
    const { mode } = statSync(directory);
    if ((mode & accessOfOthers) === 0) return;
    const names = readdirSync(directory).filter((name) => !isIgnored(name));
    const isShared = (mode & stickyBit) !== 0 || !names.every(isOwn);
    if (!isShared && tryClose(directory)) return;
    for (const name of names.filter(isOwn)) tryClose(join(directory, name));
  });
}

/**
 * Creates an empty file that only its owner can read, unless it exists. SQLite would create it for
 * all to read. It takes an empty file for a new database, and gives `-wal`, `-shm` and `-journal`
 * the same mode. If this fails, so does SQLite, with an error that its caller knows.
 */
export function createPrivateFile(path: string): void {
  // Exclusively, because closing a descriptor of an open database would drop its locks.
  ifPossible(() => closeSync(openSync(path, 'wx', 0o600)));
}

/** Leaves alone what another user owns. */
function tryClose(path: string): boolean {
  let isOwner = false;
  const isDone = ifPossible(() => {
    const { mode, uid } = statSync(path);
    isOwner = uid === process.geteuid?.();
    if (isOwner && (mode & accessOfOthers) !== 0) chmodSync(path, mode & 0o7777 & ~accessOfOthers);
  });
  return isDone && isOwner;
}

/** @returns false if the system has refused a call */
function ifPossible(calls: () => void): boolean {
  try {
    calls();
    return true;
  } catch (error) {
    if (errorCodeOf(error) === undefined) throw error;
    return false;
  }
}
