// Reads one file (segment) of the log store record by record, which opening must do if the file has
// no footer with a summary of its records. Records are written in atomic, numbered batches. They
// form a chain: each has the checksum of the one before it. The scan follows that chain while the
// records are intact.
//
// After the chain's end there is either nothing, a torn write, or damage to acknowledged data.
// Every record names the last batch that was synced before it, so intact records further on
// (`leftoversIn`) tell which of these it is.

import { crc32 } from 'node:zlib';
import { ByteReader } from '../../base/bytes.ts';
import { readRunHeader } from '../../ports/run.ts';
import {
  corrupt,
  decodeOrThrowCorrupt,
  type RecordPosition,
  unlessMalformed,
} from '../engine/damage.ts';
import { type Loss, lostEnd, oldestNeededAfter } from './losses.ts';
import {
  type ReadRecord,
  recordAlignment,
  recordHeaderBytes,
  StreamKind,
  tryReadRecord,
} from './record.ts';
import { emptySummary, noteRecord, type SegmentEnd, type SegmentSummary } from './summary.ts';
import { syncProofOffset } from './sync-proof.ts';

export interface ScannedSegment extends SegmentEnd {
  readonly summary: SegmentSummary;
  /** After the last record of the last whole batch. */
  readonly endOffset: number;
  /** The offset of the first batch that no record proves to be synced. */
  readonly unsyncedOffset: number;
  /** The number of the oldest needed segment, if the records say it. */
  readonly oldestNeeded: number | undefined;
  /** Set if the file was shortened. */
  readonly loss: Loss | undefined;
}

/**
 * The checksum and batch number of the previous record, which a segment's first record must
 * continue. `crc` is undefined for the oldest one, because the segment before it is gone.
 */
export interface ChainEnd {
  readonly crc: number | undefined;
  readonly batch: number | undefined;
}

/**
 * Reads all batches up to the first one that is damaged or does not follow the previous one.
 *
 * @throws WAL_CORRUPT an intact record has no valid content
 */
export function scanSegment(
  bytes: Uint8Array,
  segment: { readonly number: number; readonly name: string; readonly previousEnd: ChainEnd },
): ScannedSegment {
  const { number, name, previousEnd } = segment;
  const summary = emptySummary();
  let endOffset = 0;
  let end = previousEnd;
  const startOffsets: number[] = [];
  let unsyncedCount = 0;
  let oldestNeeded: number | undefined;
  let lastRecord: ReadRecord | undefined;
  for (const batch of wholeBatches(bytes, { number, from: 0, previousEnd, areRunsChecked: true })) {
    for (const record of batch.records) {
      decodeOrThrowCorrupt(positionOf(bytes, record, name), () =>
        noteRecord(summary, record, bodyOf(bytes, record)),
      );
      unsyncedCount = record.batchNumber - record.syncedBatch;
      oldestNeeded = oldestNeededAfter(bytes, record, oldestNeeded);
      lastRecord = record;
    }
    startOffsets.push(endOffset);
    ({ endOffset, end } = batch);
  }
  // By the last record, the final `unsyncedCount` batches, including its own, may not be synced.
  const unsyncedOffset = startOffsets.at(-unsyncedCount) ?? 0;
  const loss = lostEnd(bytes, number, { offset: endOffset, lastRecord });
  const chainEnd = { lastCrc: end.crc ?? 0, lastBatch: end.batch ?? 0 };
  return { summary, endOffset, unsyncedOffset, oldestNeeded, loss, ...chainEnd };
}

export interface WholeBatch {
  readonly records: readonly ReadRecord[];
  /** After its last record. */
  readonly endOffset: number;
  /** What the next batch must follow. */
  readonly end: ChainEnd;
}

/**
 * The whole batches from offset `from` on, up to the first record that is damaged or does not
 * follow the previous one.
 *
 * @param start `areRunsChecked`: also stop at a run (a record of log entries) whose header is
 * intact but whose entries are damaged
 */
export function* wholeBatches(
  bytes: Uint8Array,
  start: {
    readonly number: number;
    readonly from: number;
    readonly previousEnd: ChainEnd;
    readonly areRunsChecked: boolean;
  },
): Generator<WholeBatch> {
  const { number, from, previousEnd, areRunsChecked } = start;
  let { crc } = previousEnd;
  let batch = previousEnd.batch === undefined ? undefined : previousEnd.batch + 1;
  let records: ReadRecord[] = [];
  for (let offset = from; ;) {
    const record = tryReadRecord(bytes, offset, number);
    if (record === undefined) return;
    if (crc !== undefined && record.previousCrc !== crc) return;
    if (batch !== undefined && record.batchNumber !== batch) return;
    const isRun = record.kind === StreamKind.run;
    if (areRunsChecked && isRun && !isWholeRun(bodyOf(bytes, record))) return;
    records.push(record);
    crc = record.crc;
    batch = record.batchNumber;
    offset = record.endOffset;
    if (!record.isLast) continue;
    yield { records, endOffset: offset, end: { crc, batch } };
    records = [];
    batch += 1;
  }
}

