// Frees the disk space of the segment store. The logs of all partitions share one series of
// append-only files (segments), which can be removed only from oldest to newest. A record is dead
// once it is compacted or replaced, and live until then. Without this file, a few live records of a
// rarely written partition would keep old segments on the disk forever.
//
// When more than half of the data is dead, the oldest segment becomes the victim. Its live records,
// the survivors, are read in the background (`clean`). Their copies, the moves, are appended to the
// newest segment, a chunk with each batch (`planMoves`). When the last copy is synced, the victim
// is retired: its file is removed, or kept as the spare, which a later segment reuses.

import { must } from '../../base/assert.ts';
import { isKommanderError } from '../../base/errors.ts';
import { decodeRun } from '../../ports/run.ts';
import type { PartitionId, WalEvents } from '../../ports/wal.ts';
import { decodeOrThrowCorrupt } from '../engine/damage.ts';
import { decodeBase, encodeCompactionMark, encodeHardState } from '../engine/record.ts';
import { runOf } from '../engine/run-index.ts';
import type { StoreEvents } from '../engine/store-shell.ts';
import { readingAhead } from '../files/files.ts';
import { segmentName } from './names.ts';
import { metadataRecord, recordBytes, StreamKind, type StreamRecord } from './record.ts';
import { freeBytesMin, retireOldest } from './room.ts';
import { readFrom, type Segment, type SegmentStore } from './store.ts';

/** Copying begins when dead data exceeds live data by more than this many segments, plus one. */
const deadSegmentsMax = 2;
/**
 * The same limit for an oldest segment that is wholly dead while there already is a spare file.
 * Such a segment is left to wait until it can become the spare, because reusing a file takes half
 * the disk traffic of a new one. A checkpoint of the default size frees this many segments at once.
 * On a disk that is nearly full, no segment waits.
 */
const idleSegmentsMax = 5;
/** Bytes moved with one batch: as many as the batch has, but within these limits. */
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
  /** The segment whose live records are being moved out: always the oldest one. */
  victim: Segment | undefined;
  /**
   * What was live in the victim at the beginning and has not been read yet. In reverse order: the
   * last element is next.
   */
  unreadSurvivors: Survivor[];
  /**
   * The next survivor, if it is damaged. Copying it would hide the damage, so the victim stays
   * until that survivor is no longer needed.
   */
  damagedSurvivor: Survivor | undefined;
  /** What was read and can be written with the next batch. */
  moves: Move[];
  /** The read in progress. */
  pendingRead: Promise<void> | undefined;
  /** The batch with the last copy. Once this batch is synced, the victim is removed. */
  emptyAtBatch: number | undefined;
  /** The file of the last victim is being removed or turned into the spare file. */
  isRetiring: boolean;
}

export function newCleaner(): Cleaner {
  return {
    victim: undefined,
    unreadSurvivors: [],
    damagedSurvivor: undefined,
    moves: [],
    pendingRead: undefined,
    emptyAtBatch: undefined,
    isRetiring: false,
  };
}

/**
 * Called after each batch. Retires a victim whose copies are all synced, chooses the next victim,
 * and starts to read more survivors, as far as each of these is due.
 */
export function clean(store: SegmentStore, cleaner: Cleaner, events: StoreEvents): void {
  const { emptyAtBatch } = cleaner;
  if (emptyAtBatch !== undefined && emptyAtBatch <= store.syncedBatch) {
    cleaner.isRetiring = true;
    retireOldest(store).then(
      () => {
        cleaner.isRetiring = false;
      },
      (cause: unknown) => events.failed(cause),
    );
    cleaner.victim = undefined;
    cleaner.emptyAtBatch = undefined;
  }
  if (cleaner.victim === undefined) {
    if (!isWorthCleaning(store, cleaner)) return;
    const victim = must(store.segments[0], 'a store that is worth cleaning has segments');
    cleaner.victim = victim;
    cleaner.unreadSurvivors = survivorsOf(store, victim);
  }
  const isIdle = cleaner.pendingRead === undefined && cleaner.moves.length === 0;
  if (!isIdle || cleaner.unreadSurvivors.length === 0 || isBlockedByDamage(store, cleaner)) return;
  cleaner.pendingRead = readNextSurvivors(store, cleaner, events)
    .catch((cause: unknown) => events.failed(cause))
    .finally(() => {
      cleaner.pendingRead = undefined;
    });
}

/** Whether the damaged survivor is still needed. */
function isBlockedByDamage(store: SegmentStore, cleaner: Cleaner): boolean {
  const { damagedSurvivor, victim } = cleaner;
  if (damagedSurvivor === undefined || victim === undefined) return false;
  if (isAlive(store, damagedSurvivor, victim.number)) return true;
  cleaner.damagedSurvivor = undefined;
  return false;
}

