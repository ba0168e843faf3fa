// Reads a closed segment store for inspection and repair (`store-reader.ts`). The engine refuses to
// open a store with one damaged record, whereas this reader reports the damage and continues.
//
// The store is a series of files (segments) with records, which are written in numbered batches.
// Each record has the checksum of the one before it, and names the last batch that was synced. The
// reader follows this chain through every record, and does not use the summaries in the footers. If
// only the body of a run (contiguous entries of one term) is damaged, the record's header still
// says which entries are lost. After any other damage it continues at the next intact record.

import { type FileHandle, open, readdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { crc32 } from 'node:zlib';
import { MalformedBytesError } from '../../base/bytes.ts';
import { KommanderError } from '../../base/errors.ts';
import { decodeRun } from '../../ports/run.ts';
import type { PartitionId } from '../../ports/wal.ts';
import {
  type StoreDamage,
  type StoreItem,
  type StoreReader,
  wholeDamage,
} from '../closed/store-reader.ts';
import { unlessMalformed } from '../engine/damage.ts';
import { decodeBase, decodeMeta } from '../engine/record.ts';
import { layoutOf, type StreamFile } from './layout.ts';
import {
  type LastSegment,
  type Loss,
  lostBefore,
  lostCopies,
  lostEnd,
  lostFile,
  missingFile,
  oldestNeededAfter,
} from './losses.ts';
import type { MergedPartition, MergedRun } from './merge.ts';
import { liveEnd, mergeSegment, mergeTombstone } from './merge.ts';
import { firstNumber, segmentName } from './names.ts';
import type { PlacedMetadata } from './places.ts';
import { type ReadRecord, recordAlignment, tryReadRecord } from './record.ts';
import { type ChainEnd, leftoversIn, wholeBatches } from './scan.ts';
import { emptySummary, noteRecord, readTrailer, trailerBytes } from './summary.ts';
import { decodeTombstone, type Tombstone } from './tombstone.ts';

/**
 * Opens the closed store in directory `path` for reading. No process may open it for writing
 * meanwhile.
 *
 * @throws WAL_FAILED (from `items`) the directory cannot be read
 */
export async function readSegmentStore(path: string): Promise<StoreReader> {
  return {
    items: (only) => itemsOf(path, only),
    async close() {},
  };
}

interface MergedStore {
  readonly partitions: Map<PartitionId, MergedPartition>;
  readonly metadata: Map<string, PlacedMetadata>;
  readonly damages: StoreDamage[];
  /** The last segment with records so far. */
  last?: LastSegment & { readonly lastBatch: number };
}

async function* itemsOf(path: string, only: PartitionId | undefined): AsyncGenerator<StoreItem> {
  const { partitions, metadata, damages } = await mergedStore(path);
  for (const damage of damages) yield { kind: 'damage', damage };
  for (const [name, { record, segmentNumber }] of metadata) {
    const damage = wholeDamage(`the metadata "${name}" is damaged`, segmentName(segmentNumber));
    yield decodeOrDamage(() => ({ kind: 'metadata', name, value: decodeMeta(record) }), damage);
  }
  const wanted = [...partitions.values()]
    .filter(({ partitionId }) => only === undefined || partitionId === only)
    .sort((a, b) => a.partitionId - b.partitionId);
  const ranges = openRangeReader(path);
  try {
    for (const partition of wanted) yield* partitionItems(ranges, partition);
  } finally {
    await ranges.close();
  }
}

/** A lost tombstone may stand for any number of segments. Only so many are reported. */
const missingFilesMax = 64;

/** Reads all segments, starting with the oldest. */
async function mergedStore(path: string): Promise<MergedStore> {
  const store: MergedStore = { partitions: new Map(), metadata: new Map(), damages: [] };
  const names = await readdir(path);
  const { stream } = layoutOf(names);
  const tombstones = await readTombstones(store, path, stream);
  let chainEnd = unknownEnd;
  let expected = stream[0]?.firstNumber ?? firstNumber;
  for (const [position, file] of stream.entries()) {
    const { firstNumber: number, name } = file;
    for (let lost = expected; lost < Math.min(number, expected + missingFilesMax); lost++)
      noteLoss(store, missingFile(lost));
    if (number !== expected) chainEnd = unknownEnd;
    expected = file.lastNumber + 1;
    if (file.isTombstone) {
      chainEnd = passTombstone(store, tombstones.get(number), chainEnd);
      continue;
    }
    const bytes = await fileBytes(path, name);
    const laterSegments: SegmentWalk['laterSegments'] = async function* () {
      for (const each of stream.slice(position + 1).filter(({ isTombstone }) => !isTombstone))
        yield { number: each.firstNumber, bytes: await fileBytes(path, each.name) };
    };
    const precedesTombstone = stream[position + 1]?.isTombstone === true;
    const walk = { number, bytes, join: chainEnd, laterSegments, precedesTombstone };
    const after = await readSegment(store, walk);
    if (after !== undefined) {
      chainEnd = after;
      continue;
    }
    // The log ends here, unless a later file has lost its records.
    for await (const later of laterSegments())
      noteLoss(store, lostEnd(later.bytes, later.number, { offset: 0, lastRecord: undefined }));
    break;
  }
  noteLoss(store, lostCopies([...tombstones.values()], store.last));
  noteLoss(store, lostFile(names, store.last));
  return store;
}

const unknownEnd: ChainEnd = { crc: undefined, batch: undefined };

/** The intact tombstones by the number of their first segment. Reports the others. */
async function readTombstones(
  store: MergedStore,
  path: string,
  stream: readonly StreamFile[],
): Promise<Map<number, Tombstone>> {
  const tombstones = new Map<number, Tombstone>();
  for (const file of stream.filter(({ isTombstone }) => isTombstone)) {
    const bytes = await fileBytes(path, file.name);
    const tombstone = unlessMalformed(() => decodeTombstone(bytes, file));
    if (tombstone !== undefined) tombstones.set(file.firstNumber, tombstone);
    else noteLoss(store, { what: 'the tombstone is damaged', file: file.name });
  }
  return tombstones;
}

/** Adds the changes of a tombstone, unless it is damaged. @returns what must follow it */
function passTombstone(
  store: MergedStore,
  tombstone: Tombstone | undefined,
  before: ChainEnd,
): ChainEnd {
  if (tombstone === undefined) return unknownEnd;
  // An unknown end follows damage that is reported already.
  if (before.crc !== undefined || store.damages.length === 0)
    noteLoss(store, lostBefore(tombstone, before.crc));
  mergeTombstone(store.partitions, store.metadata, tombstone);
  return { crc: tombstone.lastCrc, batch: tombstone.lastBatch };
}

/** Reports the loss, unless its file is reported already. */
function noteLoss({ damages }: MergedStore, loss: Loss | undefined): void {
  if (loss !== undefined && !damages.some(({ file }) => file === loss.file))
    damages.push(wholeDamage(loss.what, loss.file));
}

async function fileBytes(path: string, name: string): Promise<Uint8Array> {
  const file = join(path, name);
  try {
    return new Uint8Array(await readFile(file));
  } catch (cause) {
    throw new KommanderError(`the log store ${path} cannot be read: ${String(cause)}`, {
      code: 'WAL_FAILED',
      details: { path, file },
      cause,
    });
  }
}

interface SegmentWalk {
  readonly number: number;
  readonly bytes: Uint8Array;
  /** The checksum and batch number that the segment's first record must continue. */
  readonly join: ChainEnd;
  readonly precedesTombstone: boolean;
  /** The later segments. */
  readonly laterSegments: () => AsyncGenerator<{
    readonly number: number;
    readonly bytes: Uint8Array;
  }>;
}

/**
 * Adds the intact batches of one segment to `store`, and its damage to `store.damages`.
 *
 * @returns the checksum and batch number that the next segment must continue; undefined if the log
 * ends here, with nothing after it that is known to have been synced
 */
async function readSegment(store: MergedStore, walk: SegmentWalk): Promise<ChainEnd | undefined> {
  const { number, bytes } = walk;
  const file = segmentName(number);
  const end = recordsEnd(bytes, number);
  const records = bytes.subarray(0, end);
  const summary = emptySummary();
  let { join: chainEnd } = walk;
  let from = 0;
  let isEndOfLog = false;
  let oldestNeeded: number | undefined;
  let lastRecord: ReadRecord | undefined;
  let offset: number;
  for (;;) {
    offset = from;
    const start = { number, from, previousEnd: chainEnd, areRunsChecked: false };
    for (const batch of wholeBatches(records, start)) {
      for (const record of batch.records) {
        const { bodyOffset, bodyBytes } = record;
        oldestNeeded = oldestNeededAfter(records, record, oldestNeeded);
        lastRecord = record;
        try {
          noteRecord(summary, record, records.subarray(bodyOffset, bodyOffset + bodyBytes));
        } catch (error) {
          if (!(error instanceof MalformedBytesError)) throw error;
          store.damages.push(wholeDamage(`the record at ${bodyOffset}: ${error.message}`, file));
        }
      }
      offset = batch.endOffset;
      chainEnd = batch.end;
    }
    // The chain stops at `offset`. That is the regular end of the segment, or a torn write that
    // ends the log, or, if a later record says that the next batch was synced, damage to skip.
    const stop = { offset, lastBatch: chainEnd.batch };
    const isSealedEnd = stop.offset === end && end < bytes.byteLength;
    const next = nextRecord(records, stop.offset, number);
    if (isSealedEnd || (next === undefined && (await isContinuedByNextSegment(walk, chainEnd))))
      break;
    if (!(await wasBatchSynced(walk, records, stop))) {
      isEndOfLog = true;
      break;
    }
    const what = `a batch that was acknowledged cannot be read at ${stop.offset}`;
    store.damages.push(wholeDamage(what, file));
    oldestNeeded = undefined;
    chainEnd = unknownEnd;
    if (next === undefined) break;
    from = next;
  }
  const hasFooter = end < bytes.byteLength;
  if (!hasFooter) noteLoss(store, lostEnd(bytes, number, { offset, lastRecord }));
  if (lastRecord !== undefined)
    store.last = { number, hasFooter, oldestNeeded, lastBatch: lastRecord.batchNumber };
  mergeSegment(store.partitions, store.metadata, { number, summary });
  return isEndOfLog ? undefined : chainEnd;
}

/**
 * Where the records end: at the footer, if it is intact. In a reused file, records may have
 * overwritten an old footer whose trailer is still there.
 */
function recordsEnd(bytes: Uint8Array, number: number): number {
  if (bytes.byteLength < trailerBytes) return bytes.byteLength;
  const trailer = readTrailer(bytes.subarray(bytes.byteLength - trailerBytes), number);
  if (trailer === undefined) return bytes.byteLength;
  const body = bytes.subarray(trailer.offset, trailer.offset + trailer.byteLength);
  return crc32(body) === trailer.crc ? trailer.offset : bytes.byteLength;
}

/** Offset of the first intact record after `offset`. */
function nextRecord(bytes: Uint8Array, offset: number, number: number): number | undefined {
  for (let at = offset + recordAlignment; at < bytes.byteLength; at += recordAlignment) {
    if (tryReadRecord(bytes, at, number) !== undefined) return at;
  }
  return undefined;
}

/**
 * Whether the next segment continues this one, which had no space for another record or a footer. A
 * segment without records is always the last one. `passTombstone` checks what a tombstone follows.
 */
async function isContinuedByNextSegment(walk: SegmentWalk, chainEnd: ChainEnd): Promise<boolean> {
  if (walk.precedesTombstone) return true;
  for await (const { number, bytes } of walk.laterSegments()) {
    const first = tryReadRecord(bytes, 0, number);
    return first !== undefined && chainEnd.crc !== undefined && first.previousCrc === chainEnd.crc;
  }
  return false;
}

/** Whether a later record says that the batch was synced, so that it was acknowledged. */
async function wasBatchSynced(
  walk: SegmentWalk,
  records: Uint8Array,
  { offset, lastBatch }: { readonly offset: number; readonly lastBatch: number | undefined },
): Promise<boolean> {
  if (
    leftoversIn(records, offset, { number: walk.number, lastBatch }).syncedBatch > (lastBatch ?? 0)
  )
    return true;
  for await (const { number, bytes } of walk.laterSegments()) {
    if (leftoversIn(bytes, 0, { number, lastBatch }).syncedBatch > (lastBatch ?? 0)) return true;
  }
  return false;
}

interface RangeReader {
  read(range: { segmentNumber: number; offset: number; byteLength: number }): Promise<Uint8Array>;
  close(): Promise<void>;
}

/** Reads parts of segments, with one open file at a time. */
function openRangeReader(path: string): RangeReader {
  let opened: { readonly number: number; readonly file: FileHandle } | undefined;
  return {
    async read({ segmentNumber, offset, byteLength }) {
      if (opened?.number !== segmentNumber) {
        await opened?.file.close();
        opened = undefined;
        const file = await open(join(path, segmentName(segmentNumber)), 'r');
        opened = { number: segmentNumber, file };
      }
      const bytes = new Uint8Array(byteLength);
      const { bytesRead } = await opened.file.read(bytes, 0, byteLength, offset);
      return bytes.subarray(0, bytesRead);
    },
    async close() {
      await opened?.file.close();
    },
  };
}

async function* partitionItems(
  ranges: RangeReader,
  partition: MergedPartition,
): AsyncGenerator<StoreItem> {
  const { partitionId, hardState, hardStateAt, base, compaction, compactionAt } = partition;
  if (hardStateAt !== undefined) yield { kind: 'hardState', partitionId, hardState };
  if (base !== undefined) {
    const bytes = await ranges.read(base);
    const damage = {
      ...wholeDamage('the base is damaged', segmentName(base.segmentNumber)),
      partitionId,
    };
    yield decodeOrDamage(() => ({ kind: 'base', partitionId, base: decodeBase(bytes) }), damage);
  }
  if (compactionAt !== undefined) yield { kind: 'compaction', partitionId, mark: compaction };
  const { runs } = partition;
  for (const [position, run] of runs.entries()) {
    const endIndex = liveEnd(run, { next: runs[position + 1], compaction });
    if (endIndex > compaction.index + 1) yield await runItem(ranges, partitionId, run, endIndex);
  }
}

/** Entries from `endIndex` on were replaced by the next run. */
async function runItem(
  ranges: RangeReader,
  partitionId: PartitionId,
  run: MergedRun,
  endIndex: number,
): Promise<StoreItem> {
  const bytes = await ranges.read(run);
  const damage: StoreDamage = {
    partitionId,
    index: run.firstIndex,
    // Taken from the header, which the record's checksum covers.
    lastIndex: endIndex - 1,
    file: segmentName(run.segmentNumber),
    what: 'the run is damaged',
    lost: 'entries',
  };
  return decodeOrDamage(() => {
    const entries = decodeRun(bytes).filter(({ index }) => index < endIndex);
    return { kind: 'run', partitionId, entries, byteLength: bytes.byteLength };
  }, damage);
}

function decodeOrDamage(decode: () => StoreItem, damage: StoreDamage): StoreItem {
  try {
    return decode();
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    return { kind: 'damage', damage: { ...damage, what: `${damage.what}: ${error.message}` } };
  }
}
