// Frees the disk space of the segment store. The logs of all partitions share one series of
// append-only files (segments), which can be removed only from oldest to newest. A record is dead
// once it is compacted or replaced, and live until then. Without this file, a few live records of a
// rarely written partition would keep old segments on the disk forever.
//
// When too much of the data is dead, the oldest segment becomes the victim. Its live records, the
// survivors, are copied to the newest segment in short batches, which take turns with the callers'
// batches. When the last copy is synced, the victim is retired: its file is removed, or kept as the
// spare, which a later segment reuses. This goes on in the background until enough is freed.
// `cleaning-need.ts` decides when cleaning begins and ends.

import { must } from '../../base/assert.ts';
import { isKommanderError } from '../../base/errors.ts';
import { decodeRun } from '../../ports/run.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { decodeOrThrowCorrupt } from '../engine/damage.ts';
import { decodeBase, encodeCompactionMark, encodeHardState } from '../engine/record.ts';
import { runOf } from '../engine/run-index.ts';
import type { StoreEvents } from '../engine/store-shell.ts';
import { readingAhead } from '../files/files.ts';
import { appendBatch } from './append.ts';
import {
  behindBytesAfter,
  type CleaningNeed,
  isCleaningDue,
  newCleaningNeed,
  noteChanged,
  noteCopied,
} from './cleaning-need.ts';
import { segmentName } from './names.ts';
import { metadataRecord, recordBytes, StreamKind, type StreamRecord } from './record.ts';
import { prepareAhead, retireOldest, spaceNeededFor } from './room.ts';
import { readFrom, type Segment, type SegmentStore, syncLast } from './store.ts';

/** Bytes that are copied in one batch: as many as the cleaner is behind, within these limits. */
const movedBytesMin = 65_536;
const movedBytesMax = 1_048_576;

/**
 * A live record of the segment that is being emptied: a run (contiguous entries of one term) or a
 * base (the point from which a log is replayed).
 */
interface Survivor {
  readonly kind: typeof StreamKind.run | typeof StreamKind.base;
  readonly partitionId: PartitionId;
  /** First index of the run, or index of the base. */
  readonly index: number;
  readonly offset: number;
  readonly byteLength: number;
}

interface Move {
  readonly survivor: Survivor;
  readonly bytes: Uint8Array;
}

export interface Cleaner {
  /** The loop, while it runs. It never rejects. */
  running: Promise<void> | undefined;
  /** The store has failed or is being closed, so the loop ends after its present step. */
  isStopped: boolean;
  /** The end of the last write that has asked for its turn. It rejects if a write has failed. */
  lastTurn: Promise<unknown>;
  /** The survivors of the oldest segment that are not copied yet. The last element is next. */
  survivors: Survivor[] | undefined;
  /** Copying a damaged survivor would hide the damage, so its segment stays while it is needed. */
  damagedSurvivor: Survivor | undefined;
  /** How far the loop is behind the batches. A batch waits while this exceeds a segment. */
  behindBytes: number;
  /** Wakes the batch that waits. */
  onProgress: (() => void) | undefined;
  readonly need: CleaningNeed;
  /** Written since the last batch, for the statistics. */
  writtenBytes: number;
}

/** An open store with its cleaner. */
export interface CleanedStore {
  readonly segments: SegmentStore;
  readonly cleaner: Cleaner;
  readonly events: StoreEvents;
}

export function newCleaner(store: SegmentStore): Cleaner {
  return {
    running: undefined,
    isStopped: false,
    lastTurn: Promise.resolve(),
    survivors: undefined,
    damagedSurvivor: undefined,
    behindBytes: 0,
    onProgress: undefined,
    need: newCleaningNeed(store),
    writtenBytes: 0,
  };
}

/** Notes a batch of a caller. @returns the bytes that the cleaner has written since the last one */
export function noteBatch(
  { segments: store, cleaner }: CleanedStore,
  batch: { readonly writtenBytes: number; readonly liveBytesBefore: number },
): number {
  const changedBytes = batch.writtenBytes + Math.max(0, batch.liveBytesBefore - store.liveBytes);
  noteChanged(store, cleaner.need, changedBytes);
  cleaner.behindBytes = behindBytesAfter(store, cleaner.behindBytes, batch.writtenBytes);
  const { writtenBytes } = cleaner;
  cleaner.writtenBytes = 0;
  return writtenBytes;
}

/** Starts the loop if it has work. No batch may be under way. */
export function startCleaning(open: CleanedStore): void {
  const { cleaner } = open;
  if (cleaner.running !== undefined) return;
  if (isWorthCleaning(open)) cleaner.running = clean(open);
  else cleaner.behindBytes = 0;
}

/**
 * Runs the write of a caller's batch while the loop is running. Unless it is essential, such as a
 * vote, it first waits until the cleaner has caught up with the batches before it.
 */
