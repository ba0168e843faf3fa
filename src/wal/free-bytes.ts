// Computes the free space of a disk from the result of `statfs`. Blocks are counted in units of `frsize`. `bsize` is
// the preferred size of a write. Both are usually equal, but on virtiofs, which containers on a desktop use, `bsize` is
// 256 times as large.

import { statfsSync } from 'node:fs';
import process from 'node:process';
import type { DiskSpace } from '../ports/wal.ts';

export interface DiskFigures {
  /** Type of the file system, as numbered by Linux. */
  readonly type: number;
  readonly bsize: number;
  /** Missing in older versions of Node.js. */
  readonly frsize?: number;
  /** Blocks available to this process. */
  readonly bavail: number;
}

/** FUSE and virtiofs: the only file systems known to have two different sizes. */
const fuseType = 0x65735546;
/** The usual unit of file systems behind FUSE. */
const usualBlockBytes = 4_096;

/** Bytes that this process may still write. If the unit is unknown, the result is too low rather than too high. */
export function freeBytesOf({ type, bsize, frsize, bavail }: DiskFigures): number {
  const isUnsure = frsize === undefined && type === fuseType;
  return bavail * (isUnsure ? Math.min(bsize, usualBlockBytes) : (frsize ?? bsize));
}

/** The disk of a directory. Network file systems may claim exabytes, more than a safe integer holds. */
export function diskSpaceAt(path: string): DiskSpace {
  const figures: DiskFigures & { readonly blocks: number } = statfsSync(path);
  const bytesOf = (bavail: number): number =>
    Math.min(freeBytesOf({ ...figures, bavail }), Number.MAX_SAFE_INTEGER);
  return { freeBytes: bytesOf(figures.bavail), totalBytes: bytesOf(figures.blocks) };
}

/** No disk loses this much in `plentySeconds` by being written. */
const plentyBytes = 4_294_967_296;
const plentySeconds = 0.1;

/** Makes a function that gives the free bytes at `path`. While there are plenty, it asks only now and then. */
export function freeBytesGauge(path: string): () => number {
  let freeBytes = 0;
  let askedSeconds = 0;
  return () => {
    if (freeBytes > plentyBytes && process.uptime() - askedSeconds < plentySeconds)
      return freeBytes;
    askedSeconds = process.uptime();
    ({ freeBytes } = diskSpaceAt(path));
    return freeBytes;
  };
}
