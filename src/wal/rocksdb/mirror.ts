// RocksDB cannot open a store without writing to it: it recovers, writes tables and removes logs.
// So the readers open a mirror in a temporary directory, with links to the tables, which RocksDB
// never changes, and copies of the other files.

import { constants, copyFile, mkdir, readdir, symlink } from 'node:fs/promises';
import { join, resolve } from 'node:path';
import { makeMirrorDirectory } from '../closed/mirror-directory.ts';
import { hasLostLog, lacksCurrentFile } from './directory.ts';
import { asideName } from './recovery.ts';

const tableEnding = /\.(?:sst|blob)$/;
/** The files that RocksDB reads besides its tables. */
const copiedNamePattern = /^(?:CURRENT|IDENTITY|MANIFEST-\d+|OPTIONS-\d+|\d+\.log)$/;

export interface RocksDbMirror {
  readonly path: string;
  /** Whether there are tables or logs, but not the file that says which of them are current. */
  readonly lacksCurrentFile: boolean;
  /** Whether a log is missing. */
  readonly hasLostLog: boolean;
  readonly remove: () => Promise<void>;
}

/** Mirrors the closed store in `source`, which is only read. */
export async function mirrorStore(source: string): Promise<RocksDbMirror> {
  const { path, remove } = await makeMirrorDirectory();
  try {
    const names = await readdir(source);
    for (const name of names) {
      const from = resolve(source, name);
      if (tableEnding.test(name)) await linkOrCopy(from, join(path, name));
      else if (copiedNamePattern.test(name)) await copy(from, join(path, name));
    }
    if (names.includes(asideName)) await mirrorLogsAside(source, path);
    return {
      path,
      lacksCurrentFile: lacksCurrentFile(names),
      hasLostLog: await hasLostLog(path),
      remove,
    };
  } catch (error) {
    await remove();
    throw error;
  }
}

/** Copies that an earlier `open` kept of the logs may still prove which batches must be there. */
async function mirrorLogsAside(source: string, path: string): Promise<void> {
  await mkdir(join(path, asideName));
  for (const name of await readdir(join(source, asideName)))
    await linkOrCopy(resolve(source, asideName, name), join(path, asideName, name));
}

/** Uses a symbolic link, because a hard link would change the link count of the original. */
async function linkOrCopy(from: string, to: string): Promise<void> {
  try {
    await symlink(from, to);
  } catch {
    // On Windows, links need a privilege that few users have. If the copy fails too, its error says
    // why.
    await copy(from, to);
  }
}

function copy(from: string, to: string): Promise<void> {
  return copyFile(from, to, constants.COPYFILE_FICLONE);
}
