// Checks that RocksDB has recovered every acknowledged batch. RocksDB replays its write-ahead log
// ("log" in this file) up to the first damaged record and then removes the log. RocksDB does not
// say whether the damage was a torn write at the end, which was never acknowledged, or in the
// middle. So copies of the logs are kept while RocksDB opens. Each batch has a mark with the number
// of the last batch that was synced before it. If a mark in the copies names a later batch than the
// recovered one, acknowledged batches are lost.

import { createReadStream } from 'node:fs';
import { copyFile, link, mkdir, open, readdir, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { buffer as readAll } from 'node:stream/consumers';
import { removePath } from '../../ports/file-system.ts';
import type { UnreadableEnd } from '../../ports/wal.ts';
import { unlessMalformed } from '../engine/damage.ts';
import {
  type BatchMark,
  batchMarkBytesMax,
  decodeBatchMark,
  encodeBatchMark,
} from '../engine/record.ts';
import { isOutOfSpace, unlessMissing } from '../files/files.ts';
import { batchMarkKey } from './keys.ts';

export const asideName = 'recovering';
const closedName = 'closed';
/** The logs of RocksDB, and not files such as `._000004.log` that a system writes next to them. */
export const logPattern: RegExp = /^\d+\.log$/;
const chunkBytes = 4_194_304;

/** Size of the logs in `path`. */
export async function logBytes(path: string): Promise<number> {
  let bytes = 0;
  for (const name of await logsIn(path)) bytes += (await stat(join(path, name))).size;
  return bytes;
}

async function logsIn(path: string): Promise<string[]> {
  return (await readdir(path)).filter((name) => logPattern.test(name));
}

/**
 * A log of RocksDB consists of blocks. Each begins with a record: checksum u32, length u16, type
 * u8, and the data.
 */
const logBlockBytes = 32_768;
const logHeaderBytes = 7;

/**
 * Where a log of the closed store in `path` ends with bytes that are not whole records. RocksDB
 * drops them silently.
 */
export async function unreadableEnd(path: string): Promise<UnreadableEnd | undefined> {
  for (const file of await logsIn(path)) {
    const { size } = await stat(join(path, file));
    const start = Math.max(0, Math.ceil(size / logBlockBytes) - 1) * logBlockBytes;
    const block = await readAll(createReadStream(join(path, file), { start }));
    let at = 0;
    while (at + logHeaderBytes <= block.length && block[at + 6] !== 0) {
      const end = at + logHeaderBytes + block.readUInt16LE(at + 4);
      if (end > block.length) break;
      at = end;
    }
    const isFilled = at + logHeaderBytes > logBlockBytes;
    if (at < block.length && !isFilled) return { file, offset: start + at };
  }
  return undefined;
}

/** Keeps copies of the logs of the closed store in `path`. Returns the names of the new copies. */
export async function keepLogsAside(path: string): Promise<string[]> {
  const logs = await logsIn(path);
  if (logs.length === 0) return [];
  const aside = join(path, asideName);
  await mkdir(aside, { recursive: true, mode: 0o700 });
  const kept = new Set(await readdir(aside));
  const newCopies: string[] = [];
  for (const name of logs) {
    if (kept.has(name)) continue;
    await linkOrCopy(join(path, name), join(aside, name));
    newCopies.push(name);
  }
  return newCopies;
}

/**
 * Removes the copies that one call of `keepLogsAside` made. For when the store turns out to be open
 * elsewhere.
 */
export async function dropKeptLogs(path: string, names: readonly string[]): Promise<void> {
  for (const name of names) await removePath(join(path, asideName, name));
}

/**
 * Puts the last mark of a closed store among the copies, in the form that it has in a log. So the
 * next `open` notices a log that was shortened meanwhile. No data depends on the file, so it is not
 * synced, and left out on a full disk.
 */
export async function keepMarkAside(path: string, mark: BatchMark): Promise<void> {
  const value = encodeBatchMark(mark);
  const bytes = Buffer.concat([batchMarkKey, Uint8Array.of(value.byteLength), value]);
  try {
    // Not recursively: a store's directory that was removed must not come back.
    await mkdir(join(path, asideName), { mode: 0o700 }).catch((error: unknown) => {
      if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error;
    });
    await writeFile(join(path, asideName, closedName), bytes, { mode: 0o600 });
  } catch (error) {
    if (!isOutOfSpace(error)) throw error;
  }
}

/** Removes all copies, once it is clear that nothing is lost. */
export async function forgetKeptLogs(path: string): Promise<void> {
  await removePath(join(path, asideName), { recursive: true });
}

/** The highest batch of store `identity` that the copies prove to have been synced, or 0. */
export async function provenBatch(path: string, identity: string): Promise<number> {
  return (await provingLog(path, identity)).batchNumber;
}

/** Like `provenBatch`, with the name of the log that has the proof. */
export async function provingLog(
  path: string,
  identity: string,
): Promise<{ readonly batchNumber: number; readonly file: string | undefined }> {
  const aside = join(path, asideName);
  let proven: { batchNumber: number; file: string | undefined } = {
    batchNumber: 0,
    file: undefined,
  };
  for (const name of (await unlessMissing(readdir(aside))) ?? []) {
    for await (const mark of marksOf(join(aside, name))) {
      if (mark.identity === identity && mark.syncedBatch > proven.batchNumber)
        proven = { batchNumber: mark.syncedBatch, file: name === closedName ? undefined : name };
    }
  }
  return proven;
}

async function linkOrCopy(from: string, to: string): Promise<void> {
  try {
    await link(from, to);
  } catch {
    // Some file systems have no links. If the copy fails too, its error says why.
    await copyFile(from, to);
  }
}

/**
 * All intact marks in a log. They are found by their key, without parsing the format of the log. A
 * mark that the log splits between two of its blocks is missed, but the batches around it have
 * marks too.
 */
async function* marksOf(file: string): AsyncGenerator<BatchMark> {
  const handle = await open(file, 'r');
  try {
    const tailBytes = batchMarkKey.byteLength + 1 + batchMarkBytesMax;
    const buffer = Buffer.allocUnsafe(chunkBytes + tailBytes);
    let keptBytes = 0;
    for (;;) {
      const { bytesRead } = await handle.read(buffer, keptBytes, chunkBytes);
      const bytes = buffer.subarray(0, keptBytes + bytesRead);
      // A mark that continues in the next chunk is searched again together with that chunk.
      const searchEnd = bytesRead === 0 ? bytes.byteLength : bytes.byteLength - tailBytes;
      yield* marksIn(bytes, searchEnd);
      if (bytesRead === 0) return;
      keptBytes = Math.min(bytes.byteLength, tailBytes);
      buffer.copyWithin(0, bytes.byteLength - keptBytes, bytes.byteLength);
    }
  } finally {
    await handle.close();
  }
}

/** All intact marks that begin before `searchEnd`. */
export function* marksIn(bytes: Buffer, searchEnd: number): Generator<BatchMark> {
  const needle = Buffer.from(batchMarkKey);
  let at = bytes.indexOf(needle);
  while (at >= 0 && at < searchEnd) {
    const mark = markAt(bytes, at + needle.byteLength);
    if (mark !== undefined) yield mark;
    at = bytes.indexOf(needle, at + needle.byteLength);
  }
}

/** In the log, a value follows its length, which is one byte for a short value. */
function markAt(bytes: Buffer, offset: number): BatchMark | undefined {
  const length = bytes[offset] ?? 0;
  return unlessMalformed(() => decodeBatchMark(bytes.subarray(offset + 1, offset + 1 + length)));
}
