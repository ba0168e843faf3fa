// The files of a partition's database: where they are, and how they are received, read and removed.

import {
  closeSync,
  existsSync,
  fstatSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  statfsSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { constants, tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import process from 'node:process';
import { discardPath, removePathSync, renameInline, syncDirectory } from '../ports/file-system.ts';
import type { SnapshotData } from '../ports/state-machine.ts';
import { type Instance, storeFileName } from '../services/instance.ts';
import { backgroundDisk, type Disk, inlineDisk } from './disk.ts';

export interface Files {
  readonly path: string;
  /** A database that is being received, merged or split off. A start removes it. */
  readonly scratchPath: string;
  /** The database without its free pages, while that is being read. A start removes it. */
  readonly copyPath: string;
  /** A temporary copy that replaces the pages of a database that cannot shrink. */
  readonly rewritePath: string;
  /** A temporary copy for the dry run of a migration. */
  readonly triedPath: string;
  /** Whether the database outlives its node. Otherwise it is temporary, and never synced. */
  readonly isKept: boolean;
  readonly disk: Disk;
}

const pieceBytes = 1_048_576;
/** A file is synced in parts, because one long sync would delay those of the log. */
const unsyncedBytesMax = 8_388_608;
/** More than SQLite needs to open a database. */
const probeBytes = 131_072;

let temporaryDirectory: string | undefined;
let temporaryCount = 0;
/** Removes the temporary files of state machines that tests drop without closing them. */
const abandoned = new FinalizationRegistry((path: string) => {
  for (const each of withCompanions(path)) discardIfPossible(each);
});

export function filesOf(instance: Instance<object>): Files {
  const { directory, isRealTime } = instance.home ?? {};
  if (directory !== undefined) {
    const path = join(directory, storeFileName(instance.partitionId ?? 0));
    const disk = isRealTime === true ? backgroundDisk : inlineDisk;
    return { ...pathsOf(path), isKept: true, disk };
  }
  if (temporaryDirectory === undefined) {
    const made = mkdtempSync(join(tmpdir(), 'kommander-sqlite-'));
    process.once('exit', () => discardIfPossible(made));
    temporaryDirectory = made;
  }
  const path = join(temporaryDirectory, `${++temporaryCount}.sqlite`);
  abandoned.register(instance, path);
  const disk = { ...inlineDisk, sync: async () => {} };
  return { ...pathsOf(path), isKept: false, disk };
}

export function makeDirectory({ path }: Files): void {
  mkdirSync(dirname(path), { recursive: true, mode: 0o700 });
}

/** Makes the names of the files durable, and that of their directory. */
export async function syncNames({ path, disk }: Files): Promise<void> {
  await syncDirectory(dirname(path), disk.sync);
  await syncDirectory(dirname(dirname(path)), disk.sync).catch((error: unknown) => {
    if ((error as NodeJS.ErrnoException).code !== 'EACCES') throw error;
  });
}

/**
 * Removes a closed database. The main file goes first: after a crash, it would be a valid but
 * outdated database if it were left without its write-ahead log.
 */
export async function removeDatabase(files: Files): Promise<void> {
  for (const each of withCompanions(files.path)) {
    await files.disk.remove(each);
    await syncNames(files);
  }
}

/** Where a damaged database is kept for inspection, until the next one takes its place. */
export function asidePath({ path }: Files): string {
  return `${path}.damaged`;
}

/** Moves a closed database aside, in the order of `removeDatabase`. */
export async function setAside(files: Files): Promise<void> {
  const { path } = files;
  if (!existsSync(path)) return;
  await removeFile(files, asidePath(files));
  await renameInline(path, asidePath(files));
  await syncNames(files);
  if (existsSync(`${path}-wal`)) await renameInline(`${path}-wal`, `${asidePath(files)}-wal`);
}

/**
 * Runs a step again and again until the disk has space for it. It throws if the step is no longer
 * wanted.
 */
export type Insisting = <Result>(step: () => Result | Promise<Result>) => Promise<Result>;

/** Writes a snapshot to the scratch file. */
export async function receive(files: Files, data: SnapshotData, insist: Insisting): Promise<void> {
  const { scratchPath, disk } = files;
  await removeScratch(files);
  const descriptor = await insist(() => {
    makeDirectory(files);
    return openSync(scratchPath, 'a', 0o600);
  });
  try {
    let unsyncedBytes = 0;
    for await (const piece of data._borrowPieces?.() ?? data) {
      const { size } = fstatSync(descriptor);
      await insist(() => {
        // An attempt that hit a full disk may have written part of the chunk, so truncate that.
        // Windows does not truncate through a descriptor that appends.
        if (fstatSync(descriptor).size > size) truncateSync(scratchPath, size);
        return disk.append(descriptor, piece);
      });
      unsyncedBytes += piece.byteLength;
      if (unsyncedBytes < unsyncedBytesMax) continue;
      unsyncedBytes = 0;
      await disk.sync(descriptor);
    }
  } finally {
    closeSync(descriptor);
  }
}

/** Makes the closed scratch file the database, which must have been removed. */
export async function install(files: Files, check: () => void): Promise<void> {
  const descriptor = openSync(files.scratchPath, 'r+');
  await files.disk.sync(descriptor).finally(() => closeSync(descriptor));
  await renameInline(files.scratchPath, files.path, check);
  await syncNames(files);
}

/** Removes a closed database whose files may be deleted in any order. */
export function removeAtOnce(path: string): void {
  for (const each of withCompanions(path)) removePathSync(each);
}

export function removeScratch(files: Files): Promise<void> {
  return removeFile(files, files.scratchPath);
}

/** As `removeAtOnce`, off the event loop. */
export async function removeFile({ disk }: Files, path: string): Promise<void> {
  for (const each of withCompanions(path)) await disk.remove(each);
}

/** The free bytes of the disk; infinite if it does not tell. */
export function freeBytesOf({ path }: Files): number {
  try {
    const { bavail, bsize, blocks } = statfsSync(dirname(path));
    return blocks > 0 ? bavail * bsize : Number.POSITIVE_INFINITY;
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}

/** Whether a write, but no sync, has hit a full disk or a quota. */
export function isDiskFullError(error: unknown): boolean {
  const { code, errno, syscall } = Object(error) as NodeJS.ErrnoException;
  return (code === 'ENOSPC' || errno === -constants.errno.EDQUOT) && syscall !== 'fdatasync';
}

/** Whether there is space for a small file beside the database. */
export function canWriteSmallFile({ path }: Files): boolean {
  const probePath = `${path}.trial`;
  try {
    try {
      writeFileSync(probePath, Buffer.alloc(probeBytes, 1));
    } finally {
      removePathSync(probePath);
    }
    return true;
  } catch (error) {
    return !isDiskFullError(error);
  }
}

/** The bytes of a closed database. */
export async function* piecesAt({ disk }: Files, path: string): AsyncGenerator<Uint8Array> {
  const descriptor = openSync(path, 'r');
  try {
    yield* piecesOf(disk, descriptor);
  } finally {
    closeSync(descriptor);
  }
}

/** The bytes of a file that does not change meanwhile. The pieces share one buffer. */
export async function* piecesOf(
  disk: Pick<Disk, 'read'>,
  descriptor: number,
): AsyncGenerator<Uint8Array> {
  const { size } = fstatSync(descriptor);
  const buffer = Buffer.allocUnsafeSlow(Math.min(pieceBytes, size));
  for (let position = 0; position < size;) {
    const length = await disk.read(descriptor, buffer, position);
    if (length === 0) throw new Error('the file of the database has become shorter');
    position += length;
    yield buffer.subarray(0, length);
  }
}

function pathsOf(path: string): Omit<Files, 'isKept' | 'disk'> {
  return {
    path,
    scratchPath: `${path}.new`,
    copyPath: `${path}.copy`,
    rewritePath: `${path}.rewrite`,
    triedPath: `${path}.tried`,
  };
}

function withCompanions(path: string): string[] {
  return [path, `${path}-wal`, `${path}-shm`, `${path}-journal`];
}

function discardIfPossible(path: string): void {
  try {
    discardPath(path);
  } catch {
    // There is no caller to tell, and a leftover temporary file must not fail the process.
  }
}
