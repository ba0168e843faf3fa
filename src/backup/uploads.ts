// Uploads the bases of a continuous backup: full copies of partitions, in chunks called pieces. A
// copy serves only the cuts (recovery points) from its own index on, so it is taken as soon as it
// is wanted. It then stays on disk until its turn to be uploaded.

import { type ConcurrencyLimit, concurrencyLimit } from '../base/concurrency-limit.ts';
import type { PartitionId } from '../ports/wal.ts';
import { type Base, type Piece, pieceCodec, pieceName, runtimePart, stateName } from './format.ts';
import { damagedObject, getObject, type Objects, putObject, unlessDamaged } from './objects.ts';
import type { HeldBase, Origin, WantedBase } from './origin.ts';

/** Snapshots that are taken at a time, and uploads that run at a time. */
export const uploadsMax = 2;
const pieceBytesMin = 8_388_608;

interface WantedUpload extends WantedBase {
  /** No backup record before this number has an entry after the base. */
  readonly sequence: number;
  /** The version of the partition map in the cut that needs this base. */
  readonly mapVersion: number;
}

export interface Upload extends WantedUpload {
  /** Resolves when `state` has left `holding`. */
  readonly whenPinned: Promise<void>;
  /**
   * In order: `pinLimit` (the copy is being taken), `uploading`, `stored`. An upload ends early as
   * `failed`, or as `gone` if the partition's range or version changed before the copy was taken.
   */
  state: 'holding' | 'uploading' | 'stored' | 'gone' | 'failed';
  /** From `uploading` on. */
  base: Base | undefined;
  failure: unknown;
}

export interface Uploads {
  readonly origin: Origin;
  readonly objects: Objects;
  /**
   * The uploads that the backup does not refer to yet; at most one per partition and range version.
   */
  readonly unreferenced: Map<`${PartitionId} ${number}`, Upload>;
  /** For a partition whose last copy was earlier than wanted: the index that was wanted. */
  readonly unreachedIndexes: Map<PartitionId, number>;
  readonly pinLimit: ConcurrencyLimit;
  readonly sendLimit: ConcurrencyLimit;
  /** Called when an upload has ended in any way. */
  readonly onEnd: () => void;
}

export function newUploads(given: Pick<Uploads, 'origin' | 'objects' | 'onEnd'>): Uploads {
  return {
    ...given,
    unreferenced: new Map(),
    unreachedIndexes: new Map(),
    pinLimit: concurrencyLimit(uploadsMax),
    sendLimit: concurrencyLimit(uploadsMax),
  };
}

export function uploadKeyOf(wanted: Omit<WantedBase, 'index'>): `${PartitionId} ${number}` {
  return `${wanted.partitionId} ${wanted.rangeVersion}`;
}

/** The unused upload of this partition and range version, which is begun if there is none. */
export function findOrBeginUpload(uploads: Uploads, wanted: WantedUpload): Upload {
  const existingUpload = uploads.unreferenced.get(uploadKeyOf(wanted));
  if (existingUpload !== undefined) return existingUpload;
  const { promise: whenPinned, resolve } = Promise.withResolvers<void>();
  const upload: Upload = {
    ...wanted,
    whenPinned,
    state: 'holding',
    base: undefined,
    failure: undefined,
  };
  uploads.unreferenced.set(uploadKeyOf(wanted), upload);
  const run = async (): Promise<void> => {
    const { origin, objects } = uploads;
    const { partitionId, rangeVersion, index } = wanted;
    const copy = await uploads.pinLimit(() =>
      origin.pinCopy({ partitionId, rangeVersion, index }, objects.signal),
    );
    upload.state = copy === undefined ? 'gone' : 'uploading';
    if (copy === undefined) return;
    if (copy.index < index) uploads.unreachedIndexes.set(partitionId, index);
    const { chunks: _, release, sourceTag = '', ...metadata } = copy;
    const name = stateName(
      wanted.sequence,
      `p${partitionId}-${runtimePart(origin.runtime)}${sourceTag}${origin.uniqueSuffix()}`,
    );
    const sizes = { pieceCount: 0, byteLength: 0 };
    const base = { ...metadata, partitionId, rangeVersion, name, ...sizes };
    upload.base = base;
    resolve();
    const storedSizes = await uploads
      .sendLimit(() => uploadPieces(objects, base, copy))
      .finally(release);
    await uploads.sendLimit(() => awaitReadable(objects, base));
    upload.base = { ...base, ...storedSizes };
    upload.state = 'stored';
  };
  void run()
    .catch((error: unknown) => {
      upload.state = 'failed';
      upload.failure = error;
    })
    .finally(() => {
      resolve();
      uploads.onEnd();
    });
  return upload;
}

/**
 * Waits until the first piece can be read back. A refused read is retried instead of counting as
 * damage: if the store refuses even a new base, uploading another would not help. A lost or damaged
 * piece is left to the periodic checks (`verification.ts`).
 */
async function awaitReadable(baseObjects: Objects, base: Base): Promise<void> {
  // A failed read counts as damage only if the newest backup record can be read meanwhile. Without
  // that record's name, it counts as an outage.
  const objects = { ...baseObjects, newestName: () => undefined };
  await unlessDamaged(getObject(objects, pieceName(base, 0), pieceCodec));
}

async function uploadPieces(
  baseObjects: Objects,
  base: Base,
  copy: HeldBase,
): Promise<Pick<Base, 'pieceCount' | 'byteLength'>> {
  // A partition without snapshots is copied as its log, which cannot be compacted until the copy is
  // freed. So such an upload fails at once instead of retrying through an outage of the store.
  const objects =
    base.content.kind === 'log' ? { ...baseObjects, mayRetry: () => false } : baseObjects;
  let pieceCount = 0;
  let byteLength = 0;
  let buffered: Uint8Array[] = [];
  let bufferedBytes = 0;
  const put = async (isLast: boolean): Promise<void> => {
    const name = pieceName(base, pieceCount++);
    const piece: Piece = { pieceCount: isLast ? pieceCount : 0, bytes: Buffer.concat(buffered) };
    byteLength += bufferedBytes;
    buffered = [];
    bufferedBytes = 0;
    if (!(await putObject(objects, name, pieceCodec, piece)))
      throw damagedObject(objects, name, 'was written by another program');
  };
  for await (const { bytes } of copy.chunks()) {
    if (bufferedBytes >= pieceBytesMin) await put(false);
    buffered.push(bytes);
    bufferedBytes += bytes.byteLength;
  }
  await put(true);
  return { pieceCount, byteLength };
}
