// The files of a partition's database: where they are, and how they are received, read and removed.

import {
  closeSync,
  fstatSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  renameSync,
  rmSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import process from 'node:process';
import type { SnapshotData } from '../ports/state-machine.ts';
import { type Instance, storeFileName } from '../typed/instance.ts';
import { backgroundDisk, type Disk, inlineDisk } from './disk.ts';

export interface Files {
  readonly path: string;
  /** A database that is being received, merged or split off. A start removes it. */
  readonly scratchPath: string;
  /** Whether the database outlives its node. Otherwise it is temporary, and never synced. */
  readonly isKept: boolean;
  readonly disk: Disk;
}

const pieceBytes = 1_048_576;
/** A file is synced in parts, because one long sync would delay those of the log. */
const unsyncedBytesMax = 8_388_608;

let temporaryDirectory: string | undefined;
let temporaryCount = 0;
/** The machines of tests are often dropped without being closed. */
const abandoned = new FinalizationRegistry(removeAtOnce);

export function filesOf(instance: Instance<object>): Files {
  const { directory, isRealTime } = instance.home ?? {};
  if (directory !== undefined) {
    const path = join(directory, storeFileName(instance.partitionId ?? 0));
    const disk = isRealTime === true ? backgroundDisk : inlineDisk;
    return { path, scratchPath: `${path}.new`, isKept: true, disk };
  }
  if (temporaryDirectory === undefined) {
    const made = mkdtempSync(join(tmpdir(), 'kommander-sqlite-'));
    process.once('exit', () => rmSync(made, { recursive: true, force: true }));
    temporaryDirectory = made;
  }
  const path = join(temporaryDirectory, `${++temporaryCount}.sqlite`);
  abandoned.register(instance, path);
  const disk = { ...inlineDisk, sync: async () => {} };
  return { path, scratchPath: `${path}.new`, isKept: false, disk };
}

export function makeDirectory({ path }: Files): void {
  mkdirSync(dirname(path), { recursive: true, mode: 0o700 });
}

/** Makes the names of the files durable, and that of their directory. */
export async function syncNames({ path, disk }: Files): Promise<void> {
  if (process.platform === 'win32') return;
  await syncPath(disk, dirname(path), 'r');
  await syncPath(disk, dirname(dirname(path)), 'r').catch((error: unknown) => {
    if ((error as NodeJS.ErrnoException).code !== 'EACCES') throw error;
  });
}

/** Removes a closed database. Without its write-ahead log it would be older, so it goes first. */
export async function removeDatabase(files: Files): Promise<void> {
  for (const each of withCompanions(files.path)) {
    await files.disk.remove(each);
    await syncNames(files);
  }
}

/** Writes a snapshot to the scratch file. `check` throws if it is no longer wanted. */
export async function receive(files: Files, data: SnapshotData, check: () => void): Promise<void> {
  const { scratchPath, disk } = files;
  makeDirectory(files);
  await removeScratch(files);
  const descriptor = openSync(scratchPath, 'w');
  try {
    let unsyncedBytes = 0;
    for await (const piece of data) {
      check();
      await disk.append(descriptor, piece);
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
  await syncPath(files.disk, files.scratchPath, 'r+');
  check();
  renameSync(files.scratchPath, files.path);
  await syncNames(files);
}

/** Removes a closed database whose loss needs no order. */
export function removeAtOnce(path: string): void {
  for (const each of withCompanions(path)) rmSync(each, { force: true });
}

export async function removeScratch({ scratchPath, disk }: Files): Promise<void> {
  for (const each of withCompanions(scratchPath)) await disk.remove(each);
}

/** The bytes of the closed scratch file. */
export async function* scratchPieces({ scratchPath, disk }: Files): AsyncGenerator<Uint8Array> {
  const descriptor = openSync(scratchPath, 'r');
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
  for (let position = 0; position < size; ) {
    const length = await disk.read(descriptor, buffer, position);
    if (length === 0) throw new Error('the file of the database has become shorter');
    position += length;
    yield buffer.subarray(0, length);
  }
}

function withCompanions(path: string): string[] {
  return [path, `${path}-wal`, `${path}-shm`, `${path}-journal`];
}

async function syncPath(disk: Disk, path: string, flags: string): Promise<void> {
  const descriptor = openSync(path, flags);
  await disk.sync(descriptor).finally(() => closeSync(descriptor));
}
