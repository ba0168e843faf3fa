// Reads the snapshots of a closed store, to check them or to copy them to another store. Every byte
// is checked, and nothing is written to the source.

import { stat } from 'node:fs/promises';
import { join } from 'node:path';
import { isKommanderError } from '../../base/errors.ts';
import { checksumAfter } from '../../ports/checksum.ts';
import type { SnapshotFacts, SnapshotReader, SnapshotStore } from '../../ports/snapshot-store.ts';
import { closedDirectoryFiles } from '../directory/node-files.ts';
import { unlessMissing } from '../files/files.ts';
import { fileSnapshots, finishedFacts, finishedSuffix } from '../snapshots/snapshot-files.ts';

const directoryName = 'snapshots';
const chunkBytesMax = 262_144;

/**
 * Copies the finished snapshots of the store in `sourcePath` to `target`. They are durable when
 * this resolves.
 *
 * @throws SNAPSHOT_CORRUPT one is damaged
 * @throws WAL_FAILED, DISK_FULL
 */
export async function copySnapshots(sourcePath: string, target: SnapshotStore): Promise<void> {
  const directory = await unlessMissing(stat(join(sourcePath, directoryName)));
  if (directory?.isDirectory() !== true) return;
  const files = closedDirectoryFiles(sourcePath, directoryName);
  const source = fileSnapshots(files);
  for (const { name, isFinished } of await source.list()) {
    if (!isFinished) continue;
    const reader = await source.open(name, await finishedFacts(files, name));
    try {
      const writer = await target.create(name);
      for await (const chunk of chunksOf(reader)) await writer.append(chunk);
      await writer.finish();
    } finally {
      await reader.close();
    }
  }
}

/**
 * Describes what is wrong with a finished snapshot of the closed store in `sourcePath`. Undefined:
 * all of it is intact.
 *
 * @throws WAL_FAILED it cannot be read
 */
export async function snapshotProblem(
  sourcePath: string,
  { name, ...expected }: SnapshotFacts & { readonly name: string },
): Promise<string | undefined> {
  try {
    const reader = await closedSnapshots(sourcePath).open(name, expected);
    try {
      let checksum = 0;
      for await (const chunk of chunksOf(reader)) checksum = checksumAfter(checksum, chunk);
      if (checksum === expected.checksum) return undefined;
      return `the checksum of the whole is ${checksum}, expected ${expected.checksum}`;
    } finally {
      await reader.close();
    }
  } catch (error) {
    if (isKommanderError(error, 'SNAPSHOT_CORRUPT')) return String(error.details.reason);
    throw error;
  }
}

/** The snapshots of the closed store in `path`, for reading. */
export function closedSnapshots(path: string): Pick<SnapshotStore, 'open'> {
  return fileSnapshots(closedDirectoryFiles(path, directoryName));
}

async function* chunksOf(reader: SnapshotReader): AsyncGenerator<Uint8Array> {
  for (let offset = 0; ;) {
    const chunk = await reader.read(offset, chunkBytesMax);
    if (chunk.byteLength === 0) return;
    offset += chunk.byteLength;
    yield chunk;
  }
}

/** The file of a snapshot, relative to the store's directory. */
export function snapshotFileOf(name: string): string {
  return `${directoryName}/${name}${finishedSuffix}`;
}
