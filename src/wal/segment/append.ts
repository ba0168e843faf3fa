// Appends records to the last segment as one atomic batch, for a caller's batch (`write.ts`) or for
// the cleaner's copies (`cleaner.ts`). The index in memory, which says where each record is,
// changes only after that write. This code runs for every record, so it avoids spreads and small
// buffers.

import { assert, must } from '../../base/assert.ts';
import { readRunHeader } from '../../ports/run.ts';
import { decodeBase } from '../engine/record.ts';
import { removeFrom, replaceRun } from '../engine/run-index.ts';
import { partitionIn } from '../engine/stored-partition.ts';
import { erase } from '../files/erase.ts';
import type { StoredFile } from '../files/files.ts';
import { fillAhead, isHoleRefused } from './holes.ts';
import { addPlacedRun } from './places.ts';
import {
  encodeBatchRecords,
  oldestNeededRecord,
  recordHeaderBytes,
  StreamKind,
  type StreamPosition,
  type StreamRecord,
} from './record.ts';
import { hasRoom, makeRoom, type SpaceNeed } from './room.ts';
import {
  fileOf,
  newPartition,
  noteDead,
  noteLive,
  type Segment,
  type SegmentStore,
  syncLast,
} from './store.ts';
import { noteRecord, noteRun } from './summary.ts';
import { needsSyncProof, writeSyncProof } from './sync-proof.ts';
import { noteCut, wholeLogCut } from './tombstone.ts';

/**
 * Writes records as the next batch, in a new segment if necessary.
 *
 * @returns their size
 * @throws DISK_FULL nothing of them was written
 */
export async function appendBatch(
  store: SegmentStore,
  records: readonly StreamRecord[],
  need: SpaceNeed,
): Promise<number> {
  // A segment may be a sparse file, so a write into it can find the disk full. The write is then
  // undone, and this loop repeats it in the next segment. The loop ends, because a file that is
  // created after such a failure is fully allocated: either the write into it succeeds, or creating
  // it throws DISK_FULL. Only three existing files can be sparse and fail first: the last segment,
  // the next one if it was created in advance, and an old file that is kept for reuse.
  for (;;) {
    if (!hasRoom(store, need)) await makeRoom(store, need);
    assert(!store.isExhausted, 'a segment that has found the disk full takes no more batches');
    const byteLength = await appendRecords(store, records);
    if (byteLength !== undefined) return byteLength;
  }
}

/**
 * Writes records as the next batch. The last segment must have room for them. The number of the
 * oldest needed segment goes ahead of them if that segment lacks it, or if there are no records.
 * @returns their size; undefined if the disk had no blocks for them, and nothing is stored
 */
export async function appendRecords(
  store: SegmentStore,
  given: readonly StreamRecord[],
): Promise<number | undefined> {
  const segment = must(store.segments.at(-1), 'there is room in a segment');
  assert(!store.isSealed, 'nothing is written into a segment after its footer');
  const { endOffset, lastCrc, lastBatch, syncedBatch, oldestNeeded } = store;
  const isRecorded = store.recordedOldest === oldestNeeded && given.length > 0;
  const records = isRecorded ? given : [oldestNeededRecord(oldestNeeded), ...given];
  const position = { segmentNumber: segment.number, batchNumber: lastBatch + 1, syncedBatch };
  const encoded = encodeBatchRecords(records, position, lastCrc, store.encodeBuffer);
  const file = await fileOf(store, segment);
  const end = endOffset + encoded.byteLength;
  assert(end + recordHeaderBytes <= segment.byteLength, 'only a shortened file ends with a record');
  try {
    const filling = fillAhead(store, file, end);
    if (filling !== undefined) await filling;
    await file.write(encoded.parts, endOffset);
  } catch (error) {
    if (!isHoleRefused(store, error)) throw error;
    await undoRefusedWrite(store, file, { position, end });
    return undefined;
  }
  if (needsSyncProof(store.syncProof, position, { from: endOffset, end }))
    await writeSyncProof(file, position, end);
  store.endOffset = end;
  store.recordedOldest = oldestNeeded;
  store.batchBytes += (encoded.byteLength - store.batchBytes) / 8;
  store.lastCrc = encoded.lastCrc;
  store.lastBatch = position.batchNumber;
  for (let i = 0; i < records.length; i++) {
    const record = records[i] as StreamRecord;
    const offset = endOffset + (encoded.bodyOffsets[i] as number);
    if (record.kind === StreamKind.run) noteWrittenRun(store, record, { segment, offset });
    else noteWritten(store, record, { segment, offset });
  }
  return encoded.byteLength;
}

