// Computes the free space of a disk from the result of `statfs`. Blocks are counted in units of
// `frsize`. `bsize` is the preferred size of a write. Both are usually equal, but on virtiofs,
// which containers on a desktop use, `bsize` is 256 times as large.

import { statfsSync } from 'node:fs';
import process from 'node:process';
import type { DiskSpace } from '../../ports/wal.ts';

export interface DiskFigures {
  /** Type of the file system, as numbered by Linux. */
  readonly type: number;
  readonly bsize: number;
  /** Missing in older versions of Node.js. */
  readonly frsize?: number;
  /**
   * All blocks; 0 if the file system does not know its size, such as ramfs or FUSE without
   * `statfs`.
   */
  readonly blocks: number;
  /** Blocks available to this process. */
  readonly bavail: number;
}

/** FUSE and virtiofs: the only file systems known to have two different sizes. */
const fuseType = 0x65735546;
/** The usual unit of file systems behind FUSE. */
const usualBlockBytes = 4_096;

/**
 * The space on a disk; undefined if its file system does not tell. If the unit is unknown, the
 * result is too low rather than too high.
 */
export function diskSpaceOf(figures: DiskFigures): DiskSpace | undefined {
  const { type, bsize, frsize, blocks, bavail } = figures;
  const isUnsure = frsize === undefined && type === fuseType;
  const unitBytes = isUnsure ? Math.min(bsize, usualBlockBytes) : frsize || bsize;
  if (blocks === 0 || unitBytes === 0) return undefined;
  // Network file systems may claim exabytes, more than a safe integer holds.
  const bytesOf = (count: number): number => Math.min(count * unitBytes, Number.MAX_SAFE_INTEGER);
  return { freeBytes: bytesOf(bavail), totalBytes: bytesOf(blocks) };
}

/** The disk of a directory; undefined if its file system does not tell. */
export function diskSpaceAt(path: string): DiskSpace | undefined {
  const figures = diskFiguresAt(path);
  return figures === undefined ? undefined : diskSpaceOf(figures);
}

/**
 * Undefined if the file system has no `statfs`. Takes 2 µs; in the thread pool it would take 50.
 */
export function diskFiguresAt(path: string): DiskFigures | undefined {
  try {
    return statfsSync(path);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === 'ENOSYS' || code === 'ENOTSUP') return undefined;
    throw error;
  }
}

/**
 * Bytes that this process may still write at `path`. Infinite on a disk of unknown size: only a
 * write finds it full.
 */
export function freeBytesAt(path: string): number {
  return diskSpaceAt(path)?.freeBytes ?? Number.POSITIVE_INFINITY;
}

/** No disk can be written so fast that it loses this much free space in `plentySeconds`. */
const plentyBytes = 4_294_967_296;
const plentySeconds = 0.1;

/**
 * Makes a function that gives the free bytes at `path`. While there are plenty, the function asks
 * the system only once in `plentySeconds`.
 */
export function freeBytesGauge(path: string): () => number {
  let freeBytes = 0;
  let askedSeconds = 0;
  return () => {
    if (freeBytes > plentyBytes && process.uptime() - askedSeconds < plentySeconds)
      return freeBytes;
    askedSeconds = process.uptime();
    freeBytes = freeBytesAt(path);
    return freeBytes;
  };
}
