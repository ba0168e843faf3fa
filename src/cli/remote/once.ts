// Exactly-once writes for commands. If a response is lost, the write is retried with one
// idempotency key, at each address in turn.

import { randomUUID } from 'node:crypto';
import { type ErrorCode, isKommanderError, UntypedKommanderError } from '../../base/errors.ts';
import { sleep } from '../../base/sleep.ts';
import { systemClock } from '../../time/system-clock.ts';
import { callRoute } from './requests.ts';
import type { Target } from './target.ts';
import type { Wire } from './wire.ts';

const pauseMs = 250;
/** The timeout of one attempt: longer than the node's own timeout for a write. */
const attemptMsMax = 15_000;

/** While no attempt can have taken effect, these are the errors that are worth another attempt. */
const transientCodes: readonly ErrorCode[] = [
  'NO_LEADER',
  'NOT_LEADER',
  'PROPOSAL_DROPPED',
  'PROPOSAL_LOST',
];
/** These errors come from applying the log, so they are the final outcome of all attempts. */
const finalCodes: readonly ErrorCode[] = [
  'COMMAND_REFUSED',
  'COMMAND_FAILED',
  'COMMAND_SKIPPED',
  'REQUEST_REFUSED',
  'RESULT_UNAVAILABLE',
];

interface OnceRequest {
  readonly body: object;
  readonly idempotencyKey?: string | undefined;
  readonly timeoutMs: number;
  /**
   * Also retry while the partition is migrating to a version of the service that accepts the
   * request.
   */
  readonly waitsForSwitch?: boolean;
}

/** @throws OUTCOME_UNKNOWN if an attempt may have taken effect, and else the last error */
export async function postOnce<Json>(
  target: Target,
  path: string,
  request: OnceRequest,
): Promise<Wire<Json>> {
  const { body, idempotencyKey = randomUUID(), timeoutMs, waitsForSwitch = false } = request;
  const startMs = systemClock.monotonicMs();
  const spentMs = (): number => Math.floor(systemClock.monotonicMs() - startMs);
  let mayHaveTakenEffect = false;
  for (;;) {
    try {
      const signal = AbortSignal.timeout(
        Math.max(1, Math.min(attemptMsMax, timeoutMs - spentMs())),
      );
      return await callRoute(target, path, {
        body: { ...body, idempotencyKey, ageMs: spentMs() },
        signal,
      });
    } catch (error) {
      if (!isKommanderError(error) || finalCodes.includes(error.code)) throw error;
      if (error.code === 'PARTITION_MOVED' && error.details.rangeVersion !== undefined) throw error;
      mayHaveTakenEffect ||= error.mayHaveCommitted;
      const isUnanswered =
        error.mayHaveCommitted || error.retryable || error.code === 'TRANSPORT_FAILED';
      // MACHINE_VERSION without a reason means that the service is still migrating, so waiting
      // helps. A reason names an obstacle that only an operator can remove.
      const isSwitching = error.code === 'MACHINE_VERSION' && error.details.reason === undefined;
      const shouldRetry = mayHaveTakenEffect
        ? isUnanswered && error.code !== 'SESSION_EXPIRED'
        : transientCodes.includes(error.code) || (waitsForSwitch && isSwitching);
      if (!shouldRetry || spentMs() + pauseMs >= timeoutMs) {
        if (!mayHaveTakenEffect) throw error;
        throw new UntypedKommanderError(
          `it is not known whether the call with the idempotency key ${idempotencyKey} took effect`,
          { code: 'OUTCOME_UNKNOWN', cause: error },
        );
      }
    }
    const { urls, preferredUrl = '' } = target;
    target.preferredUrl = urls[(urls.indexOf(preferredUrl) + 1) % urls.length];
    const alive = systemClock.keepAlive?.();
    await sleep(systemClock, pauseMs).finally(() => alive?.cancel());
  }
}
