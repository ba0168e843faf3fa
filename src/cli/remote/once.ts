// Exactly-once writes for commands. If a response is lost, the write is retried with one
// idempotency key, at each address in turn. Each attempt is dated, so that a node refuses one
// that arrives after its key may be forgotten.

import { randomUUID } from 'node:crypto';
import { type ErrorCode, isKommanderError, UntypedKommanderError } from '../../base/errors.ts';
import { sleep } from '../../base/sleep.ts';
import { isMisdated } from '../../client/protocol/answers.ts';
import { sentHeader } from '../../client/protocol/request-dates.ts';
import { systemClock } from '../../time/system-clock.ts';
import { callRoute } from './requests.ts';
import type { Target } from './target.ts';
import type { Wire } from './wire.ts';

const pauseMs = 250;
/** No node refuses a request for so short a delay. */
const promptMs = 4_000;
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
  /** Begins the key that is made up if there is no `idempotencyKey`. */
  readonly keyPrefix?: string;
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
  const { body, keyPrefix = '', timeoutMs, waitsForSwitch = false } = request;
  const { idempotencyKey = keyPrefix + randomUUID() } = request;
  const [startMs, wallStartMs] = [systemClock.monotonicMs(), systemClock.wallMs()];
  const spentMs = (): number => Math.floor(systemClock.monotonicMs() - startMs);
  // Only the wall clock sees a suspension of this host.
  const ageMs = (): number => Math.max(spentMs(), Math.floor(systemClock.wallMs() - wallStartMs));
  target.clockOffsetMs ??= wallStartMs - startMs;
  let isRedated = false;
  let mayHaveTakenEffect = false;
  for (;;) {
    const sentAgeMs = ageMs();
    try {
      const signal = AbortSignal.timeout(
        Math.max(1, Math.min(attemptMsMax, timeoutMs - spentMs())),
      );
      return await callRoute(target, path, {
        body: { ...body, idempotencyKey, ageMs: sentAgeMs },
        headers: {
          [sentHeader]: `${Math.round(systemClock.monotonicMs() + target.clockOffsetMs)}`,
        },
        signal,
      });
    } catch (error) {
      if (!isKommanderError(error) || finalCodes.includes(error.code)) throw error;
      if (error.code === 'PARTITION_MOVED' && error.details.rangeVersion !== undefined) throw error;
      if (isMisdated(error)) {
        target.clockOffsetMs = Number(error.details.timeMs) - systemClock.monotonicMs();
        // A prompt refusal shows that this host's clock is wrong, and that no copy has run.
        isRedated = !isRedated && ageMs() - sentAgeMs < promptMs;
        if (isRedated) continue;
      }
      mayHaveTakenEffect ||= error.mayHaveCommitted;
      const isUnanswered =
        error.mayHaveCommitted || error.retryable || error.code === 'TRANSPORT_FAILED';
      // MACHINE_VERSION without a reason means that the service is still migrating, so waiting
      // helps. A reason names an obstacle that only an operator can remove.
      const isSwitching = error.code === 'MACHINE_VERSION' && error.details.reason === undefined;
      const shouldRetry = mayHaveTakenEffect
        ? isUnanswered && (error.code !== 'SESSION_EXPIRED' || isMisdated(error))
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
