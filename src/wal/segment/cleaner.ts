// Frees the disk space of the segment store. The logs of all partitions share one series of
// append-only files (segments), which can be removed only as a whole. A record is dead once it is
// compacted or replaced, and live until then. Without this file, a few live records of a rarely
// written partition would keep old segments on the disk forever.
//
// When too much of the data is dead, one segment becomes the victim. Its live records, the
// survivors, are copied to the newest segment in short batches, which take turns with the callers'
// batches. When the last copy is synced, the victim is retired: its file is removed, or kept as the
// spare, which a later segment reuses. This goes on in the background until enough is freed.
// `cleaning-need.ts` decides when cleaning begins and ends.

import { must } from '../../base/assert.ts';
import { isKommanderError } from '../../base/errors.ts';
import { decodeRun, readRunHeader } from '../../ports/run.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { decodeOrThrowCorrupt } from '../engine/damage.ts';
import { decodeBase, encodeCompactionMark, encodeHardState } from '../engine/record.ts';
import { positionsOf, runOf } from '../engine/run-index.ts';
import { shortenedRun } from '../engine/run-rows.ts';
import type { StoreEvents } from '../engine/store-shell.ts';
import { type ReadBytes, readingAhead } from '../files/files.ts';
import { appendBatch } from './append.ts';
import {
  behindBytesAfter,
  type CleaningNeed,
  newCleaningNeed,
  nextVictim,
  noteChanged,
  noteCopied,
} from './cleaning-need.ts';
import { runsOfExtent } from './extents.ts';
import { segmentName } from './names.ts';
import { metadataRecord, recordBytes, StreamKind, type StreamRecord } from './record.ts';
import { retireBetween, retireOldest } from './retire.ts';
import { prepareAhead, roomBytesMaxOf, spaceNeededFor } from './room.ts';
import { readFrom, type Segment, type SegmentStore, syncLast } from './store.ts';
import { extentsIn, type ReadExtent, unfoldExtents } from './store-extents.ts';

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

/** A victim, and its survivors that are not copied yet. The last element is next. */
interface Emptying {
  readonly victim: Segment;
  readonly survivors: Survivor[];
}

export interface Cleaner {
  /** The loop, while it runs. It never rejects. */
  running: Promise<void> | undefined;
  /** The store has failed or is being closed, so the loop ends after its present step. */
  isStopped: boolean;
  /** The end of the last write that has asked for its turn. It rejects if a write has failed. */
  lastTurn: Promise<unknown>;
  emptying: Emptying | undefined;
  /** Copying a damaged survivor would hide the damage, so its segment stays while it is needed. */
  readonly damagedSurvivors: Map<Segment, Survivor>;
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
    emptying: undefined,
    damagedSurvivors: new Map(),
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
  cleaner.behindBytes = behindBytesAfter(store, cleaner, batch.writtenBytes);
  const { writtenBytes } = cleaner;
  cleaner.writtenBytes = 0;
  return writtenBytes;
}

