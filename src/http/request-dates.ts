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
import { type ClockReading, elapsedMs, momentOf } from '../time/moments.ts';

/** A date that is off by less needs no correction: the nodes agree no better. */
const notableErrorMs = 1_000;
/**
 * Milliseconds after a pause in which the node reads the requests that have waited for it, and
 * compares its clock with those of its peers.
 */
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
  readonly node: Pick<OwnNode, '_timeMs' | '_lacksQuorum'>;
  readonly clock: Clock;
  readonly sessionMs: number;
  /** Ends the watch for pauses. */
  readonly closing: AbortSignal;
}

export class RequestDates {
  readonly #options: RequestDatesOptions;
  /** When the process was last seen to run. */
  #running: ClockReading;
  /** When its last long pause ended. Monotonic. */
  #wokenAtMs = -Infinity;
  /** The last reading of the clocks at which the node's time was not in doubt. */
  #trusted: ClockReading & { readonly timeMs: number };
  /** Present while the node's time is in doubt. Monotonic. */
  #doubtEndMs: number | undefined;

  constructor(options: RequestDatesOptions) {
    // With a shorter time, the differences between the nodes' clocks would count as delays.
    const sessionMs = Math.max(options.sessionMs, 4 * notableErrorMs);
    const { clock, closing } = options;
    this.#options = { ...options, sessionMs };
    this.#running = momentOf(clock);
    this.#trusted = { ...this.#running, timeMs: this.#timeMs() };
    const watch = (): void => {
      this.#noteRunning();
      this.#noteTime(this.#timeMs());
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
    if (arrivedMs - this.#wokenAtMs < wakingMs) throw justWoken();
    if (sentMs === undefined) return 0;
    const quarterMs = this.#options.sessionMs / 4;
    const timeMs = this.#timeMs();
    const lagMs = this.#noteTime(timeMs);
    const delayMs = timeMs - sentMs;
    const delayMsMax = keyAgeMs === undefined ? quarterMs : 3 * quarterMs - keyAgeMs;
    const transferMs = this.#running.monotonicMs - arrivedMs;
    // A date in the future is refused too, because a late copy of that request would look new.
    if (delayMs >= -quarterMs && delayMs + lagMs - transferMs < delayMsMax) {
      // A key whose age is known cannot have been due before `delayMsMax` had passed.
      const harmlessMs = keyAgeMs === undefined ? 0 : delayMsMax;
      return Math.max(0, Math.max(delayMs + lagMs, transferMs) - harmlessMs);
    }
    // The caller must not correct its dates by a time that may be wrong.
    if (lagMs > 0) throw justWoken();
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
    const before = this.#running;
    this.#running = momentOf(clock);
    if (elapsedMs(clock, before) > (3 * sessionMs) / 4) this.#wokenAtMs = this.#running.monotonicMs;
  }

  /**
   * Returns by how much the node's time may be behind. It ignores a jump of the wall clock until
   * its peers have confirmed it, so after a suspension of the host it lacks the time of that pause.
   * A jump that it still ignores after `wakingMs` with a quorum was an error of the wall clock.
   */
  #noteTime(timeMs: number): number {
    const { monotonicMs, wallMs } = this.#running;
    const trusted = this.#trusted;
    const countedMs = Math.max(monotonicMs - trusted.monotonicMs, timeMs - trusted.timeMs);
    const lagMs = wallMs - trusted.wallMs - countedMs;
    if (lagMs > notableErrorMs) {
      if (this.#doubtEndMs === undefined || this.#options.node._lacksQuorum?.())
        this.#doubtEndMs = monotonicMs + wakingMs;
      if (monotonicMs < this.#doubtEndMs) return lagMs;
    }
    this.#trusted = { monotonicMs, wallMs, timeMs };
    this.#doubtEndMs = undefined;
    return 0;
  }
}

function justWoken(): KommanderError {
  const message =
    'the node was paused, or its clock has jumped, so the idempotency key of this request may be forgotten; the request had no effect, try again';
  return new KommanderError(message, { code: 'SERVER_STARTING' });
}
