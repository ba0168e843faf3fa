// Reads the events of a service for one subscription. Each partition stores its events as records
// in a journal, numbered by rising positions. The subscription reads one page of records at a time,
// and the next when its subscriber has taken the last item. So a slow subscriber only falls behind
// in the journal.
//
// Its cursor has a position for each range of key hashes (`Spans`; 0 means none yet), and names no
// partition. The records of a key move with it and keep their order, so splits and merges need no
// further handling. The cursor's `origins` are the random ids of the journals that it has read.
//
// A subscription may have a name, in one of two ways:
// - As a consumer, its position is stored in the partitions. Several subscriptions ("runners") may
//   share the name, so each takes a claim (a lease) on a partition before it delivers a page.
// - As a hold, it stores its cursor itself, and the partitions retain the records for it.
//
// Marking a range as due (`alarms.ts`) schedules another read of it.

import { must } from '../../base/assert.ts';
import {
  advance,
  allHashes,
  overlay,
  restrictedTo,
  type SpanRange,
  type Spans,
  spanAt,
  spansWithin,
  uniformSpans,
  update,
} from '../../base/hash-spans.ts';
import { aborted } from '../../node/shared/index.ts';
import type { LogIndex } from '../../raft/types.ts';
import type { Call } from '../../services/call.ts';
import type { CallAnswer } from '../../services/instance.ts';
import { versionFailure } from '../../services/service/apply-entry.ts';
import { cursorGone } from '../../services/service/consumers.ts';
import { passGaps } from '../../services/service/journal-watermarks.ts';
import type { Loss, Page, PageRequest } from '../../services/service/pages.ts';
import type { MachineRange } from '../calls/machine-keys.ts';
import { queryInBuild } from '../calls/mixed-calls.ts';
import type { ServiceAccess } from '../calls/service-access.ts';
import { Alarms } from './alarms.ts';
import { configure, guard } from './consumer-configuration.ts';
import { type Cursor, emptyCursor, formatCursor } from './cursor.ts';
import { contentOf, hashAndIdOf } from './items.ts';
import { Journals, retryPauseMs } from './journals.ts';
import type { PlacedRecord } from './shared-reads.ts';
import type { StateCall, SubscriptionSettings } from './subscribe-options.ts';

/**
 * A turn is the time for which a consumer takes items of one partition before it acknowledges them.
 * It lasts at most this long, plus the item in progress.
 */
const turnMsMax = 1_000;

export interface Subscription extends Omit<SubscriptionSettings, 'cursor'> {
  readonly access: ServiceAccess;
  readonly journals: Journals;
  readonly alarms: Alarms;
  /** Distinguishes this subscription from others of its consumer. */
  readonly runner: string;
  /** Invariant: the items so far are exactly the records up to these positions. */
  cursor: Cursor;
  /**
   * With `from: 'oldest'`, 1 for the hashes that have not been read yet. A journal drops old
   * records, which is an error for a cursor that has missed them. These hashes just begin at
   * whatever is the oldest record by then.
   */
  readonly unbound: Spans;
}

export interface ReadPage extends Page {
  readonly range: MachineRange;
  readonly index: LogIndex;
}

/** The caller must close the `alarms` of the result. */
export function subscriptionOf(
  access: ServiceAccess,
  settings: SubscriptionSettings,
  runner: string,
): Subscription {
  const journals = new Journals(access, settings.limits);
  const alarms = new Alarms(journals, settings.limits.timeoutMs);
  return { ...settings, access, journals, alarms, runner, unbound: uniformSpans(0) };
}

/**
 * Asks every partition where the subscription begins, so that an invalid cursor is refused before
 * the first item. Also registers its consumer or hold in the partitions.
 */
