// One file on a real disk, and the thread on which its calls run. The thread pool costs 0.06 to 0.1 ms per call, half
// the time of a sync on a good disk, and on a busy node a whole turn of the event loop. So short calls run on the
// calling thread. When syncs become slow, they move to the pool, so that the node can report it and transfer leadership.

import * as fs from 'node:fs';
import { promisify } from 'node:util';
import type { StoredFile } from './files.ts';

/** Buffers in one system call. */
const partsMax = 512;
/** Bytes that are written to a file in a row on the calling thread. The next write runs in the thread pool, so others get a turn. */
const inlineBytesMax = 1_048_576;
/** A sync of more bytes runs in the thread pool, and says nothing about the time of a short one. */
const inlineSyncBytesMax = 262_144;
/** If recent syncs take longer than this on average, they run in the thread pool. */
const inlineSyncMsMax = 1;
/** Weight of the last sync in that average. */
const lastSyncWeight = 1 / 8;
/** Longer reads run in the thread pool. */
const inlineReadBytesMax = 16_384;
/** After so much time in calls, the event loop gets a turn. */
const turnMsMax = 2;

const fdatasync = promisify(fs.fdatasync);
const writev = promisify(fs.writev);
const readAt = promisify(fs.read);
const closeFile = promisify(fs.close);
const openFile = promisify(fs.open);

/** How long the calls on the files of one store take. */
export interface DiskPace {
  /** The average of recent short syncs. */
  syncMs: number;
  /** Time in calls on the calling thread: in all, and in this turn of the event loop. */
  blockedMs: number;
  turnMs: number | undefined;
}

export function newPace(): DiskPace {
  return { syncMs: 0, blockedMs: 0, turnMs: undefined };
}

/** @param pace undefined: all syncs and reads run in the thread pool */
export async function openStoredFile(
  path: string,
  flags: number,
  pace: DiskPace | undefined,
): Promise<StoredFile> {
  const fd = await openFile(path, flags, 0o600);
  const { size } = fs.fstatSync(fd);
  let inlineBytes = 0;
  let unsyncedBytes = 0;
  let isWritten = false;
  return {
    byteLength: size,
    async write(parts, position) {
      isWritten = true;
      const end = parts.reduce((sum, part) => sum + part.byteLength, position);
      unsyncedBytes += end - position;
      inlineBytes += end - position;
      const isInline = inlineBytes <= inlineBytesMax;
      if (!isInline) inlineBytes = 0;
      for (let at = position; at < end; ) {
        const some = partsAfter(parts, at - position);
        at += isInline
          ? blocking(pace, () => fs.writevSync(fd, some, at))
          : (await writev(fd, some, at)).bytesWritten;
      }
    },
    sync() {
      const isShort = unsyncedBytes <= inlineSyncBytesMax;
      inlineBytes = 0;
      unsyncedBytes = 0;
      return isShort && pace !== undefined ? shortSync(fd, pace) : fdatasync(fd);
    },
    async read({ position, byteLength }, buffer) {
      const isUsable = buffer !== undefined && buffer.byteLength >= byteLength;
      const bytes = isUsable ? buffer.subarray(0, byteLength) : new Uint8Array(byteLength);
      for (let at = 0; at < byteLength; ) {
        const count =
          byteLength <= inlineReadBytesMax && pace !== undefined && hasTime(pace)
            ? blocking(pace, () => fs.readSync(fd, bytes, at, byteLength - at, position + at))
            : (await readAt(fd, bytes, at, byteLength - at, position + at)).bytesRead;
        if (count === 0) return bytes.subarray(0, at);
        at += count;
      }
      return bytes;
    },
    // Closing takes long only if it has to flush data, or to free the blocks of a large file that was removed.
    close: async () => (isWritten || size > inlineBytesMax ? closeFile(fd) : fs.closeSync(fd)),
  };
}

async function shortSync(fd: number, pace: DiskPace): Promise<void> {
  const isInline = pace.syncMs <= inlineSyncMsMax;
  // Lets the sockets send first: messages to the followers travel while this disk works.
  if (isInline) await new Promise(setImmediate);
  const startMs = performance.now();
  if (isInline) blocking(pace, () => fs.fdatasyncSync(fd));
  else await fdatasync(fd);
  pace.syncMs += (performance.now() - startMs - pace.syncMs) * lastSyncWeight;
}

function hasTime({ turnMs = 0 }: DiskPace): boolean {
  return turnMs < turnMsMax;
}

/** Makes a call on this thread, and counts its time. */
function blocking<Result>(pace: DiskPace | undefined, call: () => Result): Result {
  if (pace === undefined) return call();
  const startMs = performance.now();
  const result = call();
  const tookMs = performance.now() - startMs;
  if (pace.turnMs === undefined) setImmediate(endTurn, pace);
  pace.turnMs = (pace.turnMs ?? 0) + tookMs;
  pace.blockedMs += tookMs;
  return result;
}

function endTurn(pace: DiskPace): void {
  pace.turnMs = undefined;
}

/** The buffers for the next system call, when `writtenBytes` are done. */
function partsAfter(parts: readonly Uint8Array[], writtenBytes: number): Uint8Array[] {
  const left: Uint8Array[] = [];
  let skip = writtenBytes;
  for (const part of parts) {
    if (skip < part.byteLength) left.push(skip === 0 ? part : part.subarray(skip));
    if (left.length === partsMax) break;
    skip = Math.max(0, skip - part.byteLength);
  }
  return left;
}
