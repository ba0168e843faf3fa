// Keeps and logs the timers whose commands have thrown, since they have no caller who would get the
// error. A failed timer stays in the table of timers, but is never due. So it moves and migrates
// like the others, and a command that sets or cancels it leaves nothing to retry. The error's text
// may differ between replicas, so it stays out of the state: each replica remembers its own.
// A retry names the id of the failure, so that repeating it does nothing.

import { createHash } from 'node:crypto';
import { must } from '../../base/assert.ts';
import { errorText } from '../../base/error-text.ts';
import type { KeepingKind } from '../../ports/service-steps.ts';
import type { LogIndex } from '../../raft/types.ts';
import type { Instance } from '../instance.ts';
import { type Invocation, Refused } from './context.ts';
import { comparePlaces, type IndexedFailure, type TimerPlace } from './failure-index.ts';
import { journalBoundsOf } from './journal.ts';
import { failedName } from './message-formats.ts';
import { type JournalRecord, neverMs, type ServiceStore, type Timer } from './store.ts';
import type { Version } from './versions.ts';

/**
 * Thousands of timers may fail alike. So in one period a replica logs each distinct failure once,
 * and at most `textsMax` of them. The log is the only trace of a dropped timer, so it names
 * `droppedMax` of those, and counts the others in one event every `summaryMs`.
 */
export const timerLogLimits = {
  periodMs: 10_000,
  textsMax: 8,
  droppedMax: 1_000,
  summaryMs: 1_000,
} as const;

/** The most timers that one entry retries. */
export const retriedCountMax = 1_000;
/** How many errors a replica remembers, and how much of each. */
export const errorLimits = { countMax: 65_536, bytesMax: 256 };

/** The last timer that has thrown in one replica. */
export interface FailedTimer {
  /** How many timers have thrown since the node's start. */
  readonly count: number;
  readonly index: LogIndex;
  readonly timeMs: number;
  readonly command: string;
  readonly message: string;
}

export interface FailedTimers {
  last?: FailedTimer;
  logged?: { readonly sinceMs: number; readonly texts: Set<string>; droppedCount: number };
  /** The dropped timers that the next summary stands for. */
  omittedCount?: number;
  /** By the id of the failure. Those of settled timers go once they are the majority. */
  errors?: Map<string, string>;
}

/** What this file needs of a replica. */
export interface TimerHost {
  readonly store: ServiceStore;
  readonly instance: Pick<Instance<object>, 'observe' | 'clock'>;
  readonly failedTimers: FailedTimers;
}

export function beginKeeping({ header }: ServiceStore, kind: KeepingKind | undefined): void {
  if (kind !== undefined) header.keepsFailedTimers = true;
  if (kind === 'orderFailedTimers') header.ordersFailedTimers = true;
}

/** A failed timer takes the room that it had while pending. Only earlier entries have a limit. */
export function dropsFailedTimers({ header, timers }: ServiceStore, version: Version): boolean {
  if (header.hasTransactions) return false;
  return (timers.failures().bytes ?? 0) >= journalBoundsOf(version).bytesMax;
}

/** Puts a timer that has thrown back into its table. @returns whether it has */
function tryKeepTimer(
  { store, failedTimers }: TimerHost,
  { version, entry, ordinal, timeMs }: Invocation,
  { key, id, dueMs, command, input, message }: Timer & { readonly message: string },
): boolean {
  const { header, timers } = store;
  // Format 1 of the header drops the timer, and format 2 keeps it without its `dueMs`.
  if (!header.keepsFailedTimers || dropsFailedTimers(store, version)) return false;
  // Retries in the log name this id. A recovery may replay them under another partition id.
  const hash = createHash('sha256').update(JSON.stringify([key, id, entry.timestamp, ordinal]));
  const failureId = `timer-${hash.digest('hex').slice(0, 16)}`;
  const failure = { id: failureId, timeMs, ...(header.ordersFailedTimers && { dueMs }) };
  timers.set({ key, id, dueMs: neverMs, command, input, failure });
  failedTimers.errors ??= new Map();
  const { errors } = failedTimers;
  // A slice would keep the whole text in memory.
  if (errors.size < errorLimits.countMax)
    errors.set(failureId, Buffer.from(message).toString('utf8', 0, errorLimits.bytesMax));
  const failures = timers.failures();
  if (errors.size > 2 * failures.count)
    for (const each of errors.keys()) if (failures.get(each) === undefined) errors.delete(each);
  return true;
}

/** The retry or removal of one failure of a timer. */
export interface TimerSettlement {
  readonly key: string;
  readonly timer: string;
  readonly failureId: string;
  readonly isRetried: boolean;
}

