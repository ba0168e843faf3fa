// The metadata (`Marks`) of a partition's journal, which stores events and refusals for
// subscribers, and how it is split and merged with the partitions
// (docs/internals/sessions-and-feeds.md#journals-and-cursors).
//
// Each record has a *position*, its number in the journal, and a subscriber's cursor says up to
// which position it has read. The metadata lets a partition tell whether a cursor can still be
// resumed: it has the last position, the last positions that were dropped, and the *gaps*,
// positions that a restore or merge has skipped. It also has the *consumers*, whose cursors the
// partition stores.
//
// The keys of one partition may have come from several others, each with its own positions. So
// nearly everything is kept by key hash, in `Spans`, which map ranges of hashes to numbers.
// `overlay(spans, range, source)` copies the values of `source` within `range` into `spans`.

import { assert } from '../../base/assert.ts';
import {
  allHashes,
  isRange,
  isSpans,
  isWhole,
  overlay,
  restrictedTo,
  type SpanRange,
  type Spans,
  spansWithin,
  uniformSpans,
  update,
} from '../../base/hash-spans.ts';
import { keyRoutings } from '../../base/node-limits.ts';
import type { KeyRouting } from '../../cluster/hash-ranges.ts';
import type { LogIndex } from '../../raft/types.ts';

/** The position before the first record. In spans, 0 stands for no position. */
export const firstPosition = 1;

/** The positions of some hashes, above `after` and up to `through`. */
export interface PositionRange extends SpanRange {
  readonly after: number;
  readonly through: number;
}

/** Positions skipped by a restore or merge: no record or valid cursor of these hashes is inside. */
export type PositionGap = PositionRange;

/** The kinds of records that subscribers read, and that the bounds of the journal drop. */
export type ReadKind = 'event' | 'refusal';

/**
 * A claim: the lease under which one subscription (the `runner`) may deliver a partition's records
 * to a consumer.
 */
export interface DeliveryLease {
  readonly runner: string;
  readonly untilMs: number;
  /** The records that the runner may be delivering, if its delivery attempts are counted. */
  readonly taken?: readonly PositionRange[];
}

/** The attempts that have failed at the next record of a hash, which waits until `dueMs`. */
export interface FailedDelivery {
  readonly hash: number;
  readonly position: number;
  readonly count: number;
  readonly dueMs: number;
}

/** Records that were being delivered when a lease expired, which has happened `count` times. */
export interface LostDelivery extends PositionRange {
  readonly count: number;
}

export interface Deliveries {
  readonly failures: readonly FailedDelivery[];
  readonly losses: readonly LostDelivery[];
}

export interface Consumer {
  readonly name: string;
  /**
   * Whether the consumer only pins records. Its subscriber then stores the cursor itself, and the
   * positions here only keep records from being dropped.
   */
  readonly isHold: boolean;
  /** The acknowledged positions. */
  readonly positions: Spans;
  /** The delivery leases. There are several only after a merge. */
  claims: DeliveryLease[];
  /** Unread records of these kinds are never dropped; commands are refused instead. */
  guarded?: readonly ReadKind[];
  deliveries?: Deliveries;
}

/** A lower bound on the bytes of the records that a consumer has not handled. */
export interface UnhandledBytes {
  readonly name: string;
  bytes: number;
}

/** A walk through the records that a journal had when it began (`journal-sweep.ts`). */
export interface Sweep {
  /** The position of the last record that it has dropped or passed over. */
  through: number;
  /** The bytes of the records that it has not reached. */
  restBytes: number;
  /** The bytes of those that it has passed over. */
  passedBytes: number;
  unhandled: UnhandledBytes[];
  /** A consumer has changed since the sweep began. */
  isOutdated: boolean;
}

/** How far the trimming of one kind of records is. No field is optional, to keep their order. */
export interface Trimming {
  /** The sweep that is under way. */
  sweep: Sweep | null;
  /** The growth of the journal causes no step before the records have this many bytes. */
  dueBytes: number;
  /** After a merge: how many more unhandled bytes than `bytesMax` a consumer may have. */
  extraBytes: number;
  /** The consumers that the last sweep has found with more than that. */
  excess: UnhandledBytes[];
}

export interface Sweeps extends Record<ReadKind, Trimming> {
  /** How the cluster hashes keys, which a state machine is not told otherwise. */
  readonly keyRouting: KeyRouting;
}

