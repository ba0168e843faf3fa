// The files of a store in a real directory. Writes go to the page cache on the calling thread, which takes
// microseconds. Syncs run there too while the disk is fast: the thread pool costs 0.06 to 0.1 ms per call, half the
// time of a sync on a good disk. When syncs become slow, they move to the thread pool, so that the node can report it
// and transfer leadership.

import * as fs from 'node:fs';
import { mkdir, readdir, rename, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import { hrtime } from 'node:process';
import { setImmediate } from 'node:timers/promises';
import { promisify } from 'node:util';
import { type FileEntry, type Files, isMissing, type StoredFile } from './files.ts';
import { importSqlite } from './node-sqlite.ts';
import { claimStoreDirectory, type StoreFormat, syncDirectory } from './store-directory.ts';
import { lockStore, type StoreLock } from './store-lock.ts';

/** Buffers in one system call. */
const partsMax = 512;
/** Bytes that are written to a file in a row on the calling thread. The next write runs in the thread pool, so others get a turn. */
const inlineBytesMax = 1_048_576;

/** If recent syncs take longer than this on average, they run in the thread pool. */
const inlineSyncMsMax = 1;
/** Weight of the last sync in that average. */
const lastSyncWeight = 1 / 8;

const fdatasync = promisify(fs.fdatasync);
const writev = promisify(fs.writev);
const readAt = promisify(fs.read);
const closeFile = promisify(fs.close);
const openFile = promisify(fs.open);

/** @throws MISSING_DEPENDENCY, WAL_VERSION, WAL_FAILED, WAL_LOCKED, DISK_FULL from `claim` */
export function nodeFiles(path: string, format: StoreFormat): Files {
  let lock: StoreLock | undefined;
  const pace: SyncPace = { meanMs: 0 };
  return {
    async claim() {
      // Checks that the lock can work before anything is written.
      await importSqlite();
      await claimStoreDirectory(path, format);
      lock = await lockStore(path);
    },
    async release() {
      lock?.release();
      lock = undefined;
    },
    ...filesIn(path, (fd) => syncFile(fd, pace)),
  };
}

/**
 * The files in directory `name` of the store at `storePath`. They need no lock of their own. Their syncs write much
 * data and run in the thread pool.
 */
export function directoryFiles(storePath: string, name: string): Files {
  const path = join(storePath, name);
  return {
    async claim() {
      if ((await mkdir(path, { recursive: true, mode: 0o700 })) !== undefined) {
        await syncDirectory(storePath);
      }
    },
    async release() {},
    ...filesIn(path, (fd) => fdatasync(fd)),
  };
}

/** The same files of a closed store, for reading only. Creates nothing and works on read-only files. */
export function closedDirectoryFiles(storePath: string, name: string): Files {
  return {
    async claim() {},
    async release() {},
    ...filesIn(join(storePath, name), async () => {}, fs.constants.O_RDONLY),
  };
}

function filesIn(
  path: string,
  sync: (fd: number) => Promise<void>,
  access: number = fs.constants.O_RDWR,
): Omit<Files, 'claim' | 'release'> {
  async function names(): Promise<string[]> {
    const entries = await readdir(path, { withFileTypes: true });
    return entries.filter((entry) => entry.isFile()).map(({ name }) => name);
  }
  return {
    names,
    async list() {
      const found: FileEntry[] = [];
      for (const name of await names()) {
        const byteLength = await byteLengthOf(join(path, name));
        if (byteLength !== undefined) found.push({ name, byteLength });
      }
      return found;
    },
    async open(name, { create }) {
      const flags = access | (create ? fs.constants.O_CREAT | fs.constants.O_EXCL : 0);
      return openStoredFile(join(path, name), flags, sync);
    },
    rename: (from, to) => rename(join(path, from), join(path, to)),
    async remove(name) {
      const file = join(path, name);
      // On a busy node, every call of the thread pool waits for a whole turn of the event loop.
      if (fs.lstatSync(file, { throwIfNoEntry: false }) !== undefined)
        await rm(file, { force: true });
    },
    syncNames: () => syncDirectory(path),
  };
}

/** Undefined if it is gone: some file systems keep removed files under other names for as long as they are open. */
async function byteLengthOf(file: string): Promise<number | undefined> {
  try {
    return (await stat(file)).size;
  } catch (error) {
    if (isMissing(error)) return undefined;
    throw error;
  }
}

/** The average duration of a sync. */
interface SyncPace {
  meanMs: number;
}

async function syncFile(fd: number, pace: SyncPace): Promise<void> {
  const isInline = pace.meanMs <= inlineSyncMsMax;
  // Lets the sockets send first: messages to the followers travel while this disk works.
  if (isInline) await setImmediate();
  const startNs = hrtime.bigint();
  if (isInline) fs.fdatasyncSync(fd);
  else await fdatasync(fd);
  const tookMs = Number(hrtime.bigint() - startNs) / 1e6;
  pace.meanMs += (tookMs - pace.meanMs) * lastSyncWeight;
}

async function openStoredFile(
  path: string,
  flags: number,
  sync: (fd: number) => Promise<void>,
): Promise<StoredFile> {
  const fd = await openFile(path, flags, 0o600);
  const { size } = fs.fstatSync(fd);
  let inlineBytes = 0;
  let isWritten = false;
  const writeSome: WriteSome = async (parts, position) => {
    inlineBytes += parts.reduce((sum, part) => sum + part.byteLength, 0);
    if (inlineBytes <= inlineBytesMax) return fs.writevSync(fd, parts, position);
    inlineBytes = 0;
    return (await writev(fd, parts, position)).bytesWritten;
  };
  return {
    byteLength: size,
    async write(parts, position) {
      isWritten = true;
      let at = position;
      for (let from = 0; from < parts.length; from += partsMax) {
        at = await writeAll(writeSome, parts.slice(from, from + partsMax), at);
      }
    },
    sync() {
      inlineBytes = 0;
      return sync(fd);
    },
    read: (range, buffer) => readAll(fd, range, buffer),
    // Closing takes long only if it has to flush data, or to free the blocks of a large file that was removed.
    close: async () => (isWritten || size > inlineBytesMax ? closeFile(fd) : fs.closeSync(fd)),
  };
}

/** @returns how many bytes were written */
type WriteSome = (parts: readonly Uint8Array[], position: number) => Promise<number>;

/** @returns the position after the last byte */
async function writeAll(
  writeSome: WriteSome,
  parts: readonly Uint8Array[],
  position: number,
): Promise<number> {
  let at = position;
  let left = parts.filter((part) => part.byteLength > 0);
  while (left.length > 0) {
    const written = await writeSome(left, at);
    at += written;
    left = withoutFirst(left, written);
  }
  return at;
}

function withoutFirst(parts: readonly Uint8Array[], byteCount: number): Uint8Array[] {
  const left: Uint8Array[] = [];
  let skip = byteCount;
  for (const part of parts) {
    if (skip < part.byteLength) left.push(part.subarray(skip));
    skip = Math.max(0, skip - part.byteLength);
  }
  return left;
}

async function readAll(
  fd: number,
  { position, byteLength }: { readonly position: number; readonly byteLength: number },
  buffer: Uint8Array | undefined,
): Promise<Uint8Array> {
  const isUsable = buffer !== undefined && buffer.byteLength >= byteLength;
  const bytes = isUsable ? buffer.subarray(0, byteLength) : new Uint8Array(byteLength);
  let count = 0;
  while (count < byteLength) {
    const { bytesRead } = await readAt(fd, bytes, count, byteLength - count, position + count);
    if (bytesRead === 0) return bytes.subarray(0, count);
    count += bytesRead;
  }
  return bytes;
}
