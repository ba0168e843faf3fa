// Retries and dead letters of event consumers. A runner is the subscription that delivers a
// partition's journal records (events and refusals) to a consumer, under a lease that is called its
// claim.
//
// For a consumer with the option `attempts`, the partition counts the attempts at each record
// (docs/internals/sessions-and-feeds.md#attempts). An attempt can end badly in two ways. In a
// *failure*, the handler has thrown, and the runner reports that. In a *loss*, the claim has
// expired while the runner had taken the record, for example because its process died. After the
// last attempt, the record is copied into a dead letter: a journal record of the kind `failed`.

import { errorTextLengthMax } from '../../base/error-text.ts';
import {
  advance,
  isSpans,
  isWhole,
  type SpanRange,
  type Spans,
  spanAt,
  spansWithin,
} from '../../base/hash-spans.ts';
import type { CommandEntry } from '../definition.ts';
import { failedTimerRecords, type TimerHost } from './failed-timers.ts';
import { isKey } from './formats.ts';
import { addRecord, journalBoundsOf } from './journal.ts';
import {
  type Consumer,
  isListOf,
  isPositionRange,
  isReadKind,
  type LostDelivery,
  type PositionRange,
} from './journal-watermarks.ts';
import { failedName, type Message } from './message-formats.ts';
import type { JournalRecord, ServiceStore } from './store.ts';
import type { Version } from './versions.ts';

export const deliveryLimits = {
  /** How many keys of a partition may be in a handler or wait for another attempt. */
  keyCountMax: 256,
  /** The most failed attempts that one entry reports. */
  reportedCountMax: 32,
  /**
   * How many failures are remembered, and separately how many lost deliveries. Only merging
   * partitions can reach this limit.
   */
  keptCountMax: 2_048,
  backoffMsMax: 86_400_000,
} as const;

/** A failed attempt to deliver the next record of the keys with this hash. */
export interface FailureReport {
  readonly hash: number;
  readonly position: number;
  /** The total of failed attempts, not an increment, so that a duplicate entry changes nothing. */
  readonly count: number;
  readonly backoffMs: number;
  /** Present if it was the last attempt. */
  readonly final?: DeliveryFailure & { readonly key: string };
}

interface DeliveryFailure {
  readonly id: string;
  readonly attempt: number;
  readonly error: string;
}

/** The data of a record of the kind `failed`, as JSON. */
export interface Failed extends DeliveryFailure {
  readonly record: Pick<JournalRecord, 'kind' | 'name' | 'timeMs' | 'data'>;
  /** The id of a failed timer, which is only listed in this form. */
  readonly timer?: string;
  /** The text of that timer's error, if the replica that lists it remembers. */
  readonly thrown?: string;
}

/**
 * A runner's progress report: `positions` acknowledges the records that it has finished, and
 * `taken` lists those that it starts or is still delivering.
 */
export interface RunnerWrite {
  readonly runner: string;
  /** 0 ends the claim. */
  readonly leaseMs: number;
  readonly positions: Spans;
  readonly failures: readonly FailureReport[];
  readonly taken: readonly PositionRange[];
}

export interface EntryContext {
  readonly store: ServiceStore;
  readonly version: Version;
  readonly entry: CommandEntry;
}

export function hashRange(hash: number): SpanRange {
  return { fromHash: hash, endHash: hash + 1 };
}

/**
 * Ends the claim of `runner`, and the expired claims of other runners. The records that were taken
 * under those expired claims count as lost deliveries.
 */
export function endClaims(consumer: Consumer, runner: string, timeMs: number): void {
  const others = consumer.claims.filter((claim) => claim.runner !== runner);
  consumer.claims = others.filter(({ untilMs }) => untilMs > timeMs);
  for (const { untilMs, taken = [] } of others)
    if (untilMs <= timeMs) for (const takenRange of taken) addLoss(consumer, takenRange);
}

/** Counts one more lost attempt for a range of records. */
function addLoss(consumer: Consumer, { fromHash, endHash, after, through }: PositionRange): void {
  const { failures = [], losses = [] } = consumer.deliveries ?? {};
  const sameLoss = losses.find(
    (it) =>
      it.fromHash === fromHash &&
      it.endHash === endHash &&
      it.after === after &&
      it.through === through,
  );
  const loss: LostDelivery = {
    fromHash,
    endHash,
    after,
    through,
    count: (sameLoss?.count ?? 0) + 1,
  };
  consumer.deliveries = { failures, losses: [...losses.filter((it) => it !== sameLoss), loss] };
}

/**
 * After the last attempt, stores the record as `failed` and acknowledges it. After an earlier
 * attempt, or if failed records have reached their size limit, the record waits for another
 * attempt.
 */
export function noteFailure(
  context: EntryContext,
  consumer: Consumer,
  report: FailureReport,
): void {
  const { hash, position, count, backoffMs } = report;
  // `positions` maps each key hash to the journal position up to which it is acknowledged.
  const acknowledged = spanAt(consumer.positions, hash).value;
  if (acknowledged === 0 || acknowledged >= position) return;
  if (tryStoreAsFailed(context, consumer.name, report))
    return advance(consumer.positions, hashRange(hash), position);
  const { failures = [], losses = [] } = consumer.deliveries ?? {};
  const failure = { hash, position, count, dueMs: context.store.header.timeMs + backoffMs };
  consumer.deliveries = {
    failures: [...failures.filter((it) => it.hash !== hash), failure],
    losses,
  };
}