/** A retry makes the timer due. Does nothing unless the timer still has that failure. */
export function settleTimer({ header, timers }: ServiceStore, step: TimerSettlement): void {
  const timer = timers.get(step.key, step.timer);
  if (timer?.failure?.id !== step.failureId) return;
  const { key, id, command, input } = timer;
  // In format 2 of the header, a retried timer loses its place among those that are due.
  const dueMs = header.ordersFailedTimers
    ? (timer.failure.dueMs ?? timer.failure.timeMs)
    : header.timeMs;
  if (step.isRetried) timers.set({ key, id, dueMs, command, input });
  else timers.delete(key, id);
}

/** When a timer is due; undefined if there is none. The request may come from any client. */
export function dueMsOf({ timers }: ServiceStore, request: unknown): number | undefined {
  const { key, id } = Object(request) as Partial<Timer>;
  return typeof key === 'string' && typeof id === 'string' ? timers.get(key, id)?.dueMs : undefined;
}

/** Ignores the failures that the partition does not have. */
export function retryTimers(store: ServiceStore, failureIds: readonly string[]): void {
  for (const failureId of failureIds) {
    const found = store.timers.failures().get(failureId);
    if (found) settleTimer(store, { key: found.key, timer: found.id, failureId, isRetried: true });
  }
}

/**
 * The failed timers that were due first after a place; undefined if `retryTimers` cannot take them.
 * The request may come from any client.
 */
export function failuresAfter(
  { header, timers }: ServiceStore,
  request: unknown,
): IndexedFailure[] | undefined {
  const { after, limit } = Object(request) as {
    readonly after?: TimerPlace;
    readonly limit: number;
  };
  const found: IndexedFailure[] = [];
  for (const each of timers.failures().oldest('due', after?.dueMs)) {
    if (!header.ordersFailedTimers) return undefined;
    if (after && comparePlaces(each, after) <= 0) continue;
    if (found.push(each) >= limit || found.length === retriedCountMax) break;
  }
  return found;
}

/** The failed timers, the oldest first, as the records of messages from their own keys. */
export function* failedTimerRecords(
  { store: { timers }, failedTimers }: TimerHost,
  failureId?: string,
): Iterable<JournalRecord> {
  const failures = timers.failures();
  for (const found of failureId === undefined
    ? failures.oldest('failed')
    : [failures.get(failureId)]) {
    if (found === undefined) return;
    const { id, timeMs } = found.failure;
    const { key, command, input } = must(timers.get(found.key, found.id), 'the index is current');
    const record = { kind: 'message', name: '', timeMs, data: JSON.stringify({ command, input }) };
    const failed = { id, attempt: 1, error: 'COMMAND_FAILED', record, timer: found.id };
    const thrown = failedTimers.errors?.get(id);
    const data = JSON.stringify({ ...failed, thrown, from: { service: '', key } });
    yield { position: 0, key, timeMs, kind: 'failed', name: failedName, data };
  }
}

/** Keeps and logs a timer. A refusal is deliberate, so it is only logged, as `info`. */
export function noteFailedTimer(
  host: TimerHost,
  invocation: Invocation,
  { timer, thrown }: { readonly timer: Timer; readonly thrown: unknown },
): void {
  const { failedTimers: timers, instance } = host;
  const { key, id, command } = timer;
  const { entry, timeMs } = invocation;
  const { partitionId, index } = entry;
  const isRefused = thrown instanceof Refused;
  const message = isRefused ? thrown.code : errorText(thrown);
  const isKept = !isRefused && tryKeepTimer(host, invocation, { ...timer, message });
  if (!isRefused)
    timers.last = { count: (timers.last?.count ?? 0) + 1, index, timeMs, command, message };
  if (timers.logged === undefined || timeMs - timers.logged.sinceMs >= timerLogLimits.periodMs)
    timers.logged = { sinceMs: timeMs, texts: new Set(), droppedCount: 0 };
  const { texts } = timers.logged;
  const text = `${command} ${message}`;
  const fields = { partitionId, index, command, key, id };
  if (isKept || isRefused) {
    if (texts.has(text) || texts.size >= timerLogLimits.textsMax) return;
    texts.add(text);
  } else if (++timers.logged.droppedCount > timerLogLimits.droppedMax)
    return summarize(host, { ...fields, error: message, isKept });
  instance.observe?.(
    isRefused
      ? { level: 'info', name: 'timer-refused', fields: { ...fields, refusal: message } }
      : { level: 'warn', name: 'timer-failed', fields: { ...fields, error: message, isKept } },
  );
}

/** Logs the first of these timers a little later, with the number of those that have followed. */
function summarize({ failedTimers, instance }: TimerHost, fields: object): void {
  failedTimers.omittedCount = (failedTimers.omittedCount ?? 0) + 1;
  if (failedTimers.omittedCount > 1) return;
  instance.clock?.setTimer(timerLogLimits.summaryMs, () => {
    const unreportedCount = (failedTimers.omittedCount ?? 1) - 1;
    failedTimers.omittedCount = 0;
    instance.observe?.({
      level: 'warn',
      name: 'timer-failed',
      fields: { ...fields, unreportedCount },
    });
  });
}
