// One open answer with server-sent events, and the live queries and subscriptions that write to it.
// A source is asked for more only while the reader keeps up.

import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { clientError, errorBody } from '../../base/http-errors.ts';
import { nextTurn } from '../../base/sleep.ts';
import { stackOf } from '../../base/thrown.ts';
import { streamLimits } from '../../client/protocol/streams.ts';
import type { Answer } from '../../net/index.ts';
import type { Timer } from '../../ports/clock.ts';
import type { Caller } from '../caller.ts';
import type { HttpContext, Served } from '../group.ts';
import type { StreamBudget } from './stream-limits.ts';

/** Milliseconds after which a stream says something, and checks its token again. */
const keepAliveMs = 5_000;
/** With more characters queued, sources wait for the reader. */
const queuedCharsMax = 65_536;

export interface StreamPort extends Served {
  readonly budget: StreamBudget;
  /** Resolves when a source may be opened or ended. */
  readonly pace: () => Promise<void>;
}

/** A live query or a subscription in a stream. */
export interface Feeder {
  readonly id: number;
  readonly byteCount: number;
  /** Fires some turns after the feeder has left its stream. */
  readonly ending: AbortController;
  /** Throws if the caller may no longer read what it sends. */
  check?: (caller: Caller) => void;
  /** Called with each keep-alive. */
  onKeepAlive?: () => void;
}

