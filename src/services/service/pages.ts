// Reads a page of one replica's journal (its stored events and refusals) for a subscription, after
// checking against the journal's metadata (`marks`) that the subscription's cursor can be resumed.
//
// Each record has a *position*, its number in the journal. Keys move between partitions, so a
// cursor has a position for each range of key hashes (`Spans`), or 0 for none. A state machine does
// not know the hashes of its keys. So a page begins at the cursor's lowest position, and the
// subscription itself filters out the records that it has already seen.

import {
  isRange,
  isSpans,
  overlay,
  restrictedTo,
  type SpanRange,
  type Spans,
  spansWithin,
} from '../../base/hash-spans.ts';
import {
  clippedToHashes,
  consumerIn,
  type Deliveries,
  type DeliveryLease,
  firstPosition,
  type Marks,
  type PositionGap,
  passGaps,
} from './journal-watermarks.ts';
import type { JournalRecord, ServiceStore } from './store.ts';

const pageLimits = {
  countMax: 512,
  lengthMax: 262_144,
  /** The positions that a page of one key covers. The store skips other keys without parsing. */
  keySpanMax: 4_096,
} as const;

/** Where reading starts for the hashes that have no position yet. */
export const beginnings = ['first', 'oldest', 'now'] as const;
export type Beginning = (typeof beginnings)[number];

/**
 * Why a cursor cannot be resumed: its next records were dropped, it is from another machine or
 * cluster, or it follows records that a restore or recovery has lost.
 */
export type Loss = 'dropped' | 'foreign' | 'lost';

export interface JournalCursor {
  /** All hashes of the partition. */
  readonly range: SpanRange;
  readonly positions: Spans;
  readonly from: Beginning;
  /** Whether the subscription also gets the records of refused commands. */
  readonly refusals: boolean;
}

export interface PageRequest extends JournalCursor {
  /**
   * Each journal has a random id. Here `Spans` holds no positions, but for each range of hashes the
   * id of the journal that the cursor has read. A mismatch makes the cursor `foreign`.
   */
  readonly origins: Spans;
  /** Reads from the positions of this consumer (a cursor that the partition stores) instead. */
  readonly consumer: string | undefined;
  /**
   * The subscription needs no records up to these positions, for example because it has handled
   * them but not acknowledged them yet, or is still busy with their keys. They are used where they
   * exceed the cursor's or consumer's, and are capped at the last position.
   */
  readonly ahead?: Spans;
  /** Leaves out the records of other keys. */
  readonly key?: string;
  /** Asks for no records. */
  readonly isProbe: boolean;
}

export interface Page {
  /** The positions after which the page begins; 0 outside the range. */
  readonly positions: Spans;
  /** The journal's random id for each range of hashes, for the subscription's next request. */
  readonly origins: Spans;
  /** The gaps: the positions that a restore or merge has skipped. */
  readonly leaps: readonly PositionGap[];
  /** Records of the same position are in the same page. */
  readonly records: readonly JournalRecord[];
  /** The last position that the page covers, including records that it has left out. */
  readonly through: number;
  /** Whether the page reaches the end of the journal. */
  readonly isLast: boolean;
  /**
   * A claim is the lease under which one subscription may deliver this partition's records to the
   * consumer. Undefined unless the consumer has a position for the whole range, and is a real
   * consumer: a hold (`isHold`) only keeps records from being dropped.
   */
  readonly claims: readonly DeliveryLease[] | undefined;
  /** The consumer's unsuccessful attempts: handlers that have failed, and claims that ran out. */
  readonly deliveries?: Deliveries | undefined;
  /** The partition has applied the step `guard`, so all members know the calls of handlers. */
  readonly guardsConsumers?: true | undefined;
  /** The service's time, against which claims and the next attempts are due. */
  readonly timeMs: number;
}

