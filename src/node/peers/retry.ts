// Retries with exponential backoff until a deadline. `retry` repeats a failed attempt as the
// caller's policy allows, and `poll` repeats a check until it finds something. Both pause with
// `backOff`. Loops that are bounded by something other than a deadline call `backOff` directly.

import { doubled } from '../../base/backoff.ts';
import {
  type ErrorCode,
  isKommanderError,
  type KommanderError,
  UntypedKommanderError,
  withoutEffect,
} from '../../base/errors.ts';
import { changeOf } from '../../cluster/partition-map.ts';
import type { Shared, WaitLimits } from '../shared/index.ts';
import { checkOpen, nowMs, waited } from '../shared/index.ts';
import type { Peers } from './context.ts';

/** The first pause between two attempts. It doubles, up to a quarter of an election timeout. */
const firstPauseMs = 2;

export interface RetryPolicy {
  /**
   * At most one attempt takes effect. Without this, an attempt that may have taken effect is always
   * the last one.
   */
  readonly isIdempotent: boolean;
  /** @param wasUncertain whether this attempt or an earlier one may have taken effect */
  mayRetry(error: KommanderError, wasUncertain: boolean): boolean;
}

/**
 * The policy that repeats an attempt which has failed with one of these codes and has had no
 * effect.
 */
export function retryOn(...codes: readonly ErrorCode[]): RetryPolicy {
  return { isIdempotent: false, mayRetry: ({ code }) => codes.includes(code) };
}

/** For a request that another attempt may bring to the right node or the right partition. */
export const retryWhenMisrouted: RetryPolicy = retryOn(
  'PARTITION_MOVED',
  'NO_REPLICA',
  'NO_LEADER',
  'NOT_LEADER',
  'PROPOSAL_DROPPED',
  'PROPOSAL_LOST',
  'PEER_UNAVAILABLE',
);

/** For a request that must stay on its node, but may follow its keys to another partition. */
export const retryWhenMoved: RetryPolicy = retryOn('PARTITION_MOVED');

/**
 * Repeats `attempt` until it succeeds, the policy refuses, or the deadline has passed. At most
 * `queuedEntriesMax` callers pause at a time; the others get their error at once.
 *
 * @param attempt is given the policy, so that a policy with state needs no closure
 * @throws the error of the last attempt, or ABORTED or NODE_CLOSED. Its `mayHaveCommitted` speaks
 *   for all attempts.
 */
export async function retry<Result, Policy extends RetryPolicy>(
  peers: Peers,
  limits: WaitLimits,
  policy: Policy,
  attempt: (policy: Policy) => Promise<Result>,
): Promise<Result> {
  let wasUncertain = false;
  try {
    for (let count = 0; ;) {
      const { version } = peers.cluster.map;
      try {
        checkOpen(peers);
        return await attempt(policy);
      } catch (error) {
        if (!isKommanderError(error)) throw error;
        wasUncertain ||= error.mayHaveCommitted;
        if (wasUncertain && !policy.isIdempotent) throw error;
        if (!policy.mayRetry(error, wasUncertain)) throw error;
        if (peers.wakeCallbacks.size >= peers.settings.queuedEntriesMax) throw error;
        limits.trace?.attemptFailed(error);
        // A newer map may route the request elsewhere, so the next attempt follows at once, and the
        // pauses begin again.
        if (peers.cluster.map.version === version)
          await backOff(peers, limits, needsNextMap(peers, error) ? Infinity : count);
        count = peers.cluster.map.version === version ? count + 1 : 0;
        if (nowMs(peers) >= limits.deadlineMs) throw error;
      }
    }
  } catch (error) {
    throw wasUncertain && isKommanderError(error) ? uncertain(error) : error;
  }
}

/**
 * For the `catch` of an attempt that only reads: it can be repeated, even if its response was lost.
 */
export function throwWithoutEffect(error: unknown): never {
  throw isKommanderError(error) ? withoutEffect(error) : error;
}

/**
 * Repeats `look` until it returns something, and resolves with that, or with undefined at the
 * deadline.
 *
 * @param growth how often the pause doubles with each check
 * @throws ABORTED, NODE_CLOSED, and what `look` throws
 */
export async function poll<Result>(
  peers: Peers,
  limits: WaitLimits,
  look: () => Result | false | undefined | Promise<Result | false | undefined>,
  growth = 1,
): Promise<Result | undefined> {
  for (let count = 0; ; count++) {
    const result = await look();
    if (result !== undefined && result !== false) return result;
    checkOpen(peers);
    await backOff(peers, limits, count * growth);
    if (nowMs(peers) >= limits.deadlineMs) return undefined;
  }
}

/**
 * Pauses before the next attempt. The pause ends early at the deadline, and with `endPauses`.
 *
 * @param count of the pauses before this one
 * @throws ABORTED
 */
export function backOff(peers: Peers, limits: WaitLimits, count: number): Promise<void> {
  const pauseMs = doubled(firstPauseMs, count, peers.settings.electionMs / 4);
  return pauseFor(peers, limits, pauseMs, peers.wakeCallbacks);
}

/**
 * Waits for `pauseMs`, or until the deadline.
 *
 * @param sleepers has a function that ends the pause, for as long as the pause lasts
 * @throws ABORTED
 */
export function pauseFor(
  shared: Shared,
  limits: WaitLimits,
  pauseMs: number,
  sleepers?: Set<() => void>,
): Promise<void> {
  const restMs = Math.max(0, limits.deadlineMs - nowMs(shared));
  return waited(limits, (wait) => {
    const wake = (): void => {
      sleepers?.delete(wake);
      timer.cancel();
      wait.succeed();
    };
    const timer = shared.settings.clock.setTimer(Math.min(pauseMs, restMs), wake);
    sleepers?.add(wake);
  });
}

/**
 * Lets all callers try again at once: the map is new, the state of a split or merge is stored, or
 * the node closes.
 */
export function endPauses(peers: Peers): void {
  for (const wake of peers.wakeCallbacks) wake();
}

/**
 * While keys change their partition, attempts before the next map would fail too, and would slow
 * the change down.
 */
function needsNextMap({ cluster: { map } }: Peers, error: KommanderError): boolean {
  if (!isKommanderError(error, 'PARTITION_MOVED')) return false;
  return changeOf(map, error.details.partitionId)?.phase === 'applying';
}

function uncertain(error: KommanderError): KommanderError {
  if (error.mayHaveCommitted) return error;
  const { code, details } = error;
  return new UntypedKommanderError(
    `an attempt of this write may have committed, and the last one failed with ${code}; repeat it only with the same idempotencyKey or ticket`,
    { code, details, cause: error, mayHaveCommitted: true },
  );
}
