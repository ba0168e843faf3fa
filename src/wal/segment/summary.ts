// The log store appends records to a series of files (segments). So that opening need not read
// every record, each segment has a summary: the net effect of its records on the partitions and the
// metadata. The summary grows while the segment is written, and is stored in a footer when the
// segment is full. For a segment without a footer it is built from the records. `open` merges the
// summaries in the order of the segments.
//
// The footer's body encodes a `SegmentSummary`. Its numbers are varints, and each list is preceded
// by its length. The trailer, the last 32 bytes of the file, locates the body: offset of the body
// u32, its size u32, segment number u32, CRC-32 of the body u32, CRC-32 of the last record u32,
// number of the last batch u53, CRC-32 of these fields u32.

import { crc32 } from 'node:zlib';
import { unreachable } from '../../base/assert.ts';
import { countBefore } from '../../base/binary-search.ts';
import {
  ByteReader,
  ByteWriter,
  MalformedBytesError,
  tryReadUint53,
  writeUint32,
  writeUint53,
} from '../../base/bytes.ts';
import { readRunHeader } from '../../ports/run.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { HardState, LogIndex, Term } from '../../raft/types.ts';
import {
  type CompactionMark,
  decodeBase,
  decodeCompactionMark,
  decodeHardState,
  encodeHardState,
} from '../engine/record.ts';
import { partitionIdEnd, partitionIn } from '../engine/stored-partition.ts';
import {
  decodeMetadata,
  type ReadRecord,
  recordBytes,
  StreamKind,
  type StreamRecord,
} from './record.ts';

/** A run (a record with contiguous entries of one term) in the segment. */
export interface SummaryRun {
  readonly firstIndex: LogIndex;
  readonly term: Term;
  readonly entryCount: number;
  readonly offset: number;
  readonly byteLength: number;
}

/** The record of a base (the point from which a log is replayed) in the segment. */
export interface SummaryBase {
  readonly index: LogIndex;
  readonly term: Term;
  readonly offset: number;
  readonly byteLength: number;
}

export interface PartitionSummary {
  hardState: HardState | undefined;
  base: SummaryBase | undefined;
  /**
   * Index and term of a base that discarded the whole log, including its entries in older segments.
   */
  discardedAt: CompactionMark | undefined;
  compaction: CompactionMark | undefined;
  /** First index from which entries of older segments were replaced; 0 if none were. */
  cutIndex: LogIndex;
  /** Runs that the cleaner has copied here in order to free older segments; ascending. */
  movedRuns: SummaryRun[];
  /** The runs that were newly appended in this segment; ascending. */
  runs: SummaryRun[];
}

export interface SegmentSummary {
  readonly partitions: Map<PartitionId, PartitionSummary>;
  /** By name: the record of the value, or undefined if it was removed. */
  readonly metadata: Map<string, Uint8Array | undefined>;
  runCount: number;
}

/** The last checksum and batch number of a segment, which the next segment must continue. */
export interface SegmentEnd {
  readonly lastCrc: number;
  readonly lastBatch: number;
}

export function emptySummary(): SegmentSummary {
  return { partitions: new Map(), metadata: new Map(), runCount: 0 };
}

/**
 * Adds the next record of the segment.
 *
 * @throws MalformedBytesError its body is not valid for its kind
 */
export function noteRecord(
  summary: SegmentSummary,
  record: Pick<ReadRecord, 'kind' | 'partitionId' | 'dropsLog' | 'isMoved' | 'bodyOffset'>,
  body: Uint8Array,
): void {
  const { kind, partitionId } = record;
  if (kind === StreamKind.closed) return;
  if (kind === StreamKind.metadata) {
    const { name, value } = decodeMetadata(body);
    summary.metadata.set(name, value);
    return;
  }
  const partition = partitionIn(summary.partitions, partitionId, emptyPartitionSummary);
  switch (kind) {
    case StreamKind.hardState:
      partition.hardState = decodeHardState(body);
      return;
    case StreamKind.base:
      noteBase(partition, record, body);
      return;
    case StreamKind.compaction:
      partition.compaction = decodeCompactionMark(body);
      return;
    case StreamKind.run: {
      const { firstIndex, term, entryCount } = readRunHeader(body);
      const { bodyOffset: offset } = record;
      noteRun(summary, record, {
        firstIndex,
        term,
        entryCount,
        offset,
        byteLength: body.byteLength,
      });
      return;
    }
    default:
      unreachable(kind);
  }
}

function emptyPartitionSummary(): PartitionSummary {
  return {
    hardState: undefined,
    base: undefined,
    discardedAt: undefined,
    compaction: undefined,
    cutIndex: 0,
    movedRuns: [],
    runs: [],
  };
}

function noteBase(
  partition: PartitionSummary,
  { bodyOffset, dropsLog }: Pick<ReadRecord, 'bodyOffset' | 'dropsLog'>,
  body: Uint8Array,
): void {
  const { index, term } = decodeBase(body);
  partition.base = { index, term, offset: bodyOffset, byteLength: body.byteLength };
  if (!dropsLog) return;
  partition.discardedAt = { index, term };
  partition.compaction = undefined;
  partition.cutIndex = 0;
  partition.movedRuns = [];
  partition.runs = [];
}

