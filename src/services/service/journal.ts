// The journal stores a partition's events and refusals for subscribers. This file appends records,
// and enforces the retention limits of the partition's version. Every replica drops the same
// records at the same entry.
//
// A record is dropped when it is older than `keptMs`, the journal has more than `keptBytes`, and no
// *consumer* (a durable cursor, stored in `header.marks`) holds it by not having read it yet. Above
// `bytesMax`, the journal is *full*, and drops recent and held records too. But a consumer may
// *guard* its unread records: they are then never dropped, and commands are refused instead. An
// *upgraded* journal, one in the newer format, applies these limits to events and refusals
// separately.
//
// `trim` has the rules of releases up to generation 13, by which their logs replay. A journal
// follows those of `journal-sweep.ts` from the entry on that gives it `marks.sweeps`.

import { createHash } from 'node:crypto';
import { assert } from '../../base/assert.ts';
import { allHashes, update } from '../../base/hash-spans.ts';
import type { CommandEntry, JournalBounds } from '../definition.ts';
import { asReader } from './journal-readers.ts';
import { backlogLimitOf, sweepJournal, sweepLimits, type TrimCause } from './journal-sweep.ts';
import { recordBytes } from './journal-tally.ts';
import {
  type Consumer,
  forgetGaps,
  isJournalUpgraded,
  type Marks,
  nextPosition,
  noteDropped,
  type ReadKind,
  readKinds,
} from './journal-watermarks.ts';
import { failedName } from './message-formats.ts';
import type { JournalRecord, ServiceStore } from './store.ts';
import type { Version } from './versions.ts';

const defaultBounds = { keptMs: 60_000, keptBytes: 262_144, bytesMax: 16_777_216 } as const;

/**
 * The calls of handlers may fill a journal to this multiple of `bytesMax`. They emit events too,
 * which come after the backlog, and may be larger than those that were handled.
 */
export const handlersFactor = 8;

export function addRecord(
  store: ServiceStore,
  { version, entry }: { readonly version: Version; readonly entry: CommandEntry },
  { key, kind, name, data, again }: Omit<JournalRecord, 'position' | 'timeMs'>,
): void {
  const { marks, timeMs } = store.header;
  assert(
    kind !== 'failed' || isJournalUpgraded(marks),
    'Invariant: earlier releases know every record',
  );
  // The first record gives the journal its id, by which a cursor from another cluster is detected.
  if (marks.origins.some(({ value }) => value === 0))
    update(marks.origins, allHashes, (origin) => origin || originOf(entry));
  trimJournal(store, version, 'other');
  const position = nextPosition(marks, entry.index);
  const record = { position, key, timeMs, kind, name, data };
  store.journal.append(again === undefined ? record : { ...record, again });
}

function originOf({ partitionId, index, timestamp }: CommandEntry): number {
  const seed = ['origin', partitionId, index, timestamp].join();
  return 1 + createHash('sha256').update(seed).digest().readUInt32BE();
}

/** Drops the oldest records, as far as the bounds and the consumers allow or demand. */
export function trimJournal(store: ServiceStore, version: Version, cause: TrimCause): void {
  const { marks } = store.header;
  const { trimAtMs } = marks;
  const bounds = journalBoundsOf(version);
  if (marks.sweeps) for (const kind of readKinds) sweepJournal({ store, bounds, kind }, cause);
  else if (typeof trimAtMs === 'number') marks.trimAtMs = trim(store, bounds, { trimAtMs });
  else
    for (const kind of readKinds)
      trimAtMs[kind] = trim(store, bounds, { trimAtMs: trimAtMs[kind], kind });
}

/** Trims one kind, or both before the journal is upgraded. @returns the next `trimAtMs` */
function trim(
  { header, journal }: ServiceStore,
  { keptMs, keptBytes, bytesMax }: Required<JournalBounds>,
  { trimAtMs, kind }: { readonly trimAtMs: number; readonly kind?: ReadKind },
): number {
  const { marks, timeMs, messages } = header;
  const unsentBytes = messages === undefined ? 0 : journal.tally.bytes.message;
  let byteCount = kind === undefined ? journal.byteCount - unsentBytes : journal.tally.bytes[kind];
  const isFull = byteCount > bytesMax;
  if (!isFull && (byteCount <= keptBytes || timeMs < trimAtMs)) return trimAtMs;
  // A full journal is trimmed to 7/8 of its limit, even if that drops recent or held records.
  const targetBytes = isFull ? bytesMax - bytesMax / 8 : bytesMax;
  const heldAfter = heldPosition(marks);
  const guardedAfter = Math.min(...marks.consumers.map((it) => guardedPosition(marks, it, kind)));
  const lastDropped = { event: 0, refusal: 0, failed: 0 };
  let droppedThrough = 0;
  for (const record of journal.recordsAfter(0, kind)) {
    if (record.kind === 'message') continue;
    const isRetained =
      byteCount <= keptBytes || record.timeMs + keptMs > timeMs || record.position > heldAfter;
    // After a merge, several records may have one position. They are dropped together.
    if (isRetained && byteCount <= targetBytes && record.position > droppedThrough) break;
    if (record.position > guardedAfter) break;
    droppedThrough = record.position;
    lastDropped[record.kind] = droppedThrough;
    byteCount -= recordBytes(record);
  }
  assert(byteCount >= 0, 'Invariant: the journal counts its bytes');
  assert(droppedThrough <= marks.lastPosition, 'Invariant: no record is above lastPosition');
  if (droppedThrough > 0) {
    for (const each of readKinds)
      if (lastDropped[each] > 0) journal.dropThrough(droppedThrough, each);
    noteDropped(marks.droppedEvents, allHashes, lastDropped.event);
    noteDropped(marks.droppedRefusals, allHashes, lastDropped.refusal);
    forgetGaps(marks, lastDropped.event);
  }
  return timeMs + Math.min(keptMs, sweepLimits.pauseMs);
}

