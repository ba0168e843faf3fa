// A backup on disk: a directory with `manifest.json` and one file per partition. It is written as
// `<name>.draft` and renamed once every file is synced and matches the manifest. A directory with
// the final name is therefore always complete, even after a crash. Reading checks every file again.

import { createHash } from 'node:crypto';
import { type FileHandle, lstat, mkdir, open } from 'node:fs/promises';
import { basename, dirname, join, resolve } from 'node:path';
import { utf8Text } from '../../base/bytes.ts';
import { KommanderError } from '../../base/errors.ts';
import { isError } from '../../base/thrown.ts';
import {
  type BackupManifest,
  type BackupPartition,
  corruptBackup,
  decodeFailure,
  decodeManifest,
  FrameKind,
  framesOf,
  isFileName,
  manifestBytesMax,
} from '../../node/shared/formats/backup.ts';
import { removePath, renamePath, syncDirectory } from '../../ports/file-system.ts';
import { timestampWallMs } from '../../time/timestamp.ts';
import { isOutOfSpace } from '../../wal/files/files.ts';
import { type SingleBackup, singleSource } from './single-source.ts';
import { type ChosenSource, checkSource } from './source.ts';

export const manifestName = 'manifest.json';
const pieceBytesMax = 262_144;

interface FileSums {
  readonly byteLength: number;
  readonly sha256: string;
}

/**
 * Writes the stream of `node.backup()` to a new directory. Until it is complete, also after a
 * crash, the directory is named `<directory>.draft`; an error removes it.
 *
 * @throws INVALID_ARGUMENT the directory or its draft exists, or cannot be written
 * @throws DISK_FULL        the disk or the quota is full
 * @throws BACKUP_CORRUPT   the stream is truncated or damaged
 * @throws errors of the stream, and errors that the node reports in it
 */
export async function saveBackup(
  stream: AsyncIterable<Uint8Array>,
  directory: string,
): Promise<BackupManifest> {
  const path = resolve(directory);
  const tempPath = `${path}.draft`;
  try {
    await checkAbsent(path, 'it already exists; choose a new directory');
    await checkAbsent(tempPath, 'it is left over from an interrupted backup; remove it');
    await mkdir(dirname(path), { recursive: true });
    await mkdir(tempPath, { mode: 0o700 });
    return await writeAndRename(stream, { tempPath, path });
  } catch (error) {
    throw isSystemError(error) ? notWritten(path, error) : error;
  }
}

async function writeAndRename(
  stream: AsyncIterable<Uint8Array>,
  { tempPath, path }: { readonly tempPath: string; readonly path: string },
): Promise<BackupManifest> {
  try {
    const manifest = await receive(stream, tempPath);
    await syncDirectory(tempPath);
    await renamePath(tempPath, path);
    await syncDirectory(dirname(path));
    return manifest;
  } catch (error) {
    await removePath(tempPath, { recursive: true });
    throw error;
  }
}

function isSystemError(error: unknown): error is NodeJS.ErrnoException {
  return isError(error) && 'syscall' in error && 'code' in error;
}

function notWritten(path: string, cause: NodeJS.ErrnoException): KommanderError {
  const details = { argument: 'directory', path };
  return new KommanderError(
    `the backup cannot be written to ${path}: ${cause.message}; the incomplete backup was removed`,
    { code: isOutOfSpace(cause) ? 'DISK_FULL' : 'INVALID_ARGUMENT', details, cause },
  );
}

async function checkAbsent(path: string, problem: string): Promise<void> {
  try {
    await lstat(path);
  } catch (error) {
    if (isSystemError(error) && error.code === 'ENOENT') return;
    throw error;
  }
  throw new KommanderError(`the backup cannot be written to ${path}: ${problem}`, {
    code: 'INVALID_ARGUMENT',
    details: { argument: 'directory', path },
  });
}

async function receive(stream: AsyncIterable<Uint8Array>, draft: string): Promise<BackupManifest> {
  const received = new Map<string, FileSums>();
  let currentFile: OpenFile | undefined;
  try {
    for await (const { kind, bytes } of framesOf(stream)) {
      if (kind === FrameKind.failure) throw decodeFailure(bytes);
      if (kind === FrameKind.bytes) {
        if (currentFile === undefined)
          throw corruptBackup('the stream has content before the first file name');
        await currentFile.append(bytes);
        continue;
      }
      if (currentFile !== undefined) received.set(currentFile.name, await currentFile.finish());
      currentFile = undefined;
      if (kind === FrameKind.manifest) {
        const manifest = decodeManifest(bytes);
        checkReceived(manifest, received);
        await writeManifest(join(draft, manifestName), bytes);
        return manifest;
      }
      const name = utf8Text(bytes);
      if (!isFileName(name) || received.has(name)) {
        throw corruptBackup(`the stream has the invalid or duplicate file name "${name}"`);
      }
      currentFile = await createFile(draft, name);
    }
  } finally {
    await currentFile?.close();
  }
  throw corruptBackup('the stream ended before its manifest');
}

interface OpenFile {
  readonly name: string;
  append(bytes: Uint8Array): Promise<void>;
  /** Syncs and closes the file. */
  finish(): Promise<FileSums>;
  close(): Promise<void>;
}

