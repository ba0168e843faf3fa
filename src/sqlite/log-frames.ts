// Works on the bytes of SQLite's write-ahead log, which SQLite offers no statement for. The file is
// a header and a series of frames, each with one page. A frame belongs to the present log if it has
// the header's salt; those behind it are left from before a reset. The last frame of a transaction
// marks its commit (https://sqlite.org/fileformat2.html#walformat).
//
// Other programs may write to the log, so the end of its commits is always found anew, under
// SQLite's write lock. The `-shm` file has it too, but closing that would drop the process's locks.

import { closeSync, fstatSync, ftruncateSync, openSync, readSync, writeSync } from 'node:fs';
import { assert } from '../base/assert.ts';
import type { Connection } from './connection.ts';
import { tryWithWriteLock } from './write-lock.ts';

const header = { byteLength: 32, magic: 0x377f_0682, pageBytesAt: 8, saltAt: 16 } as const;
const frameHeader = { byteLength: 24, pageCountAt: 4, saltAt: 8 } as const;

/** The space that a page takes in the log. */
export function frameBytesOf(pageBytes: number): number {
  return frameHeader.byteLength + pageBytes;
}

/** The last commit in a log. */
interface LastCommit {
  /** No byte at or after this offset is committed. */
  readonly endOffset: number;
  /** The size of the database after the commit; undefined if none was found. */
  readonly pageCount: number | undefined;
}

/**
 * Finds the last commit. The caller holds the write lock. Checksums are not verified, so this may
 * be a torn commit behind the last true one, but never an earlier one.
 * @param fromOffset frames that end before it need not be read
 */
export function lastCommitIn(descriptor: number, fromOffset = 0): LastCommit {
  const { size } = fstatSync(descriptor);
  const bytes = Buffer.alloc(header.byteLength);
  readSync(descriptor, bytes, 0, header.byteLength, 0);
  // The lowest bit of the magic number gives the byte order of the checksums.
  const isKnown = size >= header.byteLength && (bytes.readUInt32BE(0) & ~1) === header.magic;
  if (!isKnown) return { endOffset: size, pageCount: undefined };
  const frameBytes = frameBytesOf(bytes.readUInt32BE(header.pageBytesAt));
  const salt = bytes.readBigUInt64BE(header.saltAt);
  const skippedCount = Math.floor(Math.max(0, fromOffset - header.byteLength) / frameBytes);
  const firstOffset = header.byteLength + skippedCount * frameBytes;
  let last: LastCommit = { endOffset: Math.min(firstOffset, size), pageCount: undefined };
  for (let at = firstOffset; at + frameBytes <= size; at += frameBytes) {
    const byteCount = readSync(descriptor, bytes, 0, frameHeader.byteLength, at);
    assert(byteCount === frameHeader.byteLength, 'nobody shortens the log while it is locked');
    const frameSalt = bytes.readBigUInt64BE(frameHeader.saltAt);
    // SQLite may leave the salt empty until the commit, and before 3.50.2 sometimes beyond it.
    if (frameSalt !== salt && frameSalt !== 0n) break;
    const pageCount = bytes.readUInt32BE(frameHeader.pageCountAt);
    if (pageCount > 0) last = { endOffset: at + frameBytes, pageCount };
  }
  return last;
}

/**
 * Cuts off what follows the last commit, but leaves the file `keptBytes`, which later commits can
 * use on a full disk. Does nothing while any connection writes.
 */
export function cutUncommitted(
  connection: Connection,
  descriptor: number,
  keptBytes: number,
): void {
  if (fstatSync(descriptor).size <= keptBytes) return;
  tryWithWriteLock(connection, () =>
    shorten(descriptor, Math.max(keptBytes, lastCommitIn(descriptor, keptBytes).endOffset)),
  );
}

/**
 * Writes the commits that an earlier process has left in the log once more, so that the next sync
 * stores them. After a failed sync, Linux keeps the pages that it could not write, and marks them
 * as clean. A checkpoint would do too, but a reader or a full disk may keep it from ending.
 *
 * That process may have died in a transaction that has filled the disk, so the rest of the file is
 * cut off as by `cutUncommitted`.
 */
export function writeLogAgain({ raw }: Connection, path: string, keptBytes: number): void {
  const descriptor = openSync(`${path}-wal`, 'r+');
  try {
    // The lock keeps other programs from changing the bytes between the read and the write.
    raw.exec('BEGIN IMMEDIATE');
    const { endOffset } = lastCommitIn(descriptor);
    shorten(descriptor, Math.max(keptBytes, endOffset));
    const chunk = new Uint8Array(Math.min(endOffset, 1_048_576));
    for (let at = 0; at < endOffset;) {
      const wantedCount = Math.min(chunk.byteLength, endOffset - at);
      const byteCount = readSync(descriptor, chunk, 0, wantedCount, at);
      assert(byteCount > 0, 'nobody shortens the log while it is locked');
      at += writeSync(descriptor, chunk, 0, byteCount, at);
    }
  } finally {
    if (raw.isTransaction) raw.exec('ROLLBACK');
    closeSync(descriptor);
  }
}

function shorten(descriptor: number, byteLength: number): void {
  if (fstatSync(descriptor).size > byteLength) ftruncateSync(descriptor, byteLength);
}
