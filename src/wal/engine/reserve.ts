// Which batches may use the space that an engine keeps in reserve for a full disk. Each engine
// decides how large its reserve is, and where to keep it.

import { KommanderError } from '../../base/errors.ts';
import type { WalBatch } from '../../ports/wal.ts';
import { payloadBytesOf } from '../../raft/types.ts';

/**
 * Maximum size of metadata and bases in a batch that may use the reserve. The partition map is the
 * largest.
 */
const metadataBytesMax = 524_288;

/**
 * Whether a batch has no data of the application, but only what a node needs to start, vote, lead
 * and shorten its logs: terms, votes, the first entry of a leader, metadata, bases. Such a batch
 * may use the reserve, so that a node on a full disk can still serve reads and free space.
 */
export function isEssential(batch: WalBatch): boolean {
  for (const { entries } of batch.writes) if (payloadBytesOf(entries) > 0) return false;
  return contentBytes(batch) <= metadataBytesMax;
}

function metadataBytes(meta: WalBatch['meta']): number {
  let bytes = 0;
  for (const value of meta.values()) bytes += value?.byteLength ?? 0;
  return bytes;
}

/** The error for a batch or snapshot that would use the reserve. */
export function diskFullError(
  path: string,
  space: { readonly freeBytes: number; readonly neededBytes: number },
): KommanderError {
  const { freeBytes, neededBytes } = space;
  return new KommanderError(
    `the disk of the log store ${path} has ${freeBytes} bytes free and needs ${neededBytes}, including its reserve: free some space`,
    { code: 'DISK_FULL', details: { path, freeBytes, neededBytes } },
  );
}

/** Approximate size of a batch. */
export function contentBytes({ writes, meta }: WalBatch): number {
  return logBytesOf(writes) + metadataBytes(meta);
}

function logBytesOf(writes: WalBatch['writes']): number {
  let bytes = 0;
  for (const { entries, base } of writes) {
    bytes += payloadBytesOf(entries) + (base?.data?.byteLength ?? 0);
  }
  return bytes;
}
