// Keeps the index in memory small when logs are long. An extent is one element of the index that
// stands for consecutive runs of one partition and term in a sealed segment. Their locations are
// read from the segment's footer when they are needed. Extents exist only in memory: they are made
// when a segment is sealed (`store-extents.ts`) or opened (`merged-extents.ts`).
//
// In the index an extent looks like one long run, and it is live until all its runs are dead. Its
// `offset` is negative, and refers to the segment's table of extents.

import { crc32 } from 'node:zlib';
import { must } from '../../base/assert.ts';
import type { ByteReader } from '../../base/bytes.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import { corrupt, unlessMalformed } from '../engine/damage.ts';
import type { ReadBytes } from '../files/files.ts';
import { segmentName } from './names.ts';
import { scanSegment } from './scan.ts';
import {
  decodeFooter,
  decodeFooterRuns,
  firstRunPositionFrom,
  nextFooterRun,
  type SegmentEnd,
  type SegmentSummary,
  type SummaryRun,
  spaceOfRun,
} from './summary.ts';

/**
 * Extents cost a second read, so they are made only if the index has more elements than this, which
 * take 8 MiB. Both limits shrink with very small segments.
 */
const plainRunsMax = 262_144;
/** The space of an extent's runs. So much may count as live although it is dead. */
const extentBytesMax = 65_536;

export function isIndexLarge(elementCount: number, segmentBytes: number): boolean {
  return elementCount > Math.min(plainRunsMax, segmentBytes >>> 6);
}

/** For each extent: position, size and CRC-32 of its part of the footer, and its number of runs. */
export type ExtentTable = Uint32Array;
const tableColumnCount = 4;

export function isExtent({ offset }: { readonly offset: number }): boolean {
  return offset < 0;
}

/** The row of the extent with this `offset`. */
export function extentRow(
  table: ExtentTable,
  offset: number,
): {
  readonly position: number;
  readonly byteLength: number;
  readonly crc: number;
  readonly runCount: number;
} {
  const at = (-offset - 1) * tableColumnCount;
  const [position = 0, byteLength = 0, crc = 0, runCount = 0] = table.subarray(at);
  return { position, byteLength, crc, runCount };
}

/** The body of a footer, and where it is in its file. */
export interface Footer {
  readonly body: Uint8Array;
  readonly offset: number;
}

/** Like `decodeFooter`, but with extents wherever there can be one. @throws MalformedBytesError */
export function decodeFolded(
  { body, offset }: Footer,
  segmentBytes: number,
): { readonly summary: SegmentSummary; readonly extents: ExtentTable } {
  const bytesMax = Math.min(extentBytesMax, segmentBytes >>> 4);
  const table: number[] = [];
  const elementOf = ({ first, from, end, runCount, entryCount, bytes }: Stretch): SummaryRun => {
    if (runCount === 1) return first;
    table.push(offset + from, end - from, crc32(body.subarray(from, end)), runCount);
    const { firstIndex, term } = first;
    const byteLength = bytes - spaceOfRun(0);
    return { firstIndex, term, entryCount, offset: -table.length / tableColumnCount, byteLength };
  };
  const summary = decodeFooter(body, offset, (reader) =>
    stretchesOf(reader, offset, bytesMax).map(elementOf),
  );
  return { summary, extents: Uint32Array.from(table) };
}

/** Runs of one term that follow each other, in the bytes `from … end - 1` of a footer's body. */
interface Stretch {
  readonly first: SummaryRun;
  readonly from: number;
  end: number;
  runCount: number;
  entryCount: number;
  /** The space of the runs. */
  bytes: number;
}

/** Reads a list of runs. It keeps no object for each, which would take most of the time. */
function stretchesOf(reader: ByteReader, recordsEnd: number, bytesMax: number): Stretch[] {
  const stretches: Stretch[] = [];
  let last: Stretch | undefined;
  for (let left = reader.varint(); left > 0; left--) {
    const from = reader.at;
    const run = nextFooterRun(reader, recordsEnd);
    const bytes = spaceOfRun(run.byteLength);
    if (last === undefined || !follows(last, run) || last.bytes + bytes > bytesMax) {
      last = { first: run, from, end: from, runCount: 0, entryCount: 0, bytes: 0 };
      stretches.push(last);
    }
    last.end = reader.at;
    last.runCount += 1;
    last.entryCount += run.entryCount;
    last.bytes += bytes;
  }
  return stretches;
}

function follows({ first, entryCount }: Stretch, run: SummaryRun): boolean {
  return run.term === first.term && run.firstIndex === first.firstIndex + entryCount;
}

/** What reading an extent needs to know of its segment. */
export interface ExtentSegment {
  readonly number: number;
  readonly byteLength: number;
  readonly sealed: SegmentEnd | undefined;
  readonly extents: ExtentTable | undefined;
}

/** An extent in the index. */
export interface ExtentPlace {
  readonly partitionId: PartitionId;
  readonly firstIndex: LogIndex;
  readonly offset: number;
}

/**
 * The runs of an extent. The caller must drop those that the next element has replaced.
 * @throws WAL_CORRUPT both the footer and a record of the segment are damaged
 */
export async function runsOfExtent(
  segment: ExtentSegment,
  extent: ExtentPlace,
  read: ReadBytes,
): Promise<readonly SummaryRun[]> {
  const table = must(segment.extents, 'the segment of an extent has a table');
  const { position, byteLength, crc } = extentRow(table, extent.offset);
  const bytes = await read({ position, byteLength });
  const runs = crc32(bytes) === crc && unlessMalformed(() => decodeFooterRuns(bytes, position));
  return runs || (await scannedRuns(segment, extent, read));
}

/** Damage to a footer loses nothing, because the records say the same. */
async function scannedRuns(
  { number, byteLength, sealed }: ExtentSegment,
  { partitionId, firstIndex: index }: ExtentPlace,
  read: ReadBytes,
): Promise<readonly SummaryRun[]> {
  const name = segmentName(number);
  const bytes = await read({ position: 0, byteLength });
  const previousEnd = { crc: undefined, batch: undefined };
  const { summary, lastBatch } = scanSegment(bytes, { number, name, previousEnd });
  const partition = summary.partitions.get(partitionId);
  // A later record of the segment may have replaced any run of an incomplete scan.
  if (partition === undefined || lastBatch !== sealed?.lastBatch)
    throw corrupt('neither the footer nor the records can be read', {
      ...{ partitionId, index, record: 'run', file: name },
    });
  const runs = partition.movedRuns.concat(partition.runs);
  return runs.slice(firstRunPositionFrom(runs, index));
}