/** The request may come from any client of the network. @throws TypeError */
export function pageOf({ header, journal }: ServiceStore, given: unknown): Page | Loss {
  const request = checkedRequest(given);
  const { range, refusals, isProbe } = request;
  const { marks, timeMs } = header;
  const named = request.consumer === undefined ? undefined : consumerIn(marks, request.consumer);
  const consumer = named?.isHold === false ? named : undefined;
  const positions = restrictedTo(consumer?.positions ?? request.positions, range);
  // `overlay` combines two `Spans` in place. A hash without a position (0) stays without one.
  if (request.ahead !== undefined)
    overlay(positions, range, request.ahead, (at, to) => {
      return at && Math.max(at, Math.min(to, marks.lastPosition));
    });
  const isForeign = spansWithin(request.origins, range).some(
    (span) =>
      span.value > 0 && spansWithin(marks.origins, span).some(({ value }) => value !== span.value),
  );
  const start = isForeign ? 'foreign' : resumePositionsOf(marks, { ...request, positions });
  if (typeof start === 'string') return start;
  const records: JournalRecord[] = [];
  const { key } = request;
  const end = Math.min(
    marks.lastPosition,
    key === undefined ? Infinity : start.lowest + pageLimits.keySpanMax,
  );
  const scanned =
    key === undefined
      ? journal.recordsAfter(start.lowest)
      : journal.recordsOfKey(key, start.lowest, end);
  let [through, scannedCount, textLength, isWhole] = [start.lowest, 0, 0, !isProbe];
  for (const record of isProbe ? [] : scanned) {
    const isFull = scannedCount >= pageLimits.countMax || textLength >= pageLimits.lengthMax;
    isWhole = !isFull || record.position === through;
    if (!isWhole) break;
    [through, scannedCount] = [record.position, scannedCount + 1];
    if (record.kind !== 'event' && !(record.kind === 'refusal' && refusals)) continue;
    // A retry of a failed record (`again`) goes only to the consumer for which it failed.
    if (record.again !== undefined && record.again.consumer !== consumer?.name) continue;
    records.push(record);
    textLength += record.key.length + record.data.length;
  }
  const hasAllPositions = spansWithin(positions, range).every(({ value }) => value > 0);
  return {
    positions: start.positions,
    origins: restrictedTo(marks.origins, range),
    leaps: marks.leaps.flatMap((gap) => clippedToHashes(gap, range)),
    records,
    through: isWhole ? end : through,
    isLast: isWhole && end === marks.lastPosition,
    claims: hasAllPositions ? consumer?.claims : undefined,
    deliveries: consumer?.deliveries,
    ...(header.guardsConsumers && { guardsConsumers: true }),
    timeMs,
  };
}

/** The positions at which reading resumes, and the lowest of them. */
export function resumePositionsOf(
  marks: Marks,
  { range, positions: given, from, refusals }: JournalCursor,
): { readonly positions: Spans; readonly lowest: number } | Loss {
  const { lastPosition, leaps } = marks;
  // A position beyond the journal's end, or inside a gap that a restore has left, is that of a
  // record which this cluster does not have.
  const isLost =
    spansWithin(given, range).some(({ value }) => value > lastPosition) ||
    leaps
      .flatMap((gap) => clippedToHashes(gap, range))
      .some((gap) =>
        spansWithin(given, gap).some(({ value }) => gap.after < value && value < gap.through),
      );
  if (isLost) return 'lost';
  // The journal is bounded, and drops its oldest records. This is the last dropped position.
  const dropped = restrictedTo(marks.droppedEvents, range);
  if (refusals) overlay(dropped, range, marks.droppedRefusals, Math.max);
  // Hashes without a position begin where `from` says. A position at a gap moves past it.
  const positions = restrictedTo(given, range);
  overlay(positions, range, dropped, (position, oldest) => {
    return position || { first: firstPosition, oldest, now: lastPosition }[from];
  });
  passGaps(positions, leaps);
  // The cursor is too old if a record above its position has been dropped.
  const spans = spansWithin(positions, range);
  if (spans.some((span) => spansWithin(dropped, span).some(({ value }) => value > span.value)))
    return 'dropped';
  return { positions, lowest: spans.reduce((low, { value }) => Math.min(low, value), Infinity) };
}

export function isJournalCursor(value: unknown): value is JournalCursor {
  const { range, positions, from } = (value ?? {}) as JournalCursor;
  return isRange(range) && isSpans(positions) && beginnings.includes(from);
}

function checkedRequest(given: unknown): PageRequest {
  const { origins, ahead = origins } = Object(given) as PageRequest;
  if (isJournalCursor(given) && isSpans(origins) && isSpans(ahead)) return given as PageRequest;
  throw new TypeError('the request for a page of events is not valid');
}
