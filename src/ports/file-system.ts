// How each platform syncs, renames and removes files. Everything that keeps files does it here.
//
// Windows differs in two ways. It syncs only through a handle that may write. And it refuses to
// rename or remove what another program has open, which a virus scanner does with every new file
// for a moment. Such a call has changed nothing, so it is tried again. A failed sync never is: the
// system may have dropped the data, and would then report success.

import { closeSync, fsync, fsyncSync, openSync, renameSync, rmSync } from 'node:fs';
import { type FileHandle, open, rename, rm, rmdir } from 'node:fs/promises';
import { dirname, resolve, toNamespacedPath } from 'node:path';
import process from 'node:process';
import { promisify } from 'node:util';
import { errorCodeOf } from '../base/thrown.ts';

/** For how long a refused rename or removal is tried again. PostgreSQL waits as long. */
export const refusedMsMax = 10_000;
const retryMs = 50;
const refusalCodes = ['EPERM', 'EACCES', 'EBUSY'];
/** A removed file stays in its directory until its last handle is closed. */
const removalCodes = [...refusalCodes, 'ENOTEMPTY'];
/** How Windows says that it does not sync a directory: one on a network share, or of others. */
const unsyncableCodes = ['EPERM', 'EACCES', 'EBUSY', 'EISDIR', 'EINVAL', 'ENOTSUP'];

interface RemoveOptions {
  readonly recursive?: boolean;
}

/** After this, the content of the file survives a power loss. */
export async function syncFile(path: string): Promise<void> {
  await syncAndClose(await retried(() => open(path, syncFlags())));
}

/**
 * After this, earlier creations, renames and removals in the directory survive a power loss. For
 * NTFS, that is specified in [MS-FSA], "Server Requests Flushing Cached Data".
 *
 * @param sync replaces the sync in the thread pool
 */
export async function syncDirectory(
  path: string,
  sync?: (descriptor: number) => Promise<void>,
): Promise<void> {
  try {
    if (sync === undefined) {
      await syncAndClose(await open(path, syncFlags()));
    } else {
      const descriptor = openSync(path, syncFlags());
      await sync(descriptor).finally(() => closeSync(descriptor));
    }
  } catch (error) {
    if (!isOfWindows(error, unsyncableCodes)) throw error;
  }
}

/** As `syncDirectory`, for a local disk: only the sync waits for it, and needs the thread pool. */
export function syncLocalDirectory(path: string): Promise<void> {
  // Node.js's permission model allows syncs only through a `FileHandle`.
  return syncDirectory(path, 'permission' in process ? undefined : promisify(fsync));
}

/** As `syncDirectory`, but blocks the thread. */
export function syncDirectorySync(path: string): void {
  let descriptor: number | undefined;
  try {
    descriptor = openSync(path, syncFlags());
    fsyncSync(descriptor);
  } catch (error) {
    if (!isOfWindows(error, unsyncableCodes)) throw error;
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
  }
}

/**
 * The highest directory that must be synced after a recursive `mkdir` of `path`.
 *
 * @param created the result of that call, which on Windows has a prefix that `path` lacks
 */
export function parentOfCreated(path: string, created: string): string {
  const isCreated = (at: string): boolean =>
    toNamespacedPath(resolve(at)) === toNamespacedPath(resolve(created));
  let at = path;
  while (!isCreated(at) && at !== dirname(at)) at = dirname(at);
  return dirname(at);
}

/** Whether a directory can be renamed while a file in it is open. */
export function canRenameOpenDirectory(): boolean {
  return process.platform !== 'win32';
}

/** Renames a file or a directory, and replaces a file that has the new name. */
export function renamePath(from: string, to: string): Promise<void> {
  return retried(() => rename(from, to));
}

/** As `renamePath`, without the thread pool: nothing runs between `check` and the rename. */
export function renameInline(from: string, to: string, check?: () => void): Promise<void> {
  return retried(async () => {
    check?.();
    renameSync(from, to);
  });
}

/** As `renamePath`, but blocks the thread. */
export function renamePathSync(from: string, to: string): void {
  retriedSync(() => renameSync(from, to));
}

/** Removes a file, or with `recursive` a directory, if it exists. */
export function removePath(path: string, options?: RemoveOptions): Promise<void> {
  return retried(() => rm(path, { ...options, force: true }), removalCodes);
}

/** As `removePath`, but blocks the thread. */
export function removePathSync(path: string, options?: RemoveOptions): void {
  retriedSync(() => rmSync(path, { ...options, force: true }), removalCodes);
}

/** @throws ENOTEMPTY, ENOENT */
export function removeEmptyDirectory(path: string): Promise<void> {
  return retried(() => rmdir(path));
}

/** Removes temporary files that this process may still have open. On Windows, those stay. */
export function discardPath(path: string): void {
  try {
    rmSync(path, { recursive: true, force: true });
  } catch (error) {
    if (!isOfWindows(error, removalCodes)) throw error;
  }
}

async function syncAndClose(file: FileHandle): Promise<void> {
  try {
    await file.sync();
  } finally {
    await file.close();
  }
}

function syncFlags(): string {
  return process.platform === 'win32' ? 'r+' : 'r';
}

function isOfWindows(error: unknown, codes: readonly string[]): error is Error {
  return process.platform === 'win32' && codes.includes(errorCodeOf(error) ?? '');
}

async function retried<Result>(call: () => Promise<Result>, codes = refusalCodes): Promise<Result> {
  for (let waitedMs = 0; ; waitedMs += retryMs) {
    try {
      return await call();
    } catch (error) {
      checkRetryable(error, codes, waitedMs);
    }
    await new Promise((done) => setTimeout(done, retryMs));
  }
}

function retriedSync(call: () => void, codes = refusalCodes): void {
  for (let waitedMs = 0; ; waitedMs += retryMs) {
    try {
      call();
      return;
    } catch (error) {
      checkRetryable(error, codes, waitedMs);
    }
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, retryMs);
  }
}

function checkRetryable(error: unknown, codes: readonly string[], waitedMs: number): void {
  if (!isOfWindows(error, codes)) throw error;
  if (waitedMs < refusedMsMax) return;
  error.message += `; Windows has refused this for ${refusedMsMax / 1_000} s. Close the program that has the file open, and exclude its folder from virus scans and from sync clients`;
  throw error;
}