export interface Marks {
  /** The high-water mark: no stored record is above it, and every future record will be. */
  lastPosition: number;
  /**
   * The journal is not trimmed before this time, unless it is full. An upgraded journal has one
   * time for each kind of record. That shape is what tells the two formats apart.
   */
  trimAtMs: number | Record<ReadKind, number>;
  /** A random id of the journal, to detect another cluster's cursor; 0 before the first record. */
  readonly origins: Spans;
  /** The position of the last event that was dropped; 0 for hashes that a split has taken. */
  readonly droppedEvents: Spans;
  readonly droppedRefusals: Spans;
  /** The gaps, under their stored name, ascending by `through`. */
  leaps: PositionGap[];
  /** Ascending by name. */
  consumers: Consumer[];
  /** Absent while the journal is trimmed by the rules of `earlier/trim.ts`. */
  sweeps?: Sweeps;
}

export const readKinds: readonly ReadKind[] = ['event', 'refusal'];

export const gapCountMax = 256;

/**
 * A restore or recovery skips at least twice this many log indexes, so an index that is this far
 * above the last position reveals one. Journal positions then jump to that index, so that the
 * positions of lost records are never reused.
 */
const gapLengthMin = 2 ** 39;

export function firstMarks(): Marks {
  return {
    lastPosition: firstPosition,
    trimAtMs: 0,
    origins: uniformSpans(0),
    droppedEvents: uniformSpans(firstPosition),
    droppedRefusals: uniformSpans(firstPosition),
    leaps: [],
    consumers: [],
  };
}

/**
 * Whether the journal has the newer format, in which each kind of record has bounds of its own, and
 * a consumer's delivery attempts may be recorded (`Deliveries`).
 */
export function isJournalUpgraded({ trimAtMs }: Marks): boolean {
  return typeof trimAtMs !== 'number';
}

export function upgradeMarks(marks: Marks): void {
  const { trimAtMs } = marks;
  if (typeof trimAtMs === 'number') marks.trimAtMs = { event: trimAtMs, refusal: trimAtMs };
}

/** From now on, the journal is trimmed by sweeps. */
export function beginSweeps(marks: Marks, keyRouting: KeyRouting): void {
  upgradeMarks(marks);
  marks.sweeps ??= freshSweeps(keyRouting, () => 0);
}

function freshSweeps(keyRouting: KeyRouting, extraBytesOf: (kind: ReadKind) => number): Sweeps {
  const fresh = (kind: ReadKind): Trimming => {
    return { sweep: null, dueBytes: 0, extraBytes: extraBytesOf(kind), excess: [] };
  };
  return { keyRouting, event: fresh('event'), refusal: fresh('refusal') };
}

/** For a consumer that is removed or begins anew: what was counted for it no longer holds. */
export function forgetUnhandled({ sweeps }: Marks, name: string): void {
  const isOther = (count: UnhandledBytes): boolean => count.name !== name;
  for (const trimming of sweeps === undefined ? [] : [sweeps.event, sweeps.refusal]) {
    trimming.excess = trimming.excess.filter(isOther);
    if (trimming.sweep) trimming.sweep.unhandled = trimming.sweep.unhandled.filter(isOther);
  }
}

/** The position for a record of the entry at `index`. */
export function nextPosition(marks: Marks, index: LogIndex): number {
  if (index - marks.lastPosition >= gapLengthMin) skipTo(marks, index);
  return ++marks.lastPosition;
}

/** Raises the last position to `through`, and records the skipped positions as a gap. */
function skipTo(marks: Marks, through: number): void {
  const { lastPosition: after, leaps } = marks;
  if (through <= after) return;
  for (const range of ownedRanges(marks)) leaps.push({ ...range, after, through });
  marks.lastPosition = through;
  limitGaps(marks);
}

/**
 * Evicts the oldest gaps. A cursor before an evicted gap can no longer be validated, so the records
 * up to that gap count as dropped.
 */
function limitGaps(marks: Marks): void {
  for (const gap of marks.leaps.splice(0, marks.leaps.length - gapCountMax))
    noteDropped(marks.droppedEvents, gap, gap.through);
}

/**
 * Removes the gaps that no valid cursor needs once the event at `dropped` is gone: those that end
 * before it, unless they lead directly into a gap that is still needed.
 */
export function forgetGaps(marks: Marks, dropped: number): void {
  const neededGapStarts = new Set<number>();
  const kept = marks.leaps.toReversed().filter(({ after, through }) => {
    const isNeeded = through >= dropped || neededGapStarts.has(through);
    if (isNeeded) neededGapStarts.add(after);
    return isNeeded;
  });
  marks.leaps = kept.reverse();
}

export function noteDropped(dropped: Spans, range: SpanRange, position: number): void {
  update(dropped, range, (old) => old && Math.max(old, position));
}

