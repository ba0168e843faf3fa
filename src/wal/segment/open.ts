// Crash recovery of the segment store, which appends the logs of all partitions to a series of
// numbered files (segments). For each segment, it gets a summary: what the segment's records change
// in each partition. A full (sealed) segment has that summary in its footer. If there is no intact
// footer, the records are scanned. `merge.ts` puts the summaries together.
//
// Records are written in atomic, numbered batches, and each record names the last batch that was
// synced before it. So an unreadable batch is damage (WAL_CORRUPT) if a later record says that it
// was synced. Otherwise it is a torn write, which was never acknowledged, and is dropped.
//
// Opening also writes. It zeroes a torn write, so that no later `open` can mistake it for new
// records, it rewrites the batches that are not known to be synced, and it removes obsolete files.

import { crc32 } from 'node:zlib';
import { must } from '../../base/assert.ts';
import { ByteReader } from '../../base/bytes.ts';
import { readmissionAdvice } from '../../base/wording.ts';
import type { LogBase, PartitionId, UnreadableEnd } from '../../ports/wal.ts';
import { corrupt, decodeOrThrowCorrupt, unlessMalformed } from '../engine/damage.ts';
import { decodeBase, decodeMeta } from '../engine/record.ts';
import { erase } from '../files/erase.ts';
import {
  type FileEntry,
  type Files,
  readingAhead,
  type StoredFile,
  usedName,
} from '../files/files.ts';
import { type ExtentTable, runsOfExtent } from './extents.ts';
import { layoutOf, type StreamFile } from './layout.ts';
import { type Loss, lostBefore, lostCopies, lostFile, missingFile } from './losses.ts';
import {
  finishMerge,
  type MergedPartition,
  mergeSegment,
  mergeTombstone,
  type SummedSegment,
} from './merge.ts';
import { summaryToMerge, unfoldCopied } from './merged-extents.ts';
import { reserveName, segmentName, spareName } from './names.ts';
import type { PlacedMetadata, SegmentPartition } from './places.ts';
import { beginsRecord, type ChainEnd, leftoversIn, lostBatch, scanSegment } from './scan.ts';
import { readTrailer, type SegmentEnd, type SegmentSummary, trailerBytes } from './summary.ts';
import {
  type Cuts,
  decodeTombstone,
  type SealedSegment,
  sealedOf,
  type Tombstone,
} from './tombstone.ts';

/** A segment that has records. */
export interface FoundSegment extends SegmentEnd {
  readonly number: number;
  readonly byteLength: number;
  /** The summary is kept only for a segment without a footer. */
  readonly summary: SegmentSummary | undefined;
  /** Where the next record can be added. Undefined if the segment is closed with a footer. */
  readonly endOffset: number | undefined;
  /** As in `ScannedSegment`. A footer does not have it. */
  readonly oldestNeeded?: number | undefined;
  /** These are as in `Segment`. */
  readonly cuts: Cuts;
  readonly sealed: SealedSegment;
  readonly tombstone: Tombstone | undefined;
  readonly extents: ExtentTable | undefined;
}

export interface FoundStore {
  /** Oldest first. */
  readonly segments: readonly FoundSegment[];
  /** A segment without records that can be used next. */
  readonly prepared: { readonly number: number; readonly byteLength: number } | undefined;
  /** Size of the spare file (an old segment's file, kept for reuse), if there is one. */
  readonly spareBytes: number | undefined;
  /** Size of the reserve file (space that is kept for votes on a full disk), if there is one. */
  readonly reserveBytes: number | undefined;
  /** Whether the file `usedName` exists. */
  readonly isMarkedUsed: boolean;
  /** Ascending by id. */
  readonly partitions: readonly SegmentPartition[];
  readonly metadata: ReadonlyMap<string, PlacedMetadata>;
  /** Where the remains of a batch were found and dropped. */
  readonly torn: UnreadableEnd | undefined;
}

/** Reads the content of the files, and makes it durable. @throws WAL_CORRUPT */
export async function findStore(files: Files): Promise<FoundStore> {
  const entries = await files.list();
  const partitions = new Map<PartitionId, MergedPartition>();
  const metadata = new Map<string, PlacedMetadata>();
  const { segments, empty, torn } = await readSegments(files, entries, { partitions, metadata });
  const bases = await readBases(files, [...partitions.values()]);
  const found = Array.from(partitions, ([id, partition]) => finishMerge(partition, bases.get(id)));
  found.sort((a, b) => a.stored.partitionId - b.stored.partitionId);
  const [spareBytes, reserveBytes] = [spareName, reserveName].map(
    (wanted) => entries.find(({ name }) => name === wanted)?.byteLength,
  );
  const isMarkedUsed = entries.some(({ name }) => name === usedName);
  const otherFiles = { prepared: empty, spareBytes, reserveBytes, isMarkedUsed };
  return { segments, ...otherFiles, partitions: found, metadata, torn };
}

