// Logs the timers whose commands have failed. A timer has no caller who would get the error, and
// the stored refusal does not keep the error's text. Nothing here is replicated.

import { errorText } from '../../base/error-text.ts';
import type { Observer } from '../../ports/observer.ts';
import type { LogIndex } from '../../raft/types.ts';
import type { CommandEntry } from '../definition.ts';
import { Refused } from './context.ts';
import type { Timer } from './store.ts';

/**
 * Thousands of timers may fail alike. So in one period a replica logs each distinct failure once,
 * and at most `textsMax` of them.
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
}

/** A refusal is deliberate, so it is only logged as `info`, and not reported as a problem. */
export function noteFailedTimer(
  timers: FailedTimers,
  observe: Observer | undefined,
  { timer: { key, id, command }, entry: { partitionId, index }, timeMs, thrown }: Firing,
): void {
  const isRefused = thrown instanceof Refused;
  const message = isRefused ? thrown.code : errorText(thrown);
  if (!isRefused)
    timers.last = { count: (timers.last?.count ?? 0) + 1, index, timeMs, command, message };
  if (timers.logged === undefined || timeMs - timers.logged.sinceMs >= timerLogLimits.periodMs)
    timers.logged = { sinceMs: timeMs, texts: new Set() };
  const { texts } = timers.logged;
  const text = `${command} ${message}`;
  if (texts.has(text) || texts.size >= timerLogLimits.textsMax) return;
  texts.add(text);
  const fields = { partitionId, index, command, key, id };
  observe?.(
    isRefused
      ? { level: 'info', name: 'timer-refused', fields: { ...fields, refusal: message } }
      : { level: 'warn', name: 'timer-failed', fields: { ...fields, error: message } },
  );
}