/**
 * Undoes a write into a sparse segment that found the disk full, and closes that segment to further
 * batches (`isExhausted`). Whatever was written, up to `end`, is durably erased. The reason is that
 * holes read as zeros: if the missing bytes were meant to be zeros anyway, the next `open` would
 * accept the refused batch as complete.
 */
async function undoRefusedWrite(
  store: SegmentStore,
  file: StoredFile,
  { position, end }: { readonly position: StreamPosition; readonly end: number },
): Promise<void> {
  const isSegmentEmpty = store.endOffset === 0 && !store.isExhausted;
  store.isExhausted = true;
  await erase(file, store.endOffset, end);
  // The batch would have recorded which earlier batches are synced, which `open` needs to tell
  // damage from a torn write. Record that in the sync proof instead, an empty record in an
  // allocated block at the end of the file (`sync-proof.ts`).
  await writeSyncProof(file, position, store.endOffset);
  store.syncProof.isWritten = true;
  await syncLast(store);
  // Only the last segment may be empty, so write a record before moving on. This works on a
  // full disk, because the first block of a file is always allocated.
  if (isSegmentEmpty) await appendRecords(store, []);
  assert(store.endOffset > 0, 'a segment has room for its first record');
}

/** Where the body of a record is. */
interface BodyPosition {
  readonly segment: Segment;
  readonly offset: number;
}

/**
 * Adds a written run to the index and to the segment's summary (its future footer). The runs that
 * it replaces now count as dead bytes, by which the cleaner decides when to work.
 */
function noteWrittenRun(
  store: SegmentStore,
  record: StreamRecord,
  { segment, offset }: BodyPosition,
): void {
  const { firstIndex, term, entryCount, totalBytes: byteLength } = readRunHeader(record.body);
  const summary = must(segment.summary, 'the current segment has a summary');
  noteRun(summary, record, { firstIndex, term, entryCount, offset, byteLength });
  const { runs, stored } = partitionIn(store.partitions, record.partitionId, newPartition);
  const run = { firstIndex, segmentNumber: segment.number, offset, byteLength };
  noteLive(store, run);
  if (record.isMoved === true) {
    noteDead(store, [replaceRun(runs, run)]);
    return;
  }
  // `stored` is still the state before the batch.
  if (firstIndex <= stored.lastIndex) noteCut(segment.cuts, record.partitionId, firstIndex);
  noteDead(store, removeFrom(runs, firstIndex));
  addPlacedRun(runs, run);
}

/** Updates the summary and the index in memory for a record that is not a run. */
function noteWritten(
  store: SegmentStore,
  record: StreamRecord,
  { segment, offset }: BodyPosition,
): void {
  const { kind, partitionId, body, dropsLog = false } = record;
  const summary = must(segment.summary, 'the current segment has a summary');
  const segmentNumber = segment.number;
  if (kind === StreamKind.closed) return;
  if (kind === StreamKind.metadata) {
    const { name, value } = must(record.metadata, 'the record was made with its content');
    summary.metadata.set(name, value);
    if (value === undefined) store.metadata.delete(name);
    else store.metadata.set(name, { record: value, segmentNumber });
    return;
  }
  noteRecord(summary, { kind, partitionId, dropsLog, isMoved: false, bodyOffset: offset }, body);
  const partition = partitionIn(store.partitions, partitionId, newPartition);
  if (kind === StreamKind.hardState) partition.hardStateAt = segmentNumber;
  if (kind === StreamKind.compaction || dropsLog) partition.compactionAt = segmentNumber;
  if (kind !== StreamKind.base) return;
  const { index, term } = decodeBase(body);
  partition.base = { index, term, byteLength: body.byteLength, segmentNumber, offset };
  if (!dropsLog) return;
  noteCut(segment.cuts, partitionId, wholeLogCut);
  noteDead(store, removeFrom(partition.runs, 0));
}
