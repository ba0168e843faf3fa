// Refuses a write whose request may be older than the cluster's memory of its idempotency key. Such
// a request may have waited in a proxy or in the kernel of a paused node, while its caller has
// succeeded elsewhere. A request can say when it was sent. For those that do not, or whose clock is
// wrong, the node at least notices its own pauses. The argument for the limits is in
// docs/internals/sessions-and-feeds.md.

import { must } from '../base/assert.ts';
import { KommanderError } from '../base/errors.ts';
import { sentHeader, timeHeader } from '../client/protocol/request-dates.ts';
import { type HttpAnswer, parseInteger, type RouteContext } from '../net/index.ts';
import type { OwnNode } from '../node/shared/api/node.ts';
import type { Clock } from '../ports/clock.ts';

/** A date that is off by less needs no correction: the nodes agree no better. */
const notableErrorMs = 1_000;
/** Milliseconds after a pause in which the node reads the requests that have waited for it. */
export const wakingMs = 2_000;

const sentParameter = new RegExp(`;\\s*${sentHeader}=([^\\s,;]*)`);

/** When a request says that it was sent. @throws INVALID_ARGUMENT */
export function sentMsOf(headers: RouteContext['headers']): number | undefined {
  const text = headers[sentHeader]?.toString() ?? sentParameter.exec(headers.accept ?? '')?.[1];
  return parseInteger(sentHeader, text, { min: 0, max: Number.MAX_SAFE_INTEGER });
}

/** When a request was sent, and when it began to arrive. */
export interface RequestTimes {
  /** Milliseconds since 1970. */
  readonly sentMs: number | undefined;
  /** @see RouteContext.arrivedMs */
  readonly arrivedMs: number;
}

interface RequestDatesOptions {
  readonly node: Pick<OwnNode, '_timeMs'>;
  readonly clock: Clock;
  readonly sessionMs: number;
  /** Ends the watch for pauses. */
  readonly closing: AbortSignal;
}

export class RequestDates {
  readonly #options: RequestDatesOptions;
  /** When the process was last seen to run, and when its last long pause ended. Monotonic. */
  #runningAtMs: number;
  #wokenAtMs = -Infinity;

  constructor(options: RequestDatesOptions) {
    // With a shorter time, the differences between the nodes' clocks would count as delays.
    const sessionMs = Math.max(options.sessionMs, 4 * notableErrorMs);
    const { clock, closing } = options;
    this.#options = { ...options, sessionMs };
    this.#runningAtMs = clock.monotonicMs();
    const watch = (): void => {
      this.#noteRunning();
      timer = clock.setTimer(sessionMs / 8, watch);
    };
    let timer = clock.setTimer(sessionMs / 8, watch);
    if (closing.aborted) timer.cancel();
    closing.addEventListener('abort', () => timer.cancel());
  }

  /**
   * Admits a write that has an idempotency key, if the head of its request has arrived in time. The
   * time since then is left to the write's stamp, which shows whether its key may be forgotten.
   *
   * @param keyAgeMs how long before the request its key was first sent; undefined if not known
   * @returns the milliseconds in which the key may have been due to expire; 0 without a date
   * @throws SESSION_EXPIRED, SERVER_STARTING
   */
  admit({ sentMs, arrivedMs }: RequestTimes, keyAgeMs: number | undefined): number {
    this.#noteRunning();
    if (arrivedMs - this.#wokenAtMs < wakingMs) {
      const message =
        'the node was paused for so long that the idempotency key of this request may be forgotten; the request had no effect, try again';
      throw new KommanderError(message, { code: 'SERVER_STARTING' });
    }
    if (sentMs === undefined) return 0;
    const quarterMs = this.#options.sessionMs / 4;
    const timeMs = this.#timeMs();
    const delayMs = timeMs - sentMs;
    const delayMsMax = keyAgeMs === undefined ? quarterMs : 3 * quarterMs - keyAgeMs;
    const transferMs = this.#runningAtMs - arrivedMs;
    // A date in the future is refused too, because a late copy of that request would look new.
    if (delayMs >= -quarterMs && delayMs - transferMs < delayMsMax) {
      // A key whose age is known cannot have been due before `delayMsMax` had passed.
      const harmlessMs = keyAgeMs === undefined ? 0 : delayMsMax;
      return Math.max(0, Math.max(delayMs, transferMs) - harmlessMs);
    }
    throw new KommanderError(
      `the request is dated ${Math.abs(delayMs)} ms ${delayMs < 0 ? 'after' : 'before'} the node's time, and was not run. If it was sent just now, send it again with a date that follows details.timeMs; otherwise read the state to find out whether another copy took effect`,
      { code: 'SESSION_EXPIRED', details: { reason: 'its date is not current', timeMs } },
    );
  }

  /** Adds the node's time to the answer if the request's date is wrong. @throws INVALID_ARGUMENT */
  withCorrection(
    headers: RouteContext['headers'],
    answer: () => HttpAnswer | Promise<HttpAnswer>,
  ): HttpAnswer | Promise<HttpAnswer> {
    const sentMs = sentMsOf(headers);
    if (sentMs === undefined || Math.abs(this.#timeMs() - sentMs) <= notableErrorMs)
      return answer();
    return Promise.resolve(answer()).then((given) => ({
      ...given,
      headers: { ...given.headers, [timeHeader]: this.#timeMs() },
    }));
  }

  #timeMs(): number {
    return Math.floor(must(this.#options.node._timeMs, 'every node of the library has a time')());
  }

  #noteRunning(): void {
    const { clock, sessionMs } = this.#options;
    const nowMs = clock.monotonicMs();
    if (nowMs - this.#runningAtMs > (3 * sessionMs) / 4) this.#wokenAtMs = nowMs;
    this.#runningAtMs = nowMs;
  }
}