interface ListedSegment {
  readonly number: number;
  readonly name: string;
  readonly byteLength: number;
}

type ListedFile = ListedSegment & StreamFile;

/** @throws WAL_CORRUPT a file between two others is missing */
function listedFiles(stream: readonly StreamFile[], entries: readonly FileEntry[]): ListedFile[] {
  const sizes = new Map(entries.map(({ name, byteLength }) => [name, byteLength]));
  return stream.map((file, position) => {
    const { firstNumber: number, name } = file;
    const expected = (stream[position - 1]?.lastNumber ?? number - 1) + 1;
    if (number !== expected) throwIfLost(missingFile(expected));
    return { ...file, number, byteLength: must(sizes.get(name), 'it is listed') };
  });
}

/** What the file of a segment says by itself. */
type ReadSegment = Omit<FoundSegment, 'cuts' | 'sealed' | 'tombstone'>;

/** The changes of the files so far. */
interface Merged {
  readonly partitions: Map<PartitionId, MergedPartition>;
  readonly metadata: Map<string, PlacedMetadata>;
}

/** The first position where a record is missing although there are records after it. */
interface ChainBreak {
  readonly segment: ListedSegment;
  readonly offset: number;
  /** Number of the batch that should be there. */
  readonly batch: number;
}

/**
 * Follows the chain of records, each of which has the checksum of the previous one, through all
 * segments. Where the chain breaks, a later record may prove that the missing batch was synced:
 * that is damage. Otherwise the rest is a torn write, and is erased.
 */
async function readSegments(
  files: Files,
  entries: readonly FileEntry[],
  { partitions, metadata }: Merged,
): Promise<Pick<FoundStore, 'segments' | 'torn'> & { readonly empty: FoundStore['prepared'] }> {
  const { stream, obsoleteNames } = layoutOf(entries.map(({ name }) => name));
  const tombstones: Tombstone[] = [];
  const segments: FoundSegment[] = [];
  let chainEnd: ChainEnd = { crc: undefined, batch: undefined };
  let firstBreak: ChainBreak | undefined;
  const tornRemains: Remains[] = [];
  let empty: FoundStore['prepared'];
  let torn: FoundStore['torn'];
  let unsynced: Unsynced | undefined;
  const extraEmptySegments: ListedSegment[] = [];
  const add = async (segment: ReadSegment, summary: SegmentSummary): Promise<void> => {
    const { number } = segment;
    await unfoldCopied(partitions, summary, (at, extent) => {
      const older = must(
        segments.findLast((each) => each.number === at),
        'it was merged',
      );
      return withFile(files, segmentName(at), (file) =>
        runsOfExtent(older, extent, (range) => file.read(range)),
      );
    });
    const cuts = mergeSegment(partitions, metadata, { number, summary });
    const last = tombstones.at(-1);
    const tombstone = last?.lastNumber === number - 1 ? last : undefined;
    segments.push({ ...segment, cuts, sealed: sealedOf(summary, segment), tombstone });
    chainEnd = { crc: segment.lastCrc, batch: segment.lastBatch };
  };
  for (const segment of listedFiles(stream, entries)) {
    if (segment.isTombstone) {
      const tombstone = await readTombstone(files, segment);
      throwIfLost(lostBefore(tombstone, chainEnd.crc));
      mergeTombstone(partitions, metadata, tombstone);
      tombstones.push(tombstone);
      chainEnd = { crc: tombstone.lastCrc, batch: tombstone.lastBatch };
      continue;
    }
    const file = await files.open(segment.name, { create: false });
    try {
      const sealed =
        firstBreak === undefined
          ? await readSealed(file, segment, chainEnd, partitions)
          : undefined;
      if (sealed !== undefined) {
        await add({ ...sealed, summary: undefined }, sealed.summary);
        unsynced = undefined;
        continue;
      }
      const bytes = await file.read({ position: 0, byteLength: segment.byteLength });
      const scanned =
        firstBreak === undefined
          ? scanSegment(bytes, { ...segment, previousEnd: chainEnd })
          : undefined;
      throwIfLost(scanned?.loss);
      const offset = scanned?.endOffset ?? 0;
      if (scanned !== undefined && offset > 0) {
        const { number, byteLength } = segment;
        await add({ number, byteLength, ...scanned, extents: undefined }, scanned.summary);
        const from = scanned.unsyncedOffset;
        unsynced = { name: segment.name, from, bytes: bytes.subarray(from, offset) };
      } else if (empty === undefined) {
        empty = { number: segment.number, byteLength: segment.byteLength };
        // Only the last segment may lack records, so treat this as a break of the chain: any record
        // in a later file then counts as damage or as a torn write. If this is the oldest segment,
        // nothing else would reveal that its records are missing.
        firstBreak ??= { segment, offset, batch: (chainEnd.batch ?? 0) + 1 };
      } else {
        extraEmptySegments.push(segment);
      }
      // Search the rest of the file for intact records beyond the chain's end. If one of them says
      // that the first missing batch was synced, acknowledged data is lost.
      const known = { number: segment.number, lastBatch: chainEnd.batch };
      const { syncedBatch, endOffset } = leftoversIn(bytes, offset, known);
      const breakPoint = firstBreak ?? { segment, offset, batch: (chainEnd.batch ?? 0) + 1 };
      if (syncedBatch >= breakPoint.batch) throw await damageAt(files, breakPoint);
      if (endOffset > offset) {
        firstBreak = breakPoint;
        tornRemains.push({ name: segment.name, from: offset, end: endOffset });
      }
      if (endOffset > offset || beginsRecord(bytes, offset, chainEnd.crc))
        torn ??= { file: segment.name, offset };
    } finally {
      await file.close();
    }
  }
  throwIfLost(lostCopies(tombstones, segments.at(-1)));
  await checkNoFileLost(files, entries, segments.at(-1));
  for (const remains of tornRemains) await overwriteWithZeros(files, remains);
  if (unsynced !== undefined) await writeAgain(files, unsynced);
  // The newest file is removed first, so that there is never a gap.
  for (const { name } of extraEmptySegments.reverse()) {
    await files.remove(name);
    await files.syncNames();
  }
  await removeObsolete(files, obsoleteNames);
  return { segments, empty, torn };
}