/**
 * The hash ranges that no split has taken away: those where `droppedEvents` is not 0. An initial
 * partition is never told its range, so for it this may include hashes that it never owned.
 */
export function ownedRanges({ droppedEvents }: Marks, within: SpanRange = allHashes): SpanRange[] {
  const owned = uniformSpans(0);
  overlay(owned, within, droppedEvents, (_old, value) => Math.sign(value));
  return spansWithin(owned).flatMap(({ value, ...range }) => (value === 0 ? [] : [range]));
}

/** Moves the positions that are at or within a gap to its end, which skips no record. */
export function passGaps(positions: Spans, leaps: readonly PositionGap[]): void {
  for (const gap of leaps)
    update(positions, gap, (at) => (at >= gap.after ? Math.max(at, gap.through) : at));
}

/** For a split: the marks of the hashes in `range`, or, if `isRest` is set, of those outside it. */
export function splitMarks(
  marks: Marks,
  { range, isRest }: { readonly range: SpanRange; readonly isRest: boolean },
): Marks {
  const { fromHash, endHash } = range;
  const { sweeps } = marks;
  const keptRanges = isRest
    ? [
        { ...allHashes, endHash: fromHash },
        { ...allHashes, fromHash: endHash },
      ]
    : [range];
  const restrict = (spans: Spans): Spans => {
    const part = uniformSpans(0);
    for (const each of keptRanges) overlay(part, each, spans);
    return part;
  };
  return {
    lastPosition: marks.lastPosition,
    trimAtMs: typeof marks.trimAtMs === 'number' ? marks.trimAtMs : { ...marks.trimAtMs },
    origins: restrictedTo(marks.origins, allHashes),
    droppedEvents: restrict(marks.droppedEvents),
    droppedRefusals: restrict(marks.droppedRefusals),
    leaps: marks.leaps.flatMap((gap) => keptRanges.flatMap((each) => clippedToHashes(gap, each))),
    consumers: marks.consumers.map(({ name, isHold, positions, claims, guarded, deliveries }) => ({
      name,
      isHold,
      positions: restrict(positions),
      claims: claims.map((claim) => ({ ...claim })),
      ...(guarded && { guarded }),
      ...(deliveries && { deliveries: deliveriesWithin(deliveries, keptRanges) }),
    })),
    // A sweep has counted the records of both parts, so each begins again.
    ...(sweeps && { sweeps: freshSweeps(sweeps.keyRouting, (kind) => sweeps[kind].extraBytes) }),
  };
}

function deliveriesWithin({ failures, losses }: Deliveries, ranges: SpanRange[]): Deliveries {
  return {
    failures: failures.filter(({ hash }) =>
      ranges.some((it) => it.fromHash <= hash && hash < it.endHash),
    ),
    losses: losses.flatMap((loss) => ranges.flatMap((range) => clippedToHashes(loss, range))),
  };
}

export function clippedToHashes<Part extends PositionRange>(gap: Part, range: SpanRange): Part[] {
  const fromHash = Math.max(gap.fromHash, range.fromHash);
  const endHash = Math.min(gap.endHash, range.endHash);
  return fromHash < endHash ? [{ ...gap, fromHash, endHash }] : [];
}

/** The marks after `target` has taken `range` from `source`. Idempotent. */
export function mergedMarks(
  target: Marks,
  source: Marks,
  { range, sourceIndex }: { readonly range: SpanRange; readonly sourceIndex: LogIndex },
): Marks {
  const marks = splitMarks(target, { range, isRest: true });
  const sourcePart = splitMarks(source, { range, isRest: false });
  if (isJournalUpgraded(sourcePart)) upgradeMarks(marks);
  const sweeps = marks.sweeps ?? sourcePart.sweeps;
  // Each side was within its limit. The next trim lowers `extraBytes` to what both have brought.
  if (sweeps) marks.sweeps = freshSweeps(sweeps.keyRouting, () => Number.MAX_SAFE_INTEGER);
  const highest = Math.max(marks.lastPosition, sourcePart.lastPosition);
  // Both sides continue from the higher position, and the lower side's jump is recorded as a gap.
  // If neither has had a record since a restore, they also skip the lost positions now, as
  // `nextPosition` would.
  const through = sourceIndex - highest >= gapLengthMin ? sourceIndex : highest;
  for (const side of [marks, sourcePart]) skipTo(side, through);
  for (const name of ['origins', 'droppedEvents', 'droppedRefusals'] as const)
    overlay(marks[name], range, sourcePart[name]);
  marks.leaps.push(...sourcePart.leaps);
  marks.leaps.sort((one, next) => one.through - next.through || one.fromHash - next.fromHash);
  limitGaps(marks);
  for (const consumer of sourcePart.consumers) {
    const targetConsumer = consumerIn(marks, consumer.name);
    if (targetConsumer === undefined) addConsumer(marks, consumer);
    else {
      overlay(targetConsumer.positions, range, consumer.positions);
      targetConsumer.claims = joinedClaims([...targetConsumer.claims, ...consumer.claims]);
      if (consumer.guarded?.length && !targetConsumer.guarded?.length)
        targetConsumer.guarded = consumer.guarded;
      if (consumer.deliveries === undefined) continue;
      const { failures = [], losses = [] } = targetConsumer.deliveries ?? {};
      targetConsumer.deliveries = {
        failures: [...failures, ...consumer.deliveries.failures],
        losses: [...losses, ...consumer.deliveries.losses],
      };
    }
  }
  return marks;
}

