// Keeps and logs the timers whose commands have thrown, since they have no caller who would get the
// error. A failed timer stays in the table of timers, but is never due. So it moves and migrates
// like the others, and a command that sets or cancels it leaves nothing to retry. The error's text
// may differ between replicas, and is only logged.

import { createHash } from 'node:crypto';
import { must } from '../../base/assert.ts';
import { errorText } from '../../base/error-text.ts';
import type { Observer } from '../../ports/observer.ts';
import type { LogIndex } from '../../raft/types.ts';
import type { CommandEntry } from '../definition.ts';
import { type Invocation, Refused } from './context.ts';
import { journalBoundsOf } from './journal.ts';
import { failedName } from './message-formats.ts';
import { type JournalRecord, neverMs, type ServiceStore, type Timer } from './store.ts';

/**
 * Thousands of timers may fail alike. So in one period a replica logs each distinct failure once,
 * and at most `textsMax` of them. A dropped timer is always logged, as that is its only trace.
 */
export const timerLogLimits = { periodMs: 10_000, textsMax: 8 } as const;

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
  logged?: { readonly sinceMs: number; readonly texts: Set<string> };
}

interface Firing {
  readonly timer: Timer;
  readonly entry: CommandEntry;
  readonly timeMs: number;
  readonly thrown: unknown;
  readonly isKept: boolean;
}

/** Puts a timer that has thrown back into its table, if there is room. */
export function tryKeepTimer(
  { header, timers }: ServiceStore,
  { version, entry, ordinal, timeMs }: Invocation,
  { key, id, command, input }: Timer,
): boolean {
  if (!header.keepsFailedTimers) return false;
  if (timers.failedTally().bytes >= journalBoundsOf(version).bytesMax) return false;
  // Retries in the log name this id. A recovery may replay them under another partition id.
  const hash = createHash('sha256').update(JSON.stringify([key, id, entry.timestamp, ordinal]));
  const failure = { id: `timer-${hash.digest('hex').slice(0, 16)}`, timeMs };
  timers.set({ key, id, dueMs: neverMs, command, input, failure });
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
  if (step.isRetried) timers.set({ key, id, dueMs: header.timeMs, command, input });
  else timers.delete(key, id);
}

/** The failed timers, the oldest first, as the records of messages from their own keys. */
export function* failedTimerRecords(
  { timers }: ServiceStore,
  id?: string,
): Iterable<JournalRecord> {
  const failureOf = ({ failure }: Timer) => must(failure, 'the timer has failed');
  const all = timers.failed(id).map((timer) => ({ timer, ...failureOf(timer) }));
  all.sort((one, other) => one.timeMs - other.timeMs || (one.id < other.id ? -1 : 1));
  for (const { id: failureId, timeMs, timer } of all) {
    const { key, command, input } = timer;
    const record = { kind: 'message', name: '', timeMs, data: JSON.stringify({ command, input }) };
    const failed = { id: failureId, attempt: 1, error: 'COMMAND_FAILED', record, timer: timer.id };
    const data = JSON.stringify({ ...failed, from: { service: '', key } });
    yield { position: 0, key, timeMs, kind: 'failed', name: failedName, data };
  }
}

/** A refusal is deliberate, so it is only logged as `info`, and not reported as a problem. */
export function noteFailedTimer(
  timers: FailedTimers,
  observe: Observer | undefined,
  { timer: { key, id, command }, entry: { partitionId, index }, timeMs, thrown, isKept }: Firing,
): void {
  const isRefused = thrown instanceof Refused;
  const message = isRefused ? thrown.code : errorText(thrown);
  if (!isRefused)
    timers.last = { count: (timers.last?.count ?? 0) + 1, index, timeMs, command, message };
  if (timers.logged === undefined || timeMs - timers.logged.sinceMs >= timerLogLimits.periodMs)
    timers.logged = { sinceMs: timeMs, texts: new Set() };
  const { texts } = timers.logged;
  const text = `${command} ${message}`;
  if (isKept || isRefused) {
    if (texts.has(text) || texts.size >= timerLogLimits.textsMax) return;
    texts.add(text);
  }
  const fields = { partitionId, index, command, key, id };
  observe?.(
    isRefused
      ? { level: 'info', name: 'timer-refused', fields: { ...fields, refusal: message } }
      : { level: 'warn', name: 'timer-failed', fields: { ...fields, error: message, isKept } },
  );
}