/** @throws WAL_CORRUPT */
async function readTombstone(files: Files, listed: ListedFile): Promise<Tombstone> {
  const { name, byteLength } = listed;
  const bytes = await withFile(files, name, (file) => file.read({ position: 0, byteLength }));
  const where = { record: 'tombstone', file: name };
  return decodeOrThrowCorrupt(where, () => decodeTombstone(bytes, listed));
}

async function removeObsolete(files: Files, names: readonly string[]): Promise<void> {
  // A tombstone goes after the files that it stands for.
  for (const name of names.toReversed()) {
    // What makes the file obsolete may be a change that a killed process has not synced.
    await files.syncNames();
    await files.remove(name);
  }
}

/** @param last the last segment with records */
async function checkNoFileLost(
  files: Files,
  entries: readonly FileEntry[],
  last: FoundSegment | undefined,
): Promise<void> {
  const hasFooter = last !== undefined && last.endOffset === undefined;
  const oldestNeeded = hasFooter ? await oldestNeededBy(files, last) : last?.oldestNeeded;
  const names = entries.map(({ name }) => name);
  throwIfLost(lostFile(names, last && { number: last.number, hasFooter, oldestNeeded }));
}

/** What the records of a sealed segment say; undefined if some of them cannot be read. */
async function oldestNeededBy(files: Files, sealed: FoundSegment): Promise<number | undefined> {
  const { number, byteLength } = sealed;
  const name = segmentName(number);
  const bytes = await withFile(files, name, (file) => file.read({ position: 0, byteLength }));
  const previousEnd = { crc: undefined, batch: undefined };
  const { lastBatch, oldestNeeded } = scanSegment(bytes, { number, name, previousEnd });
  return lastBatch === sealed.lastBatch ? oldestNeeded : undefined;
}

function throwIfLost(loss: Loss | undefined): void {
  if (loss === undefined) return;
  const { what, file } = loss;
  throw corrupt(
    `${what}. Put the original back if you have it. Otherwise the store is lost. ${readmissionAdvice}`,
    { file },
  );
}