function isWorthCleaning(store: SegmentStore, { isRetiring }: Cleaner): boolean {
  const { segments, segmentBytes, totalBytes, liveBytes, hasSpareFile } = store;
  const oldest = segments[0];
  if (oldest === undefined || segments.length < 2) return false;
  const deadBytes = totalBytes - liveBytes;
  if (oldest.liveBytes > 0) return deadBytes > liveBytes + (deadSegmentsMax + 1) * segmentBytes;
  // The oldest segment has no live entries. Take it now if its file is needed as the spare.
  if (!hasSpareFile && !isRetiring) return true;
  const idleBytesMax = (idleSegmentsMax + 1) * segmentBytes;
  const isDiskTight = (store.files.freeBytes?.() ?? Infinity) < freeBytesMin + idleBytesMax;
  return isDiskTight || deadBytes > liveBytes + idleBytesMax;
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

async function readNextSurvivors(
  store: SegmentStore,
  cleaner: Cleaner,
  events: WalEvents,
): Promise<void> {
  const { number } = must(cleaner.victim, 'something is being emptied');
  let bytes = 0;
  // Many survivors share one read, because on a busy node each read takes a turn of the event loop.
  const readNext = readingAhead((range) => readFrom(store, number, range), movedBytesMax);
  while (cleaner.unreadSurvivors.length > 0 && bytes < movedBytesMax) {
    const survivor = must(cleaner.unreadSurvivors.pop(), 'there is one');
    if (!isAlive(store, survivor, number)) continue;
    const { partitionId, offset, byteLength } = survivor;
    const read = await readNext({ position: offset, byteLength });
    try {
      checkSurvivor(survivor, read, segmentName(number));
    } catch (error) {
      if (!isKommanderError(error, 'WAL_CORRUPT')) throw error;
      cleaner.unreadSurvivors.push(survivor);
      cleaner.damagedSurvivor = survivor;
      events.damaged(partitionId, error);
      return;
    }
    // The bytes are copied, because a view would keep the dead bytes around them in memory.
    cleaner.moves.push({ survivor, bytes: read.slice() });
    bytes += byteLength;
  }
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

/** Copies of live records that are written together with a batch, ahead of its own records. */
export interface PlannedMoves {
  readonly records: readonly StreamRecord[];
  /** How many of the cleaner's moves are done, or no longer needed. */
  readonly doneCount: number;
  /** After these copies, nothing in the victim is needed. */
  readonly isLast: boolean;
}

const noMoves: PlannedMoves = { records: [], doneCount: 0, isLast: false };

/**
 * Selects the copies for a batch of `batchBytes`. Changes nothing, because the batch may be
 * refused.
 */
export function planMoves(store: SegmentStore, cleaner: Cleaner, batchBytes: number): PlannedMoves {
  const { victim } = cleaner;
  if (victim === undefined || cleaner.pendingRead !== undefined) return noMoves;
  if (cleaner.emptyAtBatch !== undefined) return noMoves;
  const budget = Math.min(Math.max(movedBytesMin, batchBytes), movedBytesMax);
  const records: StreamRecord[] = [];
  let bytes = 0;
  let doneCount = 0;
  const add = (record: StreamRecord): void => {
    records.push(record);
    bytes += recordBytes(record.body.byteLength);
  };
  for (const { survivor, bytes: body } of cleaner.moves) {
    if (bytes >= budget) return { records, doneCount, isLast: false };
    doneCount += 1;
    const { kind, partitionId } = survivor;
    if (!isAlive(store, survivor, victim.number)) continue;
    add({ kind, partitionId, body, isMoved: kind === StreamKind.run });
  }
  if (cleaner.unreadSurvivors.length > 0) return { records, doneCount, isLast: false };
  for (const record of pinnedRecords(store, victim.number)) {
    if (bytes >= budget) return { records, doneCount, isLast: false };
    add(record);
  }
  return { records, doneCount, isLast: true };
}

/** Notes that the copies were written with the last batch. */
export function noteMoved(store: SegmentStore, cleaner: Cleaner, planned: PlannedMoves): void {
  if (planned.doneCount > 0) cleaner.moves.splice(0, planned.doneCount);
  if (planned.isLast) cleaner.emptyAtBatch = store.lastBatch;
}

/** Whether the index still points to this record, which may have been compacted or replaced. */
function isAlive(store: SegmentStore, survivor: Survivor, segmentNumber: number): boolean {
  const { kind, partitionId, index, offset } = survivor;
  const partition = must(store.partitions.get(partitionId), 'partitions stay');
  const { runs } = partition;
  const location = kind === StreamKind.base ? partition.base : runOf(runs, index);
  return location?.segmentNumber === segmentNumber && location.offset === offset;
}

/** The newest hard states, compaction marks and metadata that only this segment has. */
function* pinnedRecords(store: SegmentStore, segmentNumber: number): Iterable<StreamRecord> {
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
