// Implements `Files` for a real directory: locking, listing, renaming and removing. `node-file.ts`
// reads, writes and syncs a single file.

import { randomInt } from 'node:crypto';
import * as fs from 'node:fs';
import { mkdir, readdir, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { removePath, renamePath, syncLocalDirectory } from '../../ports/file-system.ts';
import { hasDirectWrites } from '../files/direct-writes.ts';
import { type DiskPace, newPace } from '../files/disk-pace.ts';
import { type FileEntry, type Files, unlessMissing } from '../files/files.ts';
import { freeBytesGauge } from '../files/free-bytes.ts';
import { type Disk, openStoredFile } from '../files/node-file.ts';
import { loadSqlite } from './node-sqlite.ts';
import { claimStoreDirectory, markStore, type StoreFormat } from './store-directory.ts';
import { lockStore, type WriterLock } from './store-lock.ts';

/** @throws MISSING_DEPENDENCY, WAL_VERSION, WAL_FAILED, WAL_LOCKED, DISK_FULL from `claim` */
export function nodeFiles(path: string, format: StoreFormat): Files {
  let lock: WriterLock | undefined;
  let markedVersion = format.version;
  const pace = newPace();
  return {
    async claim() {
      // Checks that the lock can work before anything is written.
      loadSqlite();
      await claimStoreDirectory(path, format);
      lock = await lockStore(path);
      pace.blockedMs = 0;
      markedVersion = format.version;
    },
    checkClaim: () => lock?.check(),
    async release() {
      lock?.unlock();
      lock = undefined;
    },
    secretNumber: () => randomInt(2 ** 47) * 32,
    freeBytes: freeBytesGauge(path),
    blockedMs: () => pace.blockedMs,
    _setUrgent(isUrgent) {
      pace.isUrgent = isUrgent;
    },
    async _raiseVersion(version) {
      if (version <= markedVersion) return;
      await markStore(path, { engine: format.engine, version });
      markedVersion = version;
    },
    ...filesIn(path, pace),
  };
}

/**
 * The files in directory `name` of the store at `storePath`. They need no lock of their own. Their
 * syncs write much data and run in the thread pool.
 */
export function directoryFiles(storePath: string, name: string): Files {
  const path = join(storePath, name);
  return {
    async claim() {
      const isNew = (await mkdir(path, { recursive: true, mode: 0o700 })) !== undefined;
      // An earlier process may have ended between a rename and its sync. The log store syncs its
      // own directory.
      await syncLocalDirectory(isNew ? storePath : path);
    },
    async release() {},
    ...filesIn(path, undefined),
  };
}

/**
 * The files in directory `name` of a closed store, for reading only. Creates nothing and works on
 * read-only files.
 */
export function closedDirectoryFiles(storePath: string, name: string): Files {
  return {
    async claim() {},
    async release() {},
    ...filesIn(join(storePath, name), undefined, fs.constants.O_RDONLY),
    // A read-only file system may refuse a sync.
    async syncNames() {},
  };
}

function filesIn(
  path: string,
  pace: DiskPace | undefined,
  access: number = fs.constants.O_RDWR,
): Omit<Files, 'claim' | 'release'> {
  const disk: Disk = { pace, buffers: [] };
  let canBeDirect: boolean | undefined;
  const isDirectDisk = (): boolean => (canBeDirect ??= hasDirectWrites(path));
  async function names(): Promise<string[]> {
    const entries = await readdir(path, { withFileTypes: true });
    return entries.filter((entry) => entry.isFile()).map(({ name }) => name);
  }
  return {
    names,
    // Sparse files are used only on ext4 and XFS. Other file systems, such as NFS, may report a
    // full disk only at the sync, and a failed sync is fatal.
    allowsHoles: isDirectDisk,
    async list() {
      const found: FileEntry[] = [];
      for (const name of await names()) {
        // Some file systems keep a removed file under another name until it is closed, so a name
        // may be gone again.
        const stats = await unlessMissing(stat(join(path, name)));
        if (stats !== undefined) found.push({ name, byteLength: stats.size });
      }
      return found;
    },
    async open(name, { create, isAppended = false }) {
      const flags = access | (create ? fs.constants.O_CREAT | fs.constants.O_EXCL : 0);
      const isDirect = isAppended && isDirectDisk();
      return openStoredFile(disk, join(path, name), { flags, isDirect });
    },
    rename: (from, to) => renamePath(join(path, from), join(path, to)),
    async remove(name) {
      const file = join(path, name);
      // Check synchronously whether the file exists: on a busy node, every call of the thread pool
      // waits for a whole turn of the event loop.
      if (fs.lstatSync(file, { throwIfNoEntry: false }) !== undefined) await removePath(file);
    },
    syncNames: () => syncLocalDirectory(path),
  };
}