export async function beginSubscription(
  subscription: Subscription,
  { needsUpgrade }: { readonly needsUpgrade: boolean },
): Promise<void> {
  const { journals, cursor, consumer, from, refusals, state } = subscription;
  if (from === 'oldest' && consumer === undefined)
    overlay(subscription.unbound, allHashes, cursor.positions, (_old, at) => (at === 0 ? 1 : 0));
  const rangesWithoutConsumer: MachineRange[] = [];
  // A stored consumer does not say whether it reads refusals.
  let needsGuard = refusals;
  await journals.forEach(allHashes, async (range) => {
    const page = await readPage(subscription, range, 'probe');
    needsGuard ||= page?.guardsConsumers === undefined;
    if (page === undefined || (state !== undefined && !hasPositions(cursor, range))) return;
    moveCursorToPageStart(subscription, page);
    if (page.claims === undefined) rangesWithoutConsumer.push(range);
  });
  await openHold(subscription);
  if (consumer !== undefined && rangesWithoutConsumer.length > 0) {
    const step = { kind: 'open', name: consumer, isHold: false, from, refusals } as const;
    await journals.forEach(allHashes, (range) =>
      journals.write(range, { ...step, range, positions: uniformSpans(0) }),
    );
  }
  if (needsGuard) await guard(journals, subscription);
  if (needsUpgrade || subscription.whenFull !== undefined) await configure(journals, subscription);
}

/** Opens the hold, if there is one. Hashes without a position yet are held from now on. */
async function openHold(subscription: Subscription): Promise<void> {
  const { journals, hold: name, from, refusals } = subscription;
  if (name === undefined) return;
  await journals.forEach(allHashes, (range) => {
    const positions = requestedPositions(subscription, range);
    return journals.write(range, {
      kind: 'open',
      name,
      isHold: true,
      range,
      positions,
      from,
      refusals,
    });
  });
}

function hasPositions({ positions }: Cursor, range: SpanRange): boolean {
  return spansWithin(positions, range).every(({ value }) => value > 0);
}

function requestedPositions({ cursor, unbound }: Subscription, range: SpanRange): Spans {
  const positions = restrictedTo(cursor.positions, range);
  overlay(positions, range, unbound, (at, isUnbound) => (isUnbound ? 0 : at));
  return positions;
}

function requestOf(subscription: Subscription, range: SpanRange, isProbe: boolean): PageRequest {
  const { cursor, from, refusals, consumer, key } = subscription;
  const positions =
    consumer === undefined ? requestedPositions(subscription, range) : uniformSpans(0);
  const origins = restrictedTo(cursor.origins, range);
  return {
    range,
    positions,
    origins,
    from,
    refusals,
    consumer,
    isProbe,
    ...(key !== undefined && { key }),
  };
}

/**
 * @param kind a probe gets the positions and claims, but no records
 * @param ahead positions up to which the caller needs no records
 * @returns undefined if the range has changed
 * @throws CURSOR_GONE
 */
export async function readPage(
  subscription: Subscription,
  range: MachineRange,
  kind: 'probe' | 'records',
  ahead?: Spans,
): Promise<ReadPage | undefined> {
  const { journals, consumer, cursor, from, onBegun } = subscription;
  const input = { ...requestOf(subscription, range, kind === 'probe'), ...(ahead && { ahead }) };
  const query = { name: '_page', input };
  // "Now" must include every write that was acknowledged before. And a caller of the HTTP port must
  // learn at once that this node is cut off, so that it can turn to another.
  const needsLinearizable =
    kind === 'probe' && (onBegun !== undefined || (from === 'now' && !hasPositions(cursor, range)));
  let read = await journals.read<Page | Loss>(
    range,
    query,
    needsLinearizable ? 'linearizable' : 'local',
  );
  // A string instead of a page says why the cursor is no longer valid. No `claims` means that the
  // consumer does not exist.
  const seemsLost = (page: Page | Loss): boolean =>
    typeof page === 'string' || (consumer !== undefined && page.claims === undefined);
  // This replica may merely lag behind the one from which the position came.
  if (read !== undefined && seemsLost(read.value))
    read = await journals.read(range, query, 'linearizable');
  if (read === undefined) return undefined;
  const { value: page, index } = read;
  if (typeof page === 'string') throw cursorGone(page, consumer).toError(false);
  if (kind === 'records' && seemsLost(page)) throw cursorGone('removed', consumer).toError(false);
  if (page.guardsConsumers) journals.access.passesHandlers = true;
  return { ...page, range, index };
}

