// Tracks the remaining timeout of a service call that waits before it reaches the node: for its
// schema, for its partitions, or for their version. Each wait passes the options on with what is
// left of the timeout. A call with an idempotency key also passes on its start time, because the
// key may expire from the session table during the wait.

import { KommanderError } from '../../base/errors.ts';
import { timerMsMax } from '../../base/option-table.ts';
import { onRejection } from '../../base/thenables.ts';
import type {
  ClockReading,
  HandleOptions,
  WaitOptions,
  WorkOptions,
} from '../../node/shared/index.ts';
import {
  badArgument,
  checkedOptions,
  momentOf,
  noOptions,
  retryingMsOf,
  waited,
} from '../../node/shared/index.ts';
import type { Clock } from '../../ports/clock.ts';

export interface Timing {
  readonly clock: Clock;
  /** The default timeout of a call that is not retried. */
  readonly attemptMs: number;
}

/** The call's time counts from the construction of this object. */
export class CallTime<Options extends WaitOptions | undefined> {
  readonly #timing: Timing;
  readonly #options: Options;
  /** Undefined if each step of the call has a default of its own. */
  readonly #timeoutMs: number | undefined;
  readonly #began: ClockReading;

  /** @throws INVALID_ARGUMENT */
  constructor(timing: Timing, options: Options) {
    const { timeoutMs, retry, idempotencyKey }: HandleOptions = options ?? {};
    const isTime = typeof timeoutMs === 'number' && timeoutMs >= 1 && timeoutMs <= timerMsMax;
    if (timeoutMs !== undefined && !isTime) throw badArgument('timeoutMs', timeoutMs);
    const isRetried = retry === true || idempotencyKey !== undefined;
    this.#timing = timing;
    this.#options = options;
    this.#timeoutMs = timeoutMs ?? (isRetried ? retryingMsOf(timing.attemptMs) : undefined);
    this.#began = momentOf(timing.clock);
  }

  /** 0 or less once the timeout has run out; Infinity without one. */
  get restMs(): number {
    return (this.#timeoutMs ?? Infinity) - this.#spentMs;
  }

  get #spentMs(): number {
    return this.#timing.clock.monotonicMs() - this.#began.monotonicMs;
  }

  /** The options for the next step of the call. */
  remainingOptions(): Options {
    if (this.#timeoutMs === undefined || this.#spentMs < 1) return this.#options;
    const { idempotencyKey, _began = this.#began }: HandleOptions = this.#options ?? {};
    const rest = { ...this.#options, timeoutMs: Math.max(1, this.restMs) };
    return idempotencyKey === undefined ? rest : { ...rest, _began };
  }

  /**
   * Waits for a promise until the timeout or the signal ends the call.
   * @throws ABORTED, and the result of `timeoutError`
   */
  async waitFor<Value>(promise: PromiseLike<Value>, timeoutError: () => Error): Promise<Value> {
    const { restMs } = this;
    const limits = { deadlineMs: Infinity, signal: this.#options?.signal ?? undefined };
    let timer: { cancel(): void } | undefined;
    // The promise may still fail after the call has ended. That must not be an unhandled rejection.
    onRejection(promise, () => {});
    try {
      return await waited<Value>(limits, (wait) => {
        if (restMs !== Infinity)
          timer = this.#timing.clock.setTimer(Math.max(0, restMs), () => wait.fail(timeoutError()));
        promise.then(
          (value) => wait.succeed(value),
          (error: unknown) => wait.fail(error as Error),
        );
      });
    } finally {
      timer?.cancel();
    }
  }

  /** Waits for an asynchronous schema. @throws WAIT_TIMEOUT, ABORTED */
  async waitForSchema<Value>(parsing: PromiseLike<Value>): Promise<Value> {
    const timeoutMs = this.#timeoutMs;
    if (timeoutMs === undefined) {
      const options = { ...this.#options, timeoutMs: this.#timing.attemptMs };
      return await new CallTime(this.#timing, options).waitForSchema(parsing);
    }
    const value = await this.waitFor(parsing, () => slowSchema(timeoutMs));
    // A schema that blocks the thread also holds up the timer, so the time is checked again.
    if (this.restMs <= 0) throw slowSchema(timeoutMs);
    return value;
  }
}

const untimed: WorkOptions = Object.freeze({ _work: { timeoutMs: Infinity } });

/**
 * The options for a query on a state in SQLite. The default timeout covers the wait for the
 * cluster, so only a `timeoutMs` of the caller limits the query itself.
 */
export function withQueryTimeLimit(options: WorkOptions | undefined): WorkOptions {
  const checked = checkedOptions(options);
  if (checked === noOptions) return untimed;
  return (checked.timeoutMs ?? checked._work) === undefined ? { ...checked, ...untimed } : checked;
}

function slowSchema(timeoutMs: number): KommanderError {
  return new KommanderError(
    'the timeout ran out while the schema checked the input; nothing was sent. Try again, or raise timeoutMs',
    { code: 'WAIT_TIMEOUT', details: { timeoutMs } },
  );
}