/** Adds the record of a run. */
export function noteRun(
  summary: SegmentSummary,
  { partitionId, isMoved }: Pick<StreamRecord, 'partitionId' | 'isMoved'>,
  run: SummaryRun,
): void {
  const partition = partitionIn(summary.partitions, partitionId, emptyPartitionSummary);
  const { firstIndex } = run;
  summary.runCount += 1;
  if (isMoved === true) {
    const position = firstRunPositionFrom(partition.movedRuns, firstIndex);
    const isReplacing = partition.movedRuns[position]?.firstIndex === firstIndex;
    partition.movedRuns.splice(position, isReplacing ? 1 : 0, run);
    return;
  }
  // As in Raft, new entries replace all entries from their first index on. If no run of this
  // segment is left before them, they also replace those of older segments, and their copies.
  const last = partition.runs.at(-1);
  if (last !== undefined && last.firstIndex >= firstIndex) {
    partition.runs.length = firstRunPositionFrom(partition.runs, firstIndex);
  }
  if (partition.runs.length === 0) {
    partition.cutIndex = firstIndex;
    partition.movedRuns.length = firstRunPositionFrom(partition.movedRuns, firstIndex);
  }
  partition.runs.push(run);
}

/** Position of the first run that begins at or after `index`. */
export function firstRunPositionFrom(runs: readonly SummaryRun[], index: LogIndex): number {
  return countBefore(runs, (run) => run.firstIndex < index);
}

export const trailerBytes = 32;
const trailerChecksummedBytes = 28;
/** About what a run adds to the footer. */
const footerBytesPerRun = 20;

/** The space of a run of this size, with its header and its share of the footer. */
export function spaceOfRun(byteLength: number): number {
  return recordBytes(byteLength) + footerBytesPerRun;
}

/** Space to leave for the footer and the trailer. A larger footer is not written. */
export function footerBytesLikely(summary: SegmentSummary): number {
  let metadataBytes = 0;
  summary.metadata.forEach((value, name) => {
    metadataBytes += 16 + 3 * name.length + (value?.byteLength ?? 0);
  });
  return (
    64 +
    trailerBytes +
    metadataBytes +
    128 * summary.partitions.size +
    footerBytesPerRun * summary.runCount
  );
}

/** Encodes the footer and the trailer that locates it. The footer will be written at `offset`. */
export function encodeFooter(
  summary: SegmentSummary,
  location: SegmentEnd & { readonly segmentNumber: number; readonly offset: number },
): { readonly body: Uint8Array; readonly trailer: Uint8Array } {
  const writer = new ByteWriter(footerBytesLikely(summary));
  writer.varint(summary.runCount);
  writer.varint(summary.metadata.size);
  for (const [name, value] of summary.metadata) {
    writer.text(name);
    writer.varint(value === undefined ? 0 : 1 + value.byteLength);
    if (value !== undefined) writer.raw(value);
  }
  writer.varint(summary.partitions.size);
  for (const [partitionId, partition] of summary.partitions) {
    writer.varint(partitionId);
    writePartition(writer, partition);
  }
  const body = writer.finish();
  const trailer = new Uint8Array(trailerBytes);
  writeUint32(trailer, 0, location.offset);
  writeUint32(trailer, 4, body.byteLength);
  writeUint32(trailer, 8, location.segmentNumber);
  writeUint32(trailer, 12, crc32(body));
  writeUint32(trailer, 16, location.lastCrc);
  writeUint53(trailer, 20, location.lastBatch);
  writeUint32(
    trailer,
    trailerChecksummedBytes,
    crc32(trailer.subarray(0, trailerChecksummedBytes)),
  );
  return { body, trailer };
}

/** Location of the footer, if these are the last bytes of a segment that has one. */
export function readTrailer(
  trailer: Uint8Array,
  segmentNumber: number,
):
  | (SegmentEnd & { readonly offset: number; readonly byteLength: number; readonly crc: number })
  | undefined {
  if (trailer.byteLength !== trailerBytes) return undefined;
  const reader = new ByteReader(trailer);
  const offset = reader.uint32();
  const byteLength = reader.uint32();
  const number = reader.uint32();
  const crc = reader.uint32();
  const lastCrc = reader.uint32();
  const trailerCrc = crc32(trailer.subarray(0, trailerChecksummedBytes));
  reader.skip(8);
  if (reader.uint32() !== trailerCrc || number !== segmentNumber) return undefined;
  const lastBatch = tryReadUint53(trailer, 20);
  return lastBatch === undefined ? undefined : { offset, byteLength, crc, lastCrc, lastBatch };
}

/**
 * Decodes a footer whose checksum was correct.
 *
 * @param recordsEnd end of the records, which limits every offset and length in the footer
 * @param readList reads a list of runs, with its length
 * @throws MalformedBytesError
 */