async function createFile(directory: string, name: string): Promise<OpenFile> {
  const file = await open(join(directory, name), 'wx', 0o600);
  const hash = createHash('sha256');
  let byteLength = 0;
  return {
    name,
    async append(bytes) {
      hash.update(bytes);
      await file.writeFile(bytes);
      byteLength += bytes.byteLength;
    },
    async finish() {
      await file.sync();
      await file.close();
      return { byteLength, sha256: hash.digest('hex') };
    },
    close: () => file.close(),
  };
}

function checkReceived(manifest: BackupManifest, received: ReadonlyMap<string, FileSums>): void {
  for (const partition of manifest.partitions) {
    const sums = received.get(partition.file);
    if (sums === undefined) throw corruptBackup(`the stream did not contain ${partition.file}`);
    checkSums(partition, sums);
  }
  if (received.size !== manifest.partitions.length) {
    throw corruptBackup('the stream contained files that the manifest does not list');
  }
}

function checkSums(expected: BackupPartition, sums: FileSums): void {
  if (sums.byteLength === expected.byteLength && sums.sha256 === expected.sha256) return;
  const { file, byteLength } = expected;
  throw corruptBackup(
    sums.byteLength === byteLength
      ? `the checksum of ${file} does not match the manifest`
      : `${file} has ${sums.byteLength} bytes, expected ${byteLength}`,
    { file, partitionId: expected.partition },
  );
}

async function writeManifest(path: string, bytes: Uint8Array): Promise<void> {
  const file = await open(path, 'wx', 0o600);
  try {
    await file.writeFile(bytes);
    await file.sync();
  } finally {
    await file.close();
  }
}

/**
 * Reads the manifest of a backup. The other files are checked when they are read.
 *
 * @throws BACKUP_CORRUPT   the manifest is missing or damaged
 * @throws INVALID_ARGUMENT it cannot be opened
 */
export async function openBackup(directory: string): Promise<SingleBackup> {
  const path = resolve(directory);
  if (basename(path).endsWith('.draft')) {
    throw corruptBackup(`${path} is left over from an interrupted backup`);
  }
  const file = await openPart(join(path, manifestName));
  try {
    const { size } = await file.stat();
    if (size > manifestBytesMax)
      throw corruptBackup(`its manifest has ${size} bytes; the limit is ${manifestBytesMax}`);
    const bytes = await file.readFile();
    const manifestHash = createHash('sha256').update(bytes).digest('hex');
    const pieces: SingleBackup['pieces'] = (partition) => piecesOfCopy(path, partition);
    return { manifest: decodeManifest(bytes), manifestHash, pieces };
  } finally {
    await file.close();
  }
}

/**
 * Checks the whole backup first, so that a restore has nothing to undo.
 *
 * @param onProgress goes from 0 to 0.5 during this check, and on to 1 while the restore reads
 */
export async function openCheckedSingleBackup(
  directory: string,
  onProgress: ((share: number) => void) | undefined,
): Promise<ChosenSource> {
  const backup = await openBackup(directory);
  const copies = backup.manifest.partitions.slice(1);
  const totalBytes = 2 * copies.reduce((sum, copy) => sum + copy.byteLength, 0);
  let readBytes = 0;
  const source = await singleSource({
    ...backup,
    async *pieces(copy) {
      for await (const piece of backup.pieces(copy)) {
        if (copy.partition > 0) {
          readBytes += piece.byteLength;
          onProgress?.(Math.min(1, readBytes / totalBytes));
        }
        yield piece;
      }
    },
  });
  await checkSource(source);
  return { source, timeMs: timestampWallMs(backup.manifest.timestamp) };
}

async function openPart(path: string): Promise<FileHandle> {
  try {
    return await open(path, 'r');
  } catch (error) {
    if (!isSystemError(error)) throw error;
    if (error.code === 'ENOENT' || error.code === 'ENOTDIR')
      throw corruptBackup(`${path} does not exist`, { file: basename(path) });
    throw new KommanderError(`the backup cannot be read: ${error.message}`, {
      code: 'INVALID_ARGUMENT',
      details: { argument: 'directory', path },
      cause: error,
    });
  }
}

/**
 * The content of a partition's copy, in pieces. Do not use it before the last piece has arrived:
 * only then is the checksum verified.
 *
 * @throws BACKUP_CORRUPT after the last piece: the file is missing or does not match the manifest
 */
async function* piecesOfCopy(
  path: string,
  partition: BackupPartition,
): AsyncGenerator<Uint8Array, undefined> {
  const file = await openPart(join(path, partition.file));
  try {
    const hash = createHash('sha256');
    let byteLength = 0;
    for (;;) {
      const buffer = new Uint8Array(pieceBytesMax);
      const { bytesRead } = await file.read(buffer, 0, pieceBytesMax, byteLength);
      if (bytesRead === 0) break;
      const piece = buffer.subarray(0, bytesRead);
      hash.update(piece);
      byteLength += bytesRead;
      yield piece;
    }
    checkSums(partition, { byteLength, sha256: hash.digest('hex') });
  } finally {
    await file.close();
  }
}