/** Sets the cursor to the positions and origins at which the page begins. */
export function moveCursorToPageStart(
  { cursor }: Subscription,
  page: Page & { readonly range: SpanRange },
): void {
  overlay(cursor.positions, page.range, page.positions);
  overlay(cursor.origins, page.range, page.origins);
}

/**
 * For a subscription that starts from a query: yields the query's answer as a `state` item for each
 * partition that has no position yet, and sets the cursor to where that answer was read.
 */
export async function* stateItems(
  subscription: Subscription,
  { caller, asked, ...initialCall }: StateCall,
): AsyncGenerator<object, void> {
  let call: Call = initialCall;
  const { access, journals } = subscription;
  const hasNoPositions = (range: SpanRange): boolean =>
    spansWithin(subscription.cursor.positions, range).every(({ value }) => value === 0);
  for (;;) {
    const range = access.keys.ranges().find((each) => !hasPositions(subscription.cursor, each));
    if (range === undefined) return;
    // After a merge, part of the range may already have been answered. The new answer would repeat
    // those keys, so start again with an empty cursor.
    if (!hasNoPositions(range)) subscription.cursor = emptyCursor();
    const input = { ...requestOf(subscription, range, true), call };
    const read = await journals.read<[Page, CallAnswer]>(
      range,
      { name: '_state', input, caller },
      'linearizable',
    );
    if (read === undefined) continue;
    const [page, [version, ...answers]] = read.value;
    const { partitionId } = range;
    // Version 0: the partition has no version of the service yet.
    if (version === 0) {
      const versionMismatch = { partitionId, version, command: call.name };
      await journals.withRetries((limits) => access.owner.awaitSwitch(versionMismatch, limits));
      continue;
    }
    // No answer: the partition's version cannot run this call. Prepare it for that version instead.
    if (answers.length === 0) {
      const versionMismatch = { command: call.name, partitionId, version };
      const wasPreparedForVersion = call.lastVersion === version;
      const callForBuild = await journals.withRetries((limits) =>
        queryInBuild(access, asked, versionMismatch, limits),
      );
      if (callForBuild === undefined || wasPreparedForVersion)
        throw versionFailure(versionMismatch).toError(false);
      call = { ...callForBuild, key: '' };
      continue;
    }
    const state = { answer: answers[0], isFirst: hasNoPositions(allHashes) };
    moveCursorToPageStart(subscription, { ...page, range });
    yield { state, cursor: formatCursor(subscription.cursor) };
  }
}

/**
 * Yields the items of one page of a partition, for a consumer or hold, and then acknowledges them.
 * An item counts as done when the subscriber asks for the next one.
 */
export async function* turnItems(
  subscription: Subscription,
  range: MachineRange,
): AsyncGenerator<object, void> {
  const { access, alarms, consumer, hold, cursor, limits } = subscription;
  const { clock } = access.owner.timing;
  let page = await readPage(subscription, range, 'records');
  const needsClaim = page !== undefined && consumer !== undefined && page.records.length > 0;
  if (page !== undefined && needsClaim) page = await claimPage(subscription, consumer, page);
  else if (page === undefined) alarms.markDue(range);
  if (page === undefined) return;
  moveCursorToPageStart(subscription, page);
  update(subscription.unbound, range, () => 0);
  const name = must(consumer ?? hold, 'other subscriptions share their pages');
  // The turn begins after the claim, or slow writes would leave it time for only one item.
  const endMs = consumer === undefined ? Infinity : clock.monotonicMs() + turnMsOf(subscription);
  let done = page.positions;
  // Stays true if the subscriber ends the generator, or an error does.
  let isEnding = true;
  try {
    for (const placed of pageRecords(subscription, page)) {
      if (limits.signal?.aborted) throw aborted(limits.signal, false);
      yield { ...contentOf(placed.record, placed.id), cursor: placed.cursor };
      done = restrictedTo(cursor.positions, range);
      if (clock.monotonicMs() < endMs) continue;
      isEnding = false;
      return alarms.markDue(range);
    }
    done = restrictedTo(cursor.positions, range);
    isEnding = false;
    if (page.isLast) alarms.markDueAfter(range, page.index);
    else alarms.markDue(range);
  } finally {
    const hasAdvanced = JSON.stringify(done) !== JSON.stringify(page.positions);
    if (needsClaim || hasAdvanced)
      await acknowledge(subscription, { name, range, positions: done, isEnding });
  }
}