export function decodeFooter(
  body: Uint8Array,
  recordsEnd: number,
  readList: ReadList = readRuns,
): SegmentSummary {
  const reader = new ByteReader(body);
  const summary = emptySummary();
  summary.runCount = reader.varint();
  for (let left = reader.varint(); left > 0; left--) {
    const name = reader.text();
    const length = reader.varint();
    summary.metadata.set(name, length === 0 ? undefined : reader.view(length - 1).slice());
  }
  for (let left = reader.varint(); left > 0; left--) {
    const partitionId = reader.varint();
    if (partitionId >= partitionIdEnd) throw new MalformedBytesError(`partition ${partitionId}`);
    summary.partitions.set(partitionId, readPartition(reader, recordsEnd, readList));
  }
  if (reader.remaining !== 0) throw new MalformedBytesError('bytes after the footer');
  return summary;
}

type ReadList = (reader: ByteReader, recordsEnd: number) => SummaryRun[];

const hasHardState = 1;
const hasBase = 2;
const hasDropped = 4;
const hasCompaction = 8;

function writePartition(writer: ByteWriter, partition: PartitionSummary): void {
  const { hardState, base, discardedAt, compaction } = partition;
  writer.varint(
    (hardState === undefined ? 0 : hasHardState) |
      (base === undefined ? 0 : hasBase) |
      (discardedAt === undefined ? 0 : hasDropped) |
      (compaction === undefined ? 0 : hasCompaction),
  );
  if (hardState !== undefined) {
    const record = encodeHardState(hardState);
    writer.varint(record.byteLength);
    writer.raw(record);
  }
  if (base !== undefined) {
    for (const value of [base.index, base.term, base.offset, base.byteLength]) writer.varint(value);
  }
  for (const mark of [discardedAt, compaction]) {
    if (mark === undefined) continue;
    writer.varint(mark.index);
    writer.varint(mark.term);
  }
  writer.varint(partition.cutIndex);
  writeRuns(writer, partition.movedRuns);
  writeRuns(writer, partition.runs);
}

function readPartition(
  reader: ByteReader,
  recordsEnd: number,
  readList: ReadList,
): PartitionSummary {
  const flags = reader.varint();
  const hardState =
    (flags & hasHardState) === 0 ? undefined : decodeHardState(reader.view(reader.varint()));
  const base = (flags & hasBase) === 0 ? undefined : readBase(reader, recordsEnd);
  const discardedAt = (flags & hasDropped) === 0 ? undefined : readMark(reader);
  const compaction = (flags & hasCompaction) === 0 ? undefined : readMark(reader);
  const cutIndex = reader.varint();
  const movedRuns = readList(reader, recordsEnd);
  const runs = readList(reader, recordsEnd);
  return { hardState, base, discardedAt, compaction, cutIndex, movedRuns, runs };
}

function readBase(reader: ByteReader, recordsEnd: number): SummaryBase {
  const index = reader.varint();
  const term = reader.varint();
  return { index, term, ...readLocation(reader, recordsEnd) };
}

/** Location of a record's body. It is checked here because the reader allocates that many bytes. */
function readLocation(
  reader: ByteReader,
  recordsEnd: number,
): { readonly offset: number; readonly byteLength: number } {
  const offset = reader.varint();
  const byteLength = reader.varint();
  if (offset + byteLength > recordsEnd)
    throw new MalformedBytesError(`${byteLength} bytes at ${offset} of ${recordsEnd}`);
  return { offset, byteLength };
}

function readMark(reader: ByteReader): CompactionMark {
  const index = reader.varint();
  return { index, term: reader.varint() };
}

function writeRuns(writer: ByteWriter, runs: readonly SummaryRun[]): void {
  writer.varint(runs.length);
  for (const { firstIndex, term, entryCount, offset, byteLength } of runs) {
    writer.varint(firstIndex);
    writer.varint(term);
    writer.varint(entryCount);
    writer.varint(offset);
    writer.varint(byteLength);
  }
}

function readRuns(reader: ByteReader, recordsEnd: number): SummaryRun[] {
  const runs: SummaryRun[] = [];
  for (let left = reader.varint(); left > 0; left--) runs.push(nextFooterRun(reader, recordsEnd));
  return runs;
}

/** Reads one run of a list. @throws MalformedBytesError */
export function nextFooterRun(reader: ByteReader, recordsEnd: number): SummaryRun {
  const firstIndex = reader.varint();
  const term = reader.varint();
  const entryCount = reader.varint();
  const { offset, byteLength } = readLocation(reader, recordsEnd);
  return { firstIndex, term, entryCount, offset, byteLength };
}

/** Decodes consecutive runs of a footer's list. @throws MalformedBytesError */
export function decodeFooterRuns(bytes: Uint8Array, recordsEnd: number): SummaryRun[] {
  const reader = new ByteReader(bytes);
  const runs: SummaryRun[] = [];
  while (reader.remaining > 0) runs.push(nextFooterRun(reader, recordsEnd));
  return runs;
}