/** Opens the file of a segment for the time of `use`. */
async function withFile<Result>(
  files: Files,
  name: string,
  use: (file: StoredFile) => Promise<Result>,
): Promise<Result> {
  const file = await files.open(name, { create: false });
  try {
    return await use(file);
  } finally {
    await file.close();
  }
}

async function damageAt(files: Files, { segment, offset }: ChainBreak): Promise<Error> {
  const { number, name, byteLength } = segment;
  const bytes = await withFile(files, name, (file) => file.read({ position: 0, byteLength }));
  return lostBatch(bytes, { number, name, offset });
}

/** The remains of a torn write, which was never acknowledged. */
interface Remains {
  readonly name: string;
  readonly from: number;
  readonly end: number;
}

function overwriteWithZeros(files: Files, { name, from, end }: Remains): Promise<void> {
  return withFile(files, name, async (file) => {
    await erase(file, from, end);
    await file.sync();
  });
}

/** The last batches of the store, which may be only in the page cache. */
interface Unsynced {
  readonly name: string;
  readonly from: number;
  readonly bytes: Uint8Array;
}

/**
 * Makes the last batches durable. A sync alone is not enough: after a failed sync, Linux keeps the
 * pages that it could not write, and marks them as clean.
 */
function writeAgain(files: Files, { name, from, bytes }: Unsynced): Promise<void> {
  return withFile(files, name, async (file) => {
    await file.write([bytes], from);
    await file.sync();
  });
}

/**
 * The part of a record's header that says which segment it belongs to and which record it follows.
 */
const chainFieldBytes = { from: 8, end: 20 } as const;

/**
 * Reads the segment from its footer, if that is intact and the first record follows the previous
 * segment. A footer is written only after all records before it are synced.
 */
async function readSealed(
  file: StoredFile,
  segment: ListedSegment,
  before: ChainEnd,
  partitions: Merged['partitions'],
): Promise<(ReadSegment & SummedSegment) | undefined> {
  const { number, byteLength } = segment;
  if (byteLength < trailerBytes) return undefined;
  const position = byteLength - trailerBytes;
  const trailer = readTrailer(await file.read({ position, byteLength: trailerBytes }), number);
  if (trailer === undefined || trailer.offset + trailer.byteLength > position) return undefined;
  const head = new ByteReader(
    await file.read({ position: 0, byteLength: chainFieldBytes.end }),
    chainFieldBytes.from,
  );
  const isOfSegment = head.uint32() === number;
  head.skip(4);
  if (!isOfSegment || (before.crc !== undefined && head.uint32() !== before.crc)) return undefined;
  const body = await file.read({ position: trailer.offset, byteLength: trailer.byteLength });
  if (crc32(body) !== trailer.crc) return undefined;
  const { lastCrc, lastBatch } = trailer;
  const footer = { body, offset: trailer.offset };
  const decoded = unlessMalformed(() => summaryToMerge(partitions, footer, byteLength));
  return decoded && { number, byteLength, ...decoded, endOffset: undefined, lastCrc, lastBatch };
}

const readAheadBytes = 65_536;

/**
 * Reads the records of the bases (the points from which the logs are replayed), neighbours
 * together. @throws WAL_CORRUPT
 */
async function readBases(
  files: Files,
  partitions: readonly MergedPartition[],
): Promise<Map<PartitionId, LogBase>> {
  const locations = partitions
    .flatMap(({ partitionId, base }) => (base === undefined ? [] : [{ partitionId, ...base }]))
    .sort((a, b) => a.offset - b.offset);
  const bases = new Map<PartitionId, LogBase>();
  for (const [name, group] of Map.groupBy(locations, (each) => segmentName(each.segmentNumber))) {
    await withFile(files, name, async (file) => {
      const read = readingAhead((range) => file.read(range), readAheadBytes);
      for (const { partitionId, offset, byteLength, index } of group) {
        const bytes = await read({ position: offset, byteLength });
        const where = { partitionId, index, record: 'base', file: name, offset };
        // The bytes are copied, because the base keeps them.
        const base = decodeOrThrowCorrupt(where, () => decodeBase(bytes.slice()));
        if (base.index !== index) throw corrupt(`base of index ${base.index}`, where);
        bases.set(partitionId, base);
      }
    });
  }
  return bases;
}

/** The value of metadata. @throws WAL_CORRUPT */
export function metadataValue(name: string, { record, segmentNumber }: PlacedMetadata): Uint8Array {
  const file = segmentName(segmentNumber);
  return decodeOrThrowCorrupt({ record: `metadata ${name}`, file }, () => decodeMeta(record));
}