/** The length of a turn: for how long a consumer takes new items before it acknowledges them. */
export function turnMsOf({ leaseMs }: Subscription): number {
  return Math.min(turnMsMax, leaseMs / 3);
}

/** For how long the claims of other runners last; 0 or less without any. */
export function otherClaimsRemainingMs(
  { owner }: ServiceAccess,
  { claims = [], timeMs }: Page,
  runner: string,
): number {
  const others = claims.filter((claim) => claim.runner !== runner);
  return Math.max(...others.map(({ untilMs }) => untilMs)) - Math.max(timeMs, owner.timeMs());
}

/** Whether the runner has the only claim. */
export function holdsClaim({ claims = [], timeMs }: Page, runner: string): boolean {
  const [claim, other] = claims;
  return other === undefined && claim?.runner === runner && claim.untilMs > timeMs;
}

/** Claims the partition and reads the page again. Undefined if the subscription must wait. */
async function claimPage(
  subscription: Subscription,
  name: string,
  first: ReadPage,
): Promise<ReadPage | undefined> {
  const { access, journals, alarms, runner, leaseMs } = subscription;
  const { range } = first;
  let page: ReadPage | undefined = first;
  if (otherClaimsRemainingMs(access, first, runner) <= 0) {
    const noProgress = { name, range, positions: uniformSpans(0) };
    try {
      await journals.write(range, { kind: 'claim', name, runner, leaseMs });
      page = await readPage(subscription, range, 'records');
    } catch (error) {
      await acknowledge(subscription, { ...noProgress, isEnding: true });
      throw error;
    }
    if (page !== undefined && holdsClaim(page, runner)) return page;
    const hasOwnClaim = page?.claims?.some((claim) => claim.runner === runner);
    // The range has changed, or a merge has brought the claim of another runner.
    if (page === undefined || hasOwnClaim)
      await acknowledge(subscription, { ...noProgress, isEnding: false });
  }
  if (page === undefined) alarms.markDue(range);
  else {
    alarms.markDueIn(range, Math.max(retryPauseMs, otherClaimsRemainingMs(access, page, runner)));
    alarms.markDueAfter(range, page.index);
  }
  return undefined;
}

interface Progress {
  readonly name: string;
  readonly range: SpanRange;
  readonly positions: Spans;
  /** The subscription ends, and so makes only one attempt. If that fails, its items come again. */
  readonly isEnding: boolean;
}

async function acknowledge({ journals, runner }: Subscription, progress: Progress): Promise<void> {
  const { name, range, positions, isEnding } = progress;
  const step = { kind: 'acknowledge', name, runner, positions } as const;
  await (isEnding ? journals.reportOnce(range, step) : journals.report(range, step));
}

/** Moves the cursor to each record before yielding it, and at last to the end of the page. */
export function* pageRecords(
  { access, cursor, key }: Subscription,
  page: ReadPage,
): Generator<PlacedRecord, void> {
  const { positions } = cursor;
  const { range, records } = page;
  const advanceCursor = (hashes: SpanRange, position: number): void => {
    advance(positions, hashes, position);
    // `leaps` are gaps in the journal's positions: skipping them loses no record.
    passGaps(positions, page.leaps);
  };
  for (const [at, record] of records.entries()) {
    const { position } = record;
    const { hash, id } = hashAndIdOf(access, page, record);
    const isNew = position > spanAt(positions, hash).value;
    // After a merge, two records may have the same position, but then they have different hashes.
    const isPositionShared = records[at + 1]?.position === position;
    advanceCursor(isPositionShared ? { fromHash: hash, endHash: hash + 1 } : range, position);
    if (!isNew || (key !== undefined && record.key !== key)) continue;
    yield { record, id, cursor: formatCursor(cursor) };
  }
  advanceCursor(range, page.through);
}