export async function besideCleaner<Result>(
  { segments: store, cleaner }: CleanedStore,
  isEssential: boolean,
  write: () => Promise<Result>,
): Promise<Result> {
  while (!isEssential && cleaner.behindBytes > store.segmentBytes) {
    await new Promise<void>((resolve) => {
      cleaner.onProgress = resolve;
    });
  }
  return await inTurn(cleaner, write);
}

/** Runs one write at a time. After a write has failed, all later ones fail without being tried. */
function inTurn<Result>(cleaner: Cleaner, write: () => Promise<Result>): Promise<Result> {
  const done = cleaner.lastTurn.then(write);
  cleaner.lastTurn = done.catch((error: unknown) => {
    if (!isKommanderError(error, 'DISK_FULL')) throw error;
  });
  // The callers of the writes report the failure.
  cleaner.lastTurn.catch(() => {});
  return done;
}

/** The loop. On a full disk it ends, and the next batch starts it again, even if it is refused. */
async function clean(open: CleanedStore): Promise<void> {
  const { cleaner, events } = open;
  try {
    do await freeOldest(open);
    while (isWorthCleaning(open));
  } catch (error) {
    if (!isKommanderError(error, 'DISK_FULL')) events.failed(error);
  }
  cleaner.running = undefined;
  noteProgress(cleaner, cleaner.behindBytes);
}

function noteProgress(cleaner: Cleaner, bytes: number): void {
  cleaner.behindBytes = Math.max(0, cleaner.behindBytes - bytes);
  cleaner.onProgress?.();
  cleaner.onProgress = undefined;
}

function isWorthCleaning({ segments: store, cleaner }: CleanedStore): boolean {
  const { segments } = store;
  const oldest = segments[0];
  if (oldest === undefined || segments.length < 2 || cleaner.isStopped) return false;
  const { damagedSurvivor } = cleaner;
  if (damagedSurvivor !== undefined && isAlive(store, damagedSurvivor, oldest.number)) return false;
  return isCleaningDue(store, cleaner.need);
}

/** Retires the oldest segment, unless the cleaner is stopped or meets damage. @throws DISK_FULL */
async function freeOldest(open: CleanedStore): Promise<void> {
  const { segments: store, cleaner } = open;
  const victim = must(store.segments[0], 'a store that is worth cleaning has segments');
  const deadBytes = victim.byteLength - victim.liveBytes;
  cleaner.survivors ??= survivorsOf(store, victim);
  cleaner.damagedSurvivor = undefined;
  const { survivors } = cleaner;
  // Many survivors share one read, because on a busy node each read takes a turn of the event loop.
  const read = readingAhead((range) => readFrom(store, victim.number, range), movedBytesMax);
  while (survivors.length > 0) {
    const { moves, restCount } = await readMoves(open, read);
    if (cleaner.isStopped || cleaner.damagedSurvivor !== undefined) return;
    await inTurn(cleaner, () => writeCopies(open, copiesOf(store, moves, victim.number)));
    survivors.length = restCount;
  }
  let retiring: Promise<void> | undefined;
  while (retiring === undefined && !cleaner.isStopped) {
    await inTurn(cleaner, async () => {
      const pinned = pinnedRecords(store, victim.number, movedBytesOf(open));
      await writeCopies(open, pinned.records);
      if (pinned.hasMore) return;
      await recordFreed(store, victim);
      cleaner.survivors = undefined;
      // Batches need not wait for the removal, which waits for the reads of the file.
      retiring = retireOldest(store, cleaner.need.sweep === undefined);
    });
  }
  noteProgress(cleaner, deadBytes);
  await retiring;
}

function movedBytesOf({ segments: store, cleaner }: CleanedStore): number {
  const wantedBytes = Math.max(movedBytesMin, cleaner.behindBytes);
  // A batch that does not fit leaves the end of a segment unused.
  return Math.min(wantedBytes, movedBytesMax, store.segmentBytes >>> 4);
}

function survivorsOf(
  store: SegmentStore,
  { number: segmentNumber, liveBytes }: Segment,
): Survivor[] {
  const survivors: Survivor[] = [];
  for (const [partitionId, { runs, base }] of store.partitions) {
    if (base?.segmentNumber === segmentNumber) {
      survivors.push({ kind: StreamKind.base, partitionId, ...base });
    }
    if (liveBytes === 0) continue;
    const { firstIndex, segmentNumber: numbers, offset, byteLength } = runs.columns;
    for (let at = runs.head; at < numbers.length; at++) {
      if (numbers[at] !== segmentNumber) continue;
      survivors.push({
        kind: StreamKind.run,
        partitionId,
        index: firstIndex[at] as number,
        offset: offset[at] as number,
        byteLength: byteLength[at] as number,
      });
    }
  }
  return survivors.sort((a, b) => b.offset - a.offset);
}

