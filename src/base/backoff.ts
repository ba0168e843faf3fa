// Exponential backoff, and the options `attempts` and `backoff`, which mean the same for the jobs
// of a queue, the events of a consumer and the steps of a workflow.

import { type Duration, millisecondsIn } from './durations.ts';

const backoffLimits = {
  /** The longest first pause of a job or an event. */
  firstMsMax: 86_400_000,
  /** The pause after a failed attempt stops doubling here. */
  doubledMsMax: 3_600_000,
} as const;

/** `first` after it was doubled so many times, but at most `max`. */
export function doubled(first: number, times: number, max: number = Infinity): number {
  return Math.min(first * 2 ** times, max);
}

/**
 * The pause after the attempt with this number, from 1, has failed. Replicas compute it when they
 * replay the commands of a queue, so its results must never change.
 */
export function pauseAfterAttempt(attempt: number, firstMs: number): number {
  const msMax = Math.max(firstMs, backoffLimits.doubledMsMax);
  return doubled(firstMs, Math.min(attempt - 1, 32), msMax);
}

/** How queues and consumers are given their first pause. */
export interface BackoffOptions {
  /**
   * The wait after the first failed attempt, such as `'30s'` or milliseconds, up to a day. It
   * doubles with each further one, up to an hour. Default: `'1s'`.
   */
  readonly backoff?: Duration | undefined;
  /** The same in whole milliseconds. Give only one of the two. */
  readonly backoffMs?: number | undefined;
}

/**
 * The first pause in milliseconds, if one is given. The caller checks `backoffMs`.
 *
 * @param refusal makes the error for what is wrong with `backoff`
 */
export function firstPauseMsOf(
  { backoff, backoffMs }: BackoffOptions,
  refusal: (problem: string) => Error,
): number | undefined {
  if (backoff === undefined) return backoffMs;
  if (backoffMs !== undefined) throw refusal('must not be given together with backoffMs');
  const ms: unknown = typeof backoff === 'string' ? millisecondsIn(backoff) : backoff;
  if (typeof ms === 'number' && ms >= 0 && ms <= backoffLimits.firstMsMax) return Math.ceil(ms);
  throw refusal("must be milliseconds or a text such as '30s', and at most '1d'");
}
