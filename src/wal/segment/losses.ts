// Notices segment files that were deleted or shortened, which no checksum shows. Opening
// (`open.ts`) and `wal verify` (`reader.ts`) both decide by these functions.
//
// No crash has such an effect: a file has its full size, durably, before it gets the name of a
// segment, and it is removed only after a synced record or a tombstone has said that it is no
// longer needed.

import { ByteReader } from '../../base/bytes.ts';
import { usedName } from '../files/files.ts';
import { firstNumber, segmentName, segmentNumberOf, tombstoneName } from './names.ts';
import { type ReadRecord, recordHeaderBytes, StreamKind, tryReadRecord } from './record.ts';
import type { Tombstone } from './tombstone.ts';

/** What is wrong with a file. */
export interface Loss {
  readonly what: string;
  readonly file: string;
}

/** What the last segment with records says about the other files. */
export interface LastSegment {
  readonly number: number;
  readonly hasFooter: boolean;
  /** Undefined if the last record has the writer 0 (`record.ts`). */
  readonly oldestNeeded: number | undefined;
}

/** The loss of the oldest or the newest files. @param names all files of the directory */
export function lostFile(
  names: readonly string[],
  last: LastSegment | undefined,
): Loss | undefined {
  const [oldest] = names.flatMap((name) => segmentNumberOf(name) ?? []).sort((a, b) => a - b);
  if (oldest === undefined)
    return names.includes(usedName)
      ? { what: 'all segments are missing', file: '*.segment' }
      : undefined;
  // Older files are removed only when a newer one has records.
  if (last === undefined)
    return oldest > firstNumber
      ? { what: 'the records are missing', file: segmentName(oldest) }
      : undefined;
  if (last.oldestNeeded !== undefined && last.oldestNeeded < oldest)
    return missingFile(last.oldestNeeded);
  // A footer is written only after the next file exists.
  if (last.hasFooter && !names.includes(segmentName(last.number + 1)))
    return missingFile(last.number + 1);
  return undefined;
}

export function missingFile(number: number): Loss {
  return { what: 'the file is missing', file: segmentName(number) };
}

/** The loss of records before a tombstone. @param crc that of the last record before it */
export function lostBefore(tombstone: Tombstone, crc: number | undefined): Loss | undefined {
  if (crc === tombstone.previousCrc) return undefined;
  const what = `its records do not lead up to ${tombstoneName(tombstone)}`;
  return { what, file: segmentName(tombstone.firstNumber - 1) };
}

/** The loss of the batches that have the copies from the removed segments. */
export function lostCopies(
  tombstones: readonly Tombstone[],
  last: { readonly number: number; readonly lastBatch: number } | undefined,
): Loss | undefined {
  const { number = 0, lastBatch = 0 } = last ?? {};
  const witness = tombstones.findLast(({ syncedBatch }) => syncedBatch > lastBatch);
  if (witness === undefined) return undefined;
  const what = `the log ends before a batch that was synced, according to ${tombstoneName(witness)}`;
  return { what, file: segmentName(Math.max(number, witness.lastNumber + 1)) };
}

/** The number of the oldest needed segment after this record, if it was `before` until then. */
export function oldestNeededAfter(
  bytes: Uint8Array,
  record: ReadRecord,
  before: number | undefined,
): number | undefined {
  if (record.isOfEarlierRelease) return undefined;
  const hasNumber = record.kind === StreamKind.closed && record.bodyBytes === 4;
  return hasNumber ? new ByteReader(bytes, record.bodyOffset).uint32() : before;
}

/**
 * The loss of a file's end: its records run up to that end, or beyond it. A writer leaves room for
 * another header after every record, except after the empty one with which writer 0 closes.
 *
 * @param end where the whole batches of the file end, and the last record of those
 */
export function lostEnd(
  bytes: Uint8Array,
  number: number,
  end: { readonly offset: number; readonly lastRecord: ReadRecord | undefined },
): Loss | undefined {
  let { offset, lastRecord } = end;
  for (;;) {
    const record = tryReadRecord(bytes, offset, number);
    if (record === undefined) break;
    lastRecord = record;
    offset = record.endOffset;
  }
  const loss = {
    what: `the file was shortened to ${bytes.byteLength} bytes`,
    file: segmentName(number),
  };
  if (offset + recordHeaderBytes > bytes.byteLength)
    return lastRecord?.bodyBytes === 0 ? undefined : loss;
  // The checksum of a cut record cannot be checked. Its other fields tell it from the old content
  // of a reused file, and from a torn header.
  const header = new ByteReader(bytes, offset + 8);
  const [segmentNumber, bodyBytes, previousCrc] = [
    header.uint32(),
    header.uint32(),
    header.uint32(),
  ];
  const isNext = segmentNumber === number && previousCrc === (lastRecord?.crc ?? previousCrc);
  return isNext && offset + recordHeaderBytes + bodyBytes > bytes.byteLength ? loss : undefined;
}