export function journalBoundsOf({
  definition: { journal = {} },
}: Version): Required<JournalBounds> {
  const { keptMs = defaultBounds.keptMs, keptBytes = defaultBounds.keptBytes } = journal;
  const { bytesMax = Math.max(defaultBounds.bytesMax, keptBytes) } = journal;
  return { keptMs, keptBytes, bytesMax };
}

/** Some consumer has yet to read the events above this position. */
function heldPosition(marks: Marks): number {
  return Math.min(...marks.consumers.map((it) => asReader(marks, it, 'event').lowest));
}

/** For the sake of this consumer, no record of the kind above this position is dropped. */
function guardedPosition(marks: Marks, consumer: Consumer, kind: ReadKind | undefined): number {
  if (kind === undefined || !consumer.guarded?.includes(kind)) return Number.POSITIVE_INFINITY;
  return asReader(marks, consumer, kind).lowest;
}

/** Whether the records that a consumer guards fill the journal. */
export function isBlocking(store: ServiceStore, version: Version, consumer: Consumer): boolean {
  const { header, journal } = store;
  for (const kind of consumer.guarded ?? []) {
    const trimming = header.marks.sweeps?.[kind];
    const { bytesMax } = journalBoundsOf(version);
    const limit = trimming ? backlogLimitOf(trimming, bytesMax) : bytesMax;
    if (journal.tally.bytes[kind] <= limit) continue;
    if (trimming?.excess.some(({ name, bytes }) => name === consumer.name && bytes > limit))
      return true;
    const { lowest, highest } = asReader(header.marks, consumer, kind);
    const [oldest] = journal.recordsAfter(0, kind);
    if (oldest && oldest.position > (trimming ? highest : lowest)) return true;
  }
  return false;
}

/**
 * The consumer whose backlog blocks all commands, if any. Changes to an in-memory state cannot be
 * rolled back, so every command is refused before it runs, even one that would emit nothing.
 */
export function blockingConsumerOf(store: ServiceStore, version: Version): Consumer | undefined {
  for (const consumer of store.header.marks.consumers)
    if (consumer.guarded !== undefined && isBlocking(store, version, consumer)) return consumer;
  return undefined;
}

/** Whether the calls of consumers' handlers may still pass a journal that is full. */
export function hasRoomForHandlers({ journal }: ServiceStore, version: Version): boolean {
  const { event, refusal } = journal.tally.bytes;
  return Math.max(event, refusal) <= handlersFactor * journalBoundsOf(version).bytesMax;
}

/**
 * Whether refusals take so much space that a journal in the format of earlier releases should be
 * upgraded. That prevents a downgrade to such a release, and so is not done without need.
 */
export function isCrowdedByRefusals({ journal }: ServiceStore, version: Version): boolean {
  const crowdingBytes = journalBoundsOf(version).bytesMax / 16;
  return journal.byteCount > crowdingBytes && journal.tally.bytes.refusal > crowdingBytes;
}

/**
 * Whether the leader should append an entry that trims. That is so while a sweep is under way, and
 * if a journal should begin to sweep. Beginning prevents a downgrade, so it waits until the earlier
 * rules could soon do harm: by a long trim, at the limit, in a merge, or after a retry.
 */
export function isSweepWanted({ header, journal }: ServiceStore, version: Version): boolean {
  const { sweeps } = header.marks;
  if (sweeps !== undefined) return readKinds.some((kind) => sweeps[kind].sweep !== null);
  if (journal.byteCount === 0) return false;
  const largeBytes = Math.min(journalBoundsOf(version).bytesMax, defaultBounds.bytesMax) / 8;
  if (!isJournalUpgraded(header.marks)) return journal.byteCount > largeBytes;
  const { bytes, failedCounts } = journal.tally;
  const hasDeadLetters = failedCounts.size > Number(failedCounts.has(failedName));
  return hasDeadLetters || bytes.event + bytes.refusal > largeBytes;
}