export class Stream {
  readonly authorization: string | undefined;
  readonly #port: StreamPort;
  readonly #context: HttpContext;
  readonly #holder: string;
  readonly #onEnd: () => void;
  readonly #feeders = new Map<number, Feeder>();
  /** What the reader has not taken, and who has written it. */
  #queue = '';
  readonly #writers = new Set<Feeder>();
  /** What the budget counts for the request and the queue. */
  #bodyBytes = 0;
  #queuedBytes = 0;
  #taken = Promise.withResolvers<void>();
  #wake = (): void => {};
  #timer: Timer;
  #reason: KommanderError | undefined;
  readonly #onClosing = (): void => {
    const message = 'the server is shutting down; continue on another node';
    this.end(new KommanderError(message, { code: 'SERVER_CLOSING' }));
  };

  /** @throws QUEUE_FULL */
  constructor(port: StreamPort, context: HttpContext, onEnd: () => void = () => {}) {
    this.#port = port;
    this.#context = context;
    this.#onEnd = onEnd;
    this.authorization = context.headers.authorization;
    this.#holder = `${context.address()} ${this.authorization}`;
    port.budget.take('streams', this.#holder, 1);
    this.#timer = port.clock.setTimer(keepAliveMs, () => this.#keepAlive());
    for (const signal of [port.closing, context.signal])
      signal.addEventListener('abort', this.#onClosing);
  }

  /**
   * @param bodyBytes of the request, which the port holds until the answer ends
   * @throws QUEUE_FULL, after which the stream has ended
   */
  answer(firstText: string, bodyBytes: number): Answer {
    try {
      this.#port.budget.take('bytes for streams', this.#holder, bodyBytes);
    } catch (error) {
      this.end(error);
      throw error;
    }
    this.#bodyBytes = bodyBytes;
    this.#queue = firstText + this.#queue;
    if (this.#port.closing.aborted || this.#context.signal.aborted) this.#onClosing();
    // `x-accel-buffering` keeps nginx from collecting the events.
    const headers = { 'content-type': 'text/event-stream', 'x-accel-buffering': 'no' };
    return { status: 200, headers, stream: this.#pieces() };
  }

  /** Replaces the feeder of this id. @throws QUEUE_FULL, and what has ended the stream */
  add(id: number, byteCount: number): Feeder {
    const { budget } = this.#port;
    if (this.#reason !== undefined) throw this.#reason;
    this.remove(id);
    if (this.#feeders.size >= streamLimits.sourcesMax) {
      const message = `a stream carries at most ${streamLimits.sourcesMax} live queries and subscriptions; end some`;
      throw new KommanderError(message, { code: 'QUEUE_FULL' });
    }
    budget.take('live queries and subscriptions', this.#holder, 1);
    try {
      budget.take('bytes for streams', this.#holder, byteCount);
    } catch (error) {
      budget.giveBack('live queries and subscriptions', this.#holder, 1);
      throw error;
    }
    const feeder = { id, byteCount, ending: new AbortController() };
    this.#feeders.set(id, feeder);
    return feeder;
  }

  remove(id: number): void {
    const feeder = this.#feeders.get(id);
    if (feeder === undefined) return;
    this.#feeders.delete(id);
    this.#port.budget.giveBack('live queries and subscriptions', this.#holder, 1);
    this.#port.budget.giveBack('bytes for streams', this.#holder, feeder.byteCount);
    void this.#port.pace().then(() => feeder.ending.abort(removed));
  }

  has(feeder: Feeder): boolean {
    return this.#feeders.get(feeder.id) === feeder;
  }

  /**
   * @returns a promise if the feeder must wait before it writes more
   * @throws QUEUE_FULL
   */
  write(text: string, feeder?: Feeder): Promise<void> | undefined {
    if (this.#reason !== undefined || (feeder && !this.has(feeder))) return undefined;
    this.#port.budget.take('bytes for streams', this.#holder, text.length);
    this.#queuedBytes += text.length;
    this.#queue += text;
    if (feeder !== undefined) this.#writers.add(feeder);
    this.#wake();
    return this.#queue.length > queuedCharsMax ? this.#taken.promise : undefined;
  }

  /** What the reader may be told of an error. That of a bug is only logged. */
  shown(thrown: unknown): KommanderError {
    if (!isKommanderError(thrown))
      this.#port.observer({
        level: 'error',
        name: 'http-request-failed',
        fields: { error: stackOf(thrown) },
      });
    return clientError(thrown);
  }

  /** The reason is the last event. What is still queued is dropped. Idempotent. */
  end(reason: unknown): void {
    if (this.#reason !== undefined) return;
    const { budget, closing } = this.#port;
    this.#reason = this.shown(reason);
    this.#timer.cancel();
    closing.removeEventListener('abort', this.#onClosing);
    for (const id of this.#feeders.keys()) this.remove(id);
    this.#takeQueue();
    budget.giveBack('bytes for streams', this.#holder, this.#bodyBytes);
    budget.giveBack('streams', this.#holder, 1);
    this.#onEnd();
    this.#wake();
  }

  #keepAlive(): void {
    this.#timer = this.#port.clock.setTimer(keepAliveMs, () => this.#keepAlive());
    if (this.#queue !== '') return;
    this.#queue = ':\n\n';
    this.#wake();
    try {
      for (const { onKeepAlive } of this.#feeders.values()) onKeepAlive?.();
    } catch (error) {
      this.end(error);
    }
  }

  #takeQueue(): string {
    const text = this.#queue;
    this.#port.budget.giveBack('bytes for streams', this.#holder, this.#queuedBytes);
    [this.#queue, this.#queuedBytes] = ['', 0];
    this.#writers.clear();
    this.#taken.resolve();
    this.#taken = Promise.withResolvers();
    return text;
  }

  async *#pieces(): AsyncGenerator<Uint8Array> {
    try {
      while (this.#reason === undefined) {
        if (this.#queue === '') {
          await new Promise<void>((resolve) => {
            this.#wake = resolve;
          });
          // One piece takes all that a batch of commands has changed.
          await nextTurn(this.#port.clock);
          continue;
        }
        const caller = await this.#context.authorize();
        for (const { check } of this.#writers) check?.(caller);
        yield Buffer.from(this.#takeQueue());
      }
    } catch (error) {
      this.end(error);
    } finally {
      this.#onClosing();
    }
    yield Buffer.from(`event: failure\ndata: ${errorBody(this.#reason as KommanderError)}\n`);
  }
}

/** Making an error for each of many feeders would take long. */
const removed = new Error('the source was removed from its stream');
