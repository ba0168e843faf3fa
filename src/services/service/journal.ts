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
// A journal follows the rules of `journal-sweep.ts` from the entry on that gives it `marks.sweeps`,
// and until then those of `earlier/trim.ts`.

import { createHash } from 'node:crypto';
import { assert } from '../../base/assert.ts';
import { allHashes, update } from '../../base/hash-spans.ts';
import type { CommandEntry, JournalBounds } from '../definition.ts';
import { trimWithoutSweeps } from './earlier/trim.ts';
import { asReader } from './journal-readers.ts';
import { backlogLimitOf, sweepJournal, type TrimCause } from './journal-sweep.ts';
import { type Consumer, isJournalUpgraded, nextPosition, readKinds } from './journal-watermarks.ts';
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
    'Invariant: only an upgraded journal has failed records',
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
  const bounds = journalBoundsOf(version);
  if (marks.sweeps) for (const kind of readKinds) sweepJournal({ store, bounds, kind }, cause);
  else trimWithoutSweeps(store, bounds);
}

export function journalBoundsOf({
  definition: { journal = {} },
}: Version): Required<JournalBounds> {
  const { keptMs = defaultBounds.keptMs, keptBytes = defaultBounds.keptBytes } = journal;
  const { bytesMax = Math.max(defaultBounds.bytesMax, keptBytes) } = journal;
  return { keptMs, keptBytes, bytesMax };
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
 * Whether the leader should append an entry that trims. That is so while a sweep is under way, and
 * if a journal should begin to sweep. Beginning changes the stored format, and waits until the
 * earlier rules could soon do harm: by a long trim, at the limit, in a merge, or after a retry.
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