/** Starts the loop if it has work. No batch may be under way. */
export function startCleaning(open: CleanedStore): void {
  const { cleaner } = open;
  if (cleaner.running !== undefined) return;
  const victim = victimOf(open);
  if (victim !== undefined) cleaner.running = clean(open, victim);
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
async function clean(open: CleanedStore, first: Segment): Promise<void> {
  const { cleaner, events } = open;
  try {
    let victim: Segment | undefined = first;
    do victim = (await freeSegment(open, victim)) ? victimOf(open) : victimWithoutTombstone(open);
    while (victim !== undefined);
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

function victimOf(open: CleanedStore): Segment | undefined {
  const { segments: store, cleaner } = open;
  if (store.segments.length < 2 || cleaner.isStopped) return undefined;
  return nextVictim(store, cleaner.need, damagedSegments(open));
}

/** The oldest segment needs no new file, so it may free a disk that has no block left. */
function victimWithoutTombstone(open: CleanedStore): Segment | undefined {
  const { segments: store, cleaner } = open;
  const oldest = must(store.segments[0], 'a segment precedes the victim');
  if (cleaner.isStopped || damagedSegments(open).includes(oldest)) return undefined;
  return oldest.liveBytes <= roomBytesMaxOf(store) ? oldest : undefined;
}

const noSegments: readonly Segment[] = [];

/** The segments in which a damaged record is still needed. */
function damagedSegments({ segments: store, cleaner }: CleanedStore): readonly Segment[] {
  const { damagedSurvivors } = cleaner;
  if (damagedSurvivors.size === 0) return noSegments;
  for (const [segment, survivor] of damagedSurvivors)
    if (!isAlive(store, survivor, segment.number)) damagedSurvivors.delete(segment);
  return [...damagedSurvivors.keys()];
}

/**
 * Retires the segment, unless the cleaner is stopped or meets damage.
 *
 * @returns false if the disk had no space for its tombstone
 * @throws DISK_FULL it had none for the copies
 */
async function freeSegment(open: CleanedStore, victim: Segment): Promise<boolean> {
  const { segments: store, cleaner } = open;
  const deadBytes = victim.byteLength - victim.liveBytes;
  // Many survivors share one read, because on a busy node each read takes a turn of the event loop.
  const read = readingAhead((range) => readFrom(store, victim, range), movedBytesMax);
  if (cleaner.emptying?.victim !== victim) {
    if (victim.extents !== undefined && !(await tryUnfold(open, victim, read))) return true;
    cleaner.emptying = { victim, survivors: survivorsOf(store, victim) };
  }
  const { emptying } = cleaner;
  while (emptying.survivors.length > 0) {
    const { moves, restCount } = await readMoves(open, emptying, read);
    if (cleaner.isStopped || cleaner.damagedSurvivors.has(victim)) return true;
    await inTurn(cleaner, () => writeCopies(open, victim, copiesOf(store, moves, victim.number)));
    emptying.survivors.length = restCount;
  }
  let retiring: Promise<boolean> | undefined;
  while (retiring === undefined && !cleaner.isStopped) {
    await inTurn(cleaner, async () => {
      const pinned = pinnedRecords(store, victim.number, movedBytesOf(open));
      await writeCopies(open, victim, pinned.records);
      if (pinned.hasMore) return;
      const isOldest = victim === store.segments[0];
      beginWrite(store);
      if (isOldest) await recordOldestFreed(store);
      if (store.syncedBatch < store.lastBatch) await syncLast(store);
      cleaner.emptying = undefined;
      // Batches need not wait for the removal, which waits for the reads of the file.
      const mayKeepFile = cleaner.need.sweep === undefined;
      retiring = isOldest
        ? retireOldest(store, mayKeepFile).then(() => true)
        : retireBetween(store, victim, mayKeepFile);
    });
  }
  noteProgress(cleaner, deadBytes);
  return (await retiring) ?? true;
}

/** Turns the victim's extents into runs. @returns false if one cannot be read */
async function tryUnfold(open: CleanedStore, victim: Segment, read: ReadBytes): Promise<boolean> {
  const { segments: store, cleaner } = open;
  const extents: ReadExtent[] = [];
  for (const extent of extentsIn(store, victim)) {
    try {
      extents.push({ ...extent, runs: await runsOfExtent(victim, extent, read) });
    } catch (error) {
      const { partitionId, firstIndex: index, offset } = extent;
      noteDamage(
        open,
        victim,
        { kind: StreamKind.run, partitionId, index, offset, byteLength: 0 },
        error,
      );
      return false;
    }
  }
  if (extents.length > 0)
    await inTurn(cleaner, async () => unfoldExtents(store, victim.number, extents));
  return true;
}

/** Reports a survivor that cannot be read. Throws `error` unless it is WAL_CORRUPT. */
function noteDamage(
  { cleaner, events }: CleanedStore,
  victim: Segment,
  survivor: Survivor,
  error: unknown,
): void {
  if (!isKommanderError(error, 'WAL_CORRUPT')) throw error;
  cleaner.damagedSurvivors.set(victim, survivor);
  events.damaged(survivor.partitionId, error);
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
  { victim, survivors }: Emptying,
  read: ReadBytes,
): Promise<{ readonly moves: readonly Move[]; readonly restCount: number }> {
  const { segments: store } = open;
  const { number } = victim;
  const moves: Move[] = [];
  let restCount = survivors.length;
  for (let leftBytes = movedBytesOf(open); leftBytes > 0 && restCount > 0; restCount--) {
    const survivor = must(survivors[restCount - 1], 'there is one');
    if (!isAlive(store, survivor, number)) continue;
    const bytes = await read({ position: survivor.offset, byteLength: survivor.byteLength });
    try {
      checkSurvivor(survivor, bytes, segmentName(number));
    } catch (error) {
      noteDamage(open, victim, survivor, error);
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
    .map((move) => {
      const { kind, partitionId } = move.survivor;
      const isMoved = kind === StreamKind.run;
      const body = isMoved && store.hasLastingLogs ? withoutReplaced(store, move) : move.bytes;
      return { kind, partitionId, body, isMoved };
    });
}

/** A run without its overwritten end, because the copy may outlast all that shows that end. */
function withoutReplaced(store: SegmentStore, { survivor, bytes }: Move): Uint8Array {
  const { partitionId, index } = survivor;
  const { runs, stored } = must(store.partitions.get(partitionId), 'partitions stay');
  const { end } = positionsOf(runs, { fromIndex: index, endIndex: index + 1 });
  const endIndex = runs.columns.firstIndex[end] ?? stored.lastIndex + 1;
  const isWhole = index + readRunHeader(bytes).entryCount <= endIndex;
  return isWhole ? bytes : shortenedRun(decodeRun(bytes), endIndex);
}

/** @throws DISK_FULL */
async function writeCopies(
  open: CleanedStore,
  victim: Segment,
  records: readonly StreamRecord[],
): Promise<void> {
  const { segments: store, cleaner, events } = open;
  if (records.length === 0) return;
  const restBytes = victim.liveBytes;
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

/** Says that the oldest segment is not needed, so that its absence is no loss. @throws DISK_FULL */
async function recordOldestFreed(store: SegmentStore): Promise<void> {
  store.oldestNeeded = must(store.segments[1], 'the last segment is written').number;
  await appendBatch(store, [], spaceNeededFor([], true));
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
