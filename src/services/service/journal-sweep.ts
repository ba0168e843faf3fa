// Trims a journal once it has `marks.sweeps`. A *sweep* walks through the events, or through the
// refusals, from the oldest on. It drops those that no consumer needs and that the bounds do not
// keep. It passes over a record that a consumer has left behind, for example because its key waits
// for another attempt, and ends at the first record that a consumer has not reached.
//
// A consumer loses records only if those that it has not handled exceed `bytesMax`. A sweep runs in
// steps of a bounded size, and its progress is in `header.marks`, so all replicas drop the same
// records at the same entry (docs/internals/sessions-and-feeds.md#trimming).

import { assert, must } from '../../base/assert.ts';
import { allHashes, overlay, uniformSpans } from '../../base/hash-spans.ts';
import { hashOfKey } from '../../cluster/hash-ranges.ts';
import type { JournalBounds } from '../definition.ts';
import { asReader, needs, type Reader } from './journal-readers.ts';
import { recordBytes } from './journal-tally.ts';
import {
  forgetGaps,
  type Marks,
  type ReadKind,
  type Sweep,
  type Trimming,
} from './journal-watermarks.ts';
import type { JournalRecord, ServiceStore } from './store.ts';

export const sweepLimits = {
  /** What one step reads of its own kind of records. */
  stepBytes: 524_288,
  /** The positions that it covers, because it must also read past the records of other kinds. */
  stepPositions: 8_192,
  /** Each appended byte pays for reading this many, so that sweeps keep up with appends. */
  pace: 4,
  /** Throttles trimming: in SQLite, a look at the oldest record at each append costs a query. */
  pauseMs: 1_000,
} as const;

/**
 * Why the journal is asked to trim: what a consumer needs has changed, the leader has appended an
 * entry to continue a sweep, or something else has happened, such as an append.
 */
export type TrimCause = 'consumer' | 'leader' | 'other';

/** The records of one kind in one journal. */
interface Swept {
  readonly store: ServiceStore;
  readonly bounds: Required<JournalBounds>;
  readonly kind: ReadKind;
}

/** What one step decides. */
interface Step extends Swept {
  readonly sweep: Sweep;
  readonly readers: readonly Reader[];
  /** The readers that lose records, because they have more unhandled ones than the limit. */
  readonly dismissed: Set<Reader>;
  readonly dropped: JournalRecord[];
  /** The position of the last dropped record that a cursor could miss. */
  lastMissed: number;
}

/** How many unhandled bytes a consumer may have. */
export function backlogLimitOf({ extraBytes }: Trimming, bytesMax: number): number {
  return bytesMax + extraBytes;
}

/** Makes one step, if one is due. */
export function sweepJournal(swept: Swept, cause: TrimCause): void {
  const { store, bounds, kind } = swept;
  const trimming = trimmingOf(swept);
  const bytes = store.journal.tally.bytes[kind];
  trimming.extraBytes = bytes > reducedBytesOf(bounds) ? Math.min(trimming.extraBytes, bytes) : 0;
  if (cause === 'consumer' && trimming.sweep !== null) trimming.sweep.isOutdated = true;
  if (!isStepDue(swept, cause)) return;
  trimming.sweep ??= newSweep(swept);
  const { sweep, excess } = trimming;
  const { marks } = store.header;
  const limit = backlogLimitOf(trimming, bounds.bytesMax);
  const readers = marks.consumers.map((consumer) => asReader(marks, consumer, kind));
  const exceeds = ({ name, isGuarded }: Reader): boolean =>
    !isGuarded && excess.some((it) => it.name === name && it.bytes > limit);
  const dismissed = new Set(readers.filter(exceeds));
  const step: Step = { ...swept, sweep, readers, dismissed, dropped: [], lastMissed: 0 };
  const isFinished = walk(step, limit);
  dropRecords(step);
  if (isFinished) finishSweep(step, limit);
  const owedBytes = trimming.sweep === null ? sweep.passedBytes : sweepLimits.stepBytes;
  trimming.dueBytes = store.journal.tally.bytes[kind] + Math.floor(owedBytes / sweepLimits.pace);
}

function trimmingOf({ store, kind }: Swept): Trimming {
  return must(store.header.marks.sweeps, 'the journal has begun to sweep')[kind];
}

function trimTimesOf({ trimAtMs }: Marks): Record<ReadKind, number> {
  assert(typeof trimAtMs !== 'number', 'Invariant: a journal that sweeps is upgraded');
  return trimAtMs;
}

/** A full journal drops recent records until it has this size, so that it is not full at once. */
function reducedBytesOf({ bytesMax }: Required<JournalBounds>): number {
  return bytesMax - bytesMax / 8;
}

function isStepDue(swept: Swept, cause: TrimCause): boolean {
  const { store, bounds, kind } = swept;
  const { sweep, dueBytes, excess } = trimmingOf(swept);
  const bytes = store.journal.tally.bytes[kind];
  if (sweep !== null) return cause === 'leader' || bytes >= dueBytes;
  if (bytes > bounds.bytesMax && bytes >= dueBytes) return true;
  // Commands may be refused for a consumer that has now caught up.
  if (cause === 'consumer' && excess.length > 0) return true;
  return bytes > bounds.keptBytes && store.header.timeMs >= trimTimesOf(store.header.marks)[kind];
}