/** Reads the next survivors, up to a damaged one. `restCount` survivors come after them. */
async function readMoves(
  open: CleanedStore,
  read: ReturnType<typeof readingAhead>,
): Promise<{ readonly moves: readonly Move[]; readonly restCount: number }> {
  const { segments: store, cleaner, events } = open;
  const { number } = must(store.segments[0], 'the victim is the oldest segment');
  const survivors = must(cleaner.survivors, 'they are listed first');
  const moves: Move[] = [];
  let restCount = survivors.length;
  for (let leftBytes = movedBytesOf(open); leftBytes > 0 && restCount > 0; restCount--) {
    const survivor = must(survivors[restCount - 1], 'there is one');
    if (!isAlive(store, survivor, number)) continue;
    const bytes = await read({ position: survivor.offset, byteLength: survivor.byteLength });
    try {
      checkSurvivor(survivor, bytes, segmentName(number));
    } catch (error) {
      if (!isKommanderError(error, 'WAL_CORRUPT')) throw error;
      cleaner.damagedSurvivor = survivor;
      events.damaged(survivor.partitionId, error);
      break;
    }
    moves.push({ survivor, bytes });
    leftBytes -= recordBytes(bytes.byteLength);
  }
  return { moves, restCount };
}

/**
 * Damaged data must not be copied: the new record would have a correct checksum.
 * @throws WAL_CORRUPT
 */
function checkSurvivor(survivor: Survivor, bytes: Uint8Array, file: string): void {
  const { kind, partitionId, index, offset } = survivor;
  const isRun = kind === StreamKind.run;
  const where = { partitionId, index, record: isRun ? 'run' : 'base', file, offset };
  decodeOrThrowCorrupt(where, () => (isRun ? decodeRun(bytes) : decodeBase(bytes)));
}

/** The records for those survivors that no batch has compacted or replaced since they were read. */
function copiesOf(
  store: SegmentStore,
  moves: readonly Move[],
  segmentNumber: number,
): StreamRecord[] {
  return moves
    .filter(({ survivor }) => isAlive(store, survivor, segmentNumber))
    .map(({ survivor: { kind, partitionId }, bytes: body }) => ({
      kind,
      partitionId,
      body,
      isMoved: kind === StreamKind.run,
    }));
}

/** @throws DISK_FULL */
async function writeCopies(open: CleanedStore, records: readonly StreamRecord[]): Promise<void> {
  const { segments: store, cleaner, events } = open;
  if (records.length === 0) return;
  const restBytes = must(store.segments[0], 'the victim is the oldest segment').liveBytes;
  // The reserve is for votes, so it is lent only to copies that are about to free a segment.
  const need = spaceNeededFor(records, false);
  beginWrite(store);
  const mayUseReserve = restBytes <= need.roomBytes;
  const byteLength = await appendBatch(store, records, { ...need, mayUseReserve, restBytes });
  prepareAhead(store, events);
  noteCopied(cleaner.need, byteLength);
  cleaner.writtenBytes += byteLength;
  noteProgress(cleaner, byteLength);
}

/** Says durably that the victim is not needed, so that its absence is no loss. @throws DISK_FULL */
async function recordFreed(store: SegmentStore, victim: Segment): Promise<void> {
  store.oldestNeeded = victim.number + 1;
  beginWrite(store);
  await appendBatch(store, [], spaceNeededFor([], true));
  await syncLast(store);
}

/** The cleaner writes outside of any call, so it checks the lock of the directory itself. */
function beginWrite({ files }: SegmentStore): void {
  files.checkClaim?.();
  files._setUrgent?.(false);
}

/** Whether the index still points to this record, which may have been compacted or replaced. */
function isAlive(store: SegmentStore, survivor: Survivor, segmentNumber: number): boolean {
  const { kind, partitionId, index, offset } = survivor;
  const partition = must(store.partitions.get(partitionId), 'partitions stay');
  const { runs } = partition;
  const location = kind === StreamKind.base ? partition.base : runOf(runs, index);
  return location?.segmentNumber === segmentNumber && location.offset === offset;
}

/**
 * The first of the newest hard states, compaction marks and metadata that only this segment has.
 */
function pinnedRecords(
  store: SegmentStore,
  segmentNumber: number,
  bytesMax: number,
): { readonly records: readonly StreamRecord[]; readonly hasMore: boolean } {
  const records: StreamRecord[] = [];
  let bytes = 0;
  for (const record of allPinnedRecords(store, segmentNumber)) {
    if (bytes >= bytesMax) return { records, hasMore: true };
    records.push(record);
    bytes += recordBytes(record.body.byteLength);
  }
  return { records, hasMore: false };
}

function* allPinnedRecords(store: SegmentStore, segmentNumber: number): Iterable<StreamRecord> {
  for (const [name, { record, segmentNumber: at }] of store.metadata) {
    if (at !== segmentNumber) continue;
    yield metadataRecord(name, record);
  }
  for (const [partitionId, { stored, hardStateAt, compactionAt }] of store.partitions) {
    if (hardStateAt === segmentNumber) {
      yield { kind: StreamKind.hardState, partitionId, body: encodeHardState(stored.hardState) };
    }
    if (compactionAt === segmentNumber) {
      const mark = { index: stored.compactedIndex, term: stored.compactedTerm };
      yield { kind: StreamKind.compaction, partitionId, body: encodeCompactionMark(mark) };
    }
  }
}