/** The latest claim of each runner. */
function joinedClaims(claims: DeliveryLease[]): DeliveryLease[] {
  claims.sort((one, next) => one.untilMs - next.untilMs || (one.runner < next.runner ? -1 : 1));
  return claims.filter(({ runner }, at) => claims.findLastIndex((c) => c.runner === runner) === at);
}

export function consumerIn({ consumers }: Marks, name: string): Consumer | undefined {
  return consumers.find((each) => each.name === name);
}

export function addConsumer(marks: Marks, consumer: Consumer): void {
  const { consumers } = marks;
  assert(consumerIn(marks, consumer.name) === undefined, 'Invariant: a name has one consumer');
  consumers.push(consumer);
  consumers.sort((one, next) => (one.name < next.name ? -1 : 1));
}

export function isMarks(value: unknown): value is Marks {
  const marks = (value ?? {}) as Marks;
  const isClaim = (claim?: DeliveryLease): boolean =>
    typeof claim?.runner === 'string' &&
    isWhole(claim.untilMs) &&
    isListOf(claim.taken ?? [], isPositionRange);
  const isConsumer = (consumer?: Consumer): boolean =>
    typeof consumer?.name === 'string' &&
    isSpans(consumer.positions) &&
    isListOf(consumer.claims, isClaim) &&
    isListOf(consumer.guarded ?? [], isReadKind) &&
    (consumer.deliveries === undefined || isDeliveries(consumer.deliveries));
  const { trimAtMs } = marks;
  const trimTimes =
    typeof trimAtMs === 'number' ? [trimAtMs] : [trimAtMs?.event, trimAtMs?.refusal];
  return (
    [marks.lastPosition, ...trimTimes].every(isWhole) &&
    [marks.origins, marks.droppedEvents, marks.droppedRefusals].every(isSpans) &&
    isListOf(marks.leaps, isPositionRange) &&
    isListOf(marks.consumers, isConsumer) &&
    (marks.sweeps === undefined || (isJournalUpgraded(marks) && isSweeps(marks.sweeps)))
  );
}

function isSweeps(sweeps: Sweeps): boolean {
  const isCount = (count?: UnhandledBytes): boolean =>
    typeof count?.name === 'string' && isWhole(count.bytes);
  const isSweep = (sweep?: Sweep): boolean =>
    sweep !== undefined &&
    [sweep.through, sweep.restBytes, sweep.passedBytes].every(isWhole) &&
    isListOf(sweep.unhandled, isCount);
  const isTrimming = (trimming?: Trimming): boolean =>
    isWhole(trimming?.dueBytes) &&
    isWhole(trimming.extraBytes) &&
    isListOf(trimming.excess, isCount) &&
    (trimming.sweep === null || isSweep(trimming.sweep));
  return (
    keyRoutings.includes(sweeps?.keyRouting) && [sweeps.event, sweeps.refusal].every(isTrimming)
  );
}

function isDeliveries(deliveries: Deliveries): boolean {
  const isFailure = (failure?: FailedDelivery): boolean =>
    [failure?.position, failure?.count, failure?.dueMs].every(isWhole) &&
    isWhole(failure?.hash) &&
    failure.hash < allHashes.endHash;
  return (
    isListOf(deliveries?.failures, isFailure) &&
    isListOf(deliveries.losses, (loss) => isPositionRange(loss) && isWhole(loss.count))
  );
}

export function isPositionRange(positionRange: PositionRange): boolean {
  return isRange(positionRange) && [positionRange.after, positionRange.through].every(isWhole);
}

export function isReadKind(kind: unknown): boolean {
  return kind === 'event' || kind === 'refusal';
}

export function isListOf<Item>(list: readonly Item[], isItem: (item: Item) => boolean): boolean {
  return Array.isArray(list) && Array.from<Item>(list).every(isItem);
}