function newSweep({ store, kind }: Swept): Sweep {
  const restBytes = store.journal.tally.bytes[kind];
  return { through: 0, restBytes, passedBytes: 0, unhandled: [], isOutdated: false };
}

/** Chooses the records to drop. @returns whether the sweep has ended */
function walk(step: Step, limit: number): boolean {
  const { store, bounds, kind, sweep, readers, dismissed } = step;
  const { marks, timeMs } = store.header;
  const { keyRouting } = must(marks.sweeps, 'the journal has begun to sweep');
  const targetBytes = sweep.restBytes > bounds.bytesMax ? reducedBytesOf(bounds) : bounds.bytesMax;
  const pauseAtBytes = sweep.restBytes - sweepLimits.stepBytes;
  let pauseAtPosition: number | undefined;
  for (const record of store.journal.recordsAfter(sweep.through, kind)) {
    pauseAtPosition ??= record.position + sweepLimits.stepPositions;
    // After a merge, several records may have one position. A step never ends between them.
    const mayEnd = record.position > sweep.through;
    if (sweep.restBytes === 0) return true;
    const isStepFull = sweep.restBytes <= pauseAtBytes || record.position >= pauseAtPosition;
    if (mayEnd && isStepFull) return false;
    // These have handled nothing from this record on.
    const behind = readers.filter(({ highest }) => record.position > highest);
    if (sweep.restBytes > limit) for (const it of behind) if (!it.isGuarded) dismissed.add(it);
    const hash = (): number => hashOfKey(record.key, keyRouting);
    const waiting = readers.filter((reader) => needs(reader, record, hash));
    const isNeeded = waiting.some((reader) => !dismissed.has(reader));
    const isRetained =
      sweep.restBytes <= targetBytes &&
      (sweep.restBytes <= bounds.keptBytes || record.timeMs + bounds.keptMs > timeMs);
    if (mayEnd && (behind.some((it) => !dismissed.has(it)) || (isRetained && !isNeeded))) {
      countUnhandled(sweep, behind, sweep.restBytes);
      return true;
    }
    const bytes = recordBytes(record);
    sweep.through = record.position;
    sweep.restBytes -= bytes;
    assert(sweep.restBytes >= 0, 'Invariant: only a sweep drops events and refusals');
    if (isNeeded || isRetained) {
      sweep.passedBytes += bytes;
      countUnhandled(sweep, waiting, bytes);
    } else {
      step.dropped.push(record);
      // A retry is for one consumer, so no other cursor misses it.
      if (record.again === undefined || waiting.length > 0) step.lastMissed = record.position;
    }
  }
  return true;
}

function countUnhandled({ unhandled }: Sweep, readers: readonly Reader[], bytes: number): void {
  for (const { name } of readers) {
    const count = unhandled.find((it) => it.name === name);
    if (count === undefined) unhandled.push({ name, bytes });
    else count.bytes += bytes;
  }
}

/** Drops the chosen records, and notes for each hash up to where its records may be missing. */
function dropRecords({ store, kind, sweep, readers, dismissed, dropped, lastMissed }: Step): void {
  if (dropped.length === 0) return;
  if (sweep.passedBytes === 0) store.journal.dropThrough(sweep.through, kind);
  else store.journal.delete(dropped);
  const { marks } = store.header;
  const missing = uniformSpans(lastMissed);
  const served = readers.filter((reader) => !dismissed.has(reader));
  for (const { positions } of served)
    overlay(missing, allHashes, positions, (old, position) => Math.min(old, position || old));
  const marked = kind === 'event' ? marks.droppedEvents : marks.droppedRefusals;
  overlay(marked, allHashes, missing, (old, position) => old && Math.max(old, position));
  if (kind === 'event') forgetGaps(marks, Math.min(lastMissed, ...served.map((it) => it.lowest)));
}

function finishSweep(step: Step, limit: number): void {
  const { store, bounds, kind, sweep, readers, dismissed } = step;
  const trimming = trimmingOf(step);
  trimming.excess = sweep.unhandled.filter(({ bytes }) => bytes > limit);
  // The records of a consumer that has turned out to have too many lie before this point. And
  // commands must not be refused for a count that its consumer has outdated.
  const needsAnother = readers.some(
    (reader) =>
      trimming.excess.some(({ name }) => name === reader.name) &&
      (reader.isGuarded ? sweep.isOutdated : !dismissed.has(reader)),
  );
  trimming.sweep = needsAnother ? newSweep(step) : null;
  // The next sweep reads again what this one has passed over, so it waits for longer.
  const { pauseMs, stepBytes } = sweepLimits;
  const waitMs = Math.min(bounds.keptMs, pauseMs) + (pauseMs * sweep.passedBytes) / stepBytes;
  trimTimesOf(store.header.marks)[kind] = store.header.timeMs + Math.ceil(waitMs);
}