function bodyOf(bytes: Uint8Array, { bodyOffset, bodyBytes }: ReadRecord): Uint8Array {
  return bytes.subarray(bodyOffset, bodyOffset + bodyBytes);
}

/** Whether the body of a run is intact. Its header was checked with the record. */
function isWholeRun(run: Uint8Array): boolean {
  return new ByteReader(run, 4).uint32() === crc32(run.subarray(8));
}

/** Intact records found after a given offset. */
export interface Leftovers {
  /** The highest batch that one of these records says was synced, or 0. */
  readonly syncedBatch: number;
  /**
   * The offset after the last of these records, or the given offset if there are none. The sync
   * proof does not count: it is an extra record near the end of the file, outside the chain, which
   * only names the last synced batch (`sync-proof.ts`).
   */
  readonly endOffset: number;
}

/**
 * Searches for intact records at every possible offset, whether or not they continue the chain.
 *
 * A reused file still holds old entries, and an application's data in them may look like a record.
 * Such a false record could make a torn write look like damage. So a record counts only if its
 * batch number is near a known one. Data is unlikely to match that, because each store numbers its
 * batches from a secret random number.
 */
export function leftoversIn(
  bytes: Uint8Array,
  fromOffset: number,
  { number, lastBatch }: { readonly number: number; readonly lastBatch: number | undefined },
): Leftovers {
  // A record at offset 0 can be trusted, because entry data is never at the start of a file.
  const knownBatch = tryReadRecord(bytes, 0, number)?.batchNumber ?? lastBatch;
  // A generous bound on how far a real batch number can be from the known one: as many batches as
  // fit into five files of this size.
  const batchesMax = bytes.byteLength / recordAlignment;
  let syncedBatch = 0;
  let endOffset = fromOffset;
  for (let offset = fromOffset; offset < bytes.byteLength; offset += recordAlignment) {
    const record = tryReadRecord(bytes, offset, number);
    if (record === undefined) continue;
    if (knownBatch !== undefined && Math.abs(record.batchNumber - knownBatch) > batchesMax)
      continue;
    syncedBatch = Math.max(syncedBatch, record.syncedBatch);
    const isSyncProof =
      record.kind === StreamKind.closed && offset === syncProofOffset(bytes.length);
    if (!isSyncProof) endOffset = Math.max(endOffset, record.endOffset);
  }
  return { syncedBatch, endOffset };
}

/**
 * Whether the bytes at `offset`, intact or not, begin like a record that follows the one with
 * checksum `crc`.
 */
export function beginsRecord(bytes: Uint8Array, offset: number, crc: number | undefined): boolean {
  if (offset + recordHeaderBytes > bytes.byteLength) return false;
  return new ByteReader(bytes, offset + previousCrcOffset).uint32() === crc;
}

/** The error for an acknowledged batch that cannot be read. */
export function lostBatch(
  bytes: Uint8Array,
  location: { readonly name: string; readonly number: number; readonly offset: number },
): Error {
  const { name, offset } = location;
  const damaged = firstDamage(bytes, location);
  return corrupt('a batch that was acknowledged cannot be read', {
    ...damaged,
    file: name,
    offset,
  });
}

/** Describes the first damaged record of the batch, as far as its header is valid. */
function firstDamage(
  bytes: Uint8Array,
  location: { readonly name: string; readonly number: number; readonly offset: number },
): RecordPosition {
  let { offset } = location;
  for (;;) {
    const record = tryReadRecord(bytes, offset, location.number);
    if (record === undefined) return positionFromHeader(bytes, offset);
    const isDamaged = record.kind === StreamKind.run && !isWholeRun(bodyOf(bytes, record));
    if (isDamaged) return positionOf(bytes, record, location.name);
    offset = record.endOffset;
  }
}

const previousCrcOffset = 16;
const partitionOffset = 20;
const kindOffset = 5;

function positionFromHeader(bytes: Uint8Array, offset: number): RecordPosition {
  if (offset + recordHeaderBytes > bytes.byteLength) return {};
  const kind = bytes[offset + kindOffset] as StreamKind;
  if (kind < StreamKind.hardState || kind > StreamKind.run || kind === StreamKind.metadata)
    return {};
  return {
    partitionId: new ByteReader(bytes, offset + partitionOffset).uint32(),
    record: kindNames[kind],
  };
}

const kindNames = {
  [StreamKind.closed]: 'end of a session',
  [StreamKind.hardState]: 'hard state',
  [StreamKind.base]: 'base',
  [StreamKind.compaction]: 'compaction mark',
  [StreamKind.metadata]: 'metadata',
  [StreamKind.run]: 'run',
} as const;

function positionOf(bytes: Uint8Array, record: ReadRecord, file: string): RecordPosition {
  const { kind, partitionId, bodyOffset: offset } = record;
  const location = { record: kindNames[kind], file, offset };
  if (kind === StreamKind.metadata || kind === StreamKind.closed) return location;
  if (kind !== StreamKind.run) return { partitionId, ...location };
  const header = unlessMalformed(() => readRunHeader(bodyOf(bytes, record)));
  return { partitionId, ...(header && { index: header.firstIndex }), ...location };
}