function tryStoreAsFailed(
  context: EntryContext,
  consumer: string,
  { position, final }: FailureReport,
): boolean {
  const { store, version } = context;
  if (final === undefined || store.journal.tally.bytes.failed >= journalBoundsOf(version).bytesMax)
    return false;
  const { key, id, attempt, error } = final;
  const stored = recordAt(store, { position, key });
  if (stored === undefined || !isReadKind(stored.kind)) return false;
  // `again` is set on the retry of a failed record, and has the time of the original.
  const { kind, name, data, again } = stored;
  const record = { kind, name, timeMs: again?.timeMs ?? stored.timeMs, data };
  const failed: Failed = { id, attempt, error, record };
  addRecord(store, context, { key, kind: 'failed', name: consumer, data: JSON.stringify(failed) });
  return true;
}

/** Forgets the failures and losses of the records that are acknowledged. */
export function forgetFinished(consumer: Consumer): void {
  const { positions, deliveries } = consumer;
  if (deliveries === undefined) return;
  const isUnacknowledged = (range: SpanRange, position: number): boolean =>
    spansWithin(positions, range).some(({ value }) => value > 0 && value < position);
  const { keptCountMax } = deliveryLimits;
  consumer.deliveries = {
    failures: deliveries.failures
      .filter((it) => isUnacknowledged(hashRange(it.hash), it.position))
      .slice(-keptCountMax),
    losses: deliveries.losses.filter((it) => isUnacknowledged(it, it.through)).slice(-keptCountMax),
  };
}

export interface RecordPosition {
  readonly position: number;
  readonly key: string;
}

/** Removes a failed record, if it is there. A retry appends its event for this consumer alone. */
export function retryOrRemoveFailed(
  context: EntryContext,
  { name: consumer, isRetried, ...position }: RecordPosition & { name: string; isRetried: boolean },
): void {
  const { store } = context;
  const stored = recordAt(store, position);
  if (stored?.kind !== 'failed' || stored.name !== consumer) return;
  store.journal.delete([stored]);
  if (!isRetried) return;
  const { id, record, from } = JSON.parse(stored.data) as Failed & { from?: Message['sender'] };
  const { kind, name, timeMs } = record;
  // Only a failed message has `from`.
  const data =
    from !== undefined && store.header.checksCommands
      ? JSON.stringify({ ...(JSON.parse(record.data) as Message), sender: from })
      : record.data;
  addRecord(store, context, { key: stored.key, kind, name, data, again: { consumer, id, timeMs } });
}

export function recordAt(
  { journal }: ServiceStore,
  position: RecordPosition,
): JournalRecord | undefined {
  for (const record of journal.recordsAfter(position.position - 1)) {
    if (record.position > position.position) break;
    if (record.key === position.key) return record;
  }
  return undefined;
}

export interface FailedRequest {
  readonly consumer: string;
  readonly limit: number;
  /** Asks only for the record with this id. */
  readonly id?: string;
}

const listedLengthMax = 1_048_576;

/** The oldest records that have failed permanently. The request may come from any client. */
export function failedRecords(host: TimerHost, given: unknown): JournalRecord[] {
  const { store } = host;
  const request = Object(given) as FailedRequest;
  const { consumer, id } = request;
  const hasTimers = consumer === failedName && (id === undefined || isKey(id));
  const timers = hasTimers ? failedTimerRecords(host, id) : [];
  if (hasTimers && id !== undefined && store.timers.failures().get(id)) return [...timers];
  return [store.journal.recordsAfter(0, 'failed'), timers].flatMap((all) => firstOf(all, request));
}

function firstOf(
  all: Iterable<JournalRecord>,
  { consumer, limit, id }: FailedRequest,
): JournalRecord[] {
  const records: JournalRecord[] = [];
  let length = 0;
  for (const record of all) {
    if (record.name !== consumer) continue;
    if (id !== undefined && (JSON.parse(record.data) as Failed).id !== id) continue;
    length += record.data.length;
    if (records.push(record) >= limit || length >= listedLengthMax) break;
  }
  return records;
}

export function isRunnerWrite(step: RunnerWrite): boolean {
  const { positions, failures, taken } = step;
  return (
    isSpans(positions) &&
    isListOf(failures, isReport) &&
    failures.length <= deliveryLimits.reportedCountMax &&
    isListOf(taken, isPositionRange) &&
    taken.length <= 2 * deliveryLimits.keyCountMax
  );
}

function isReport(report: FailureReport | undefined): boolean {
  const { hash, position, count, backoffMs, final } = Object(report) as FailureReport;
  if (![hash, position, count, backoffMs].every(isWhole)) return false;
  if (hash >= 2 ** 32 || backoffMs > deliveryLimits.backoffMsMax) return false;
  if (final === undefined) return true;
  const { key, id, attempt, error } = Object(final) as NonNullable<FailureReport['final']>;
  const isText = typeof error === 'string' && error.length <= errorTextLengthMax;
  return isKey(key) && isKey(id) && isWhole(attempt) && isText;
}
