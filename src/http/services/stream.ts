// The node's side of one response of server-sent events, which carries many live queries and
// subscriptions to one client, the "reader". Each live query or subscription is a "source", and has
// a `Feeder` as its handle in the stream. A "notice" is one event from a source.
//
// A source calls `send` with a function that makes its next notice, and that function runs only
// when the reader is ready for more. This backpressure keeps copies of answers from piling up, even
// with many readers or a slow one. `#chunks` takes what is queued, checks the caller's
// authorization again, since it may have been withdrawn, and yields the body of the response.

import { assert } from '../../base/assert.ts';
import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { clientError, errorBody } from '../../base/http-errors.ts';
import { nextTurn } from '../../base/sleep.ts';
import { asError, stackOf } from '../../base/thrown.ts';
import { streamLimits } from '../../client/protocol/streams.ts';
import type { HttpAnswer } from '../../net/index.ts';
import type { Timer } from '../../ports/clock.ts';
import type { Caller } from '../caller.ts';
import type { HttpContext, Served } from '../group.ts';
import { forEachConcurrently, type StreamBudget } from './stream-limits.ts';

/** Milliseconds after which an idle stream sends a keep-alive, and checks its token again. */
const keepAliveMs = 5_000;
/** With more bytes queued, sources wait for the reader. */
const queuedBytesMax = 65_536;

export interface StreamPort extends Served {
  /** Limits the streams, sources and bytes of the whole port, and the share of each caller. */
  readonly budget: StreamBudget;
  /** Resolves when a source may be opened or ended: only a few per turn of the event loop. */
  readonly pace: () => Promise<void>;
}

/** A live query or a subscription in a stream. */
export interface Feeder {
  readonly id: number;
  readonly byteCount: number;
  /** Aborted after the feeder is removed from its stream, as soon as `pace` allows. */
  readonly stopController: AbortController;
  /** Called with each keep-alive. */
  onKeepAlive?: () => void;
  /** Called if the check of the caller refuses a notice of this feeder. */
  onRefused?: (error: unknown) => void;
  /** Once a check has refused the feeder, none of its notices is sent any more. */
  isRefused?: true;
}

/** The source of a notice, with the authorization check that the notice must pass. */
export interface Sender {
  readonly feeder: Feeder;
  /** Fails if the caller may no longer read this sender's notices. */
  readonly check: (caller: Caller) => Promise<void> | undefined;
}

/** The parts of one event. Bytes may be shared with other streams, and are not copied. */
export type EventChunks = readonly (string | Uint8Array)[];

interface Queued {
  readonly parts: EventChunks;
  readonly sender: Sender | undefined;
}

export class Stream {
  readonly authorization: string | undefined;
  readonly #port: StreamPort;
  readonly #context: HttpContext;
  readonly #budgetHolder: string;
  readonly #onEnd: () => void;
  readonly #feeders = new Map<number, Feeder>();
  /** What the reader has not taken. */
  #queue: Queued[] = [];
  #queuedBytes = 0;
  /** Charged to the budget: the request's body, and the texts that `write` has queued at once. */
  #bodyBytes = 0;
  #chargedBytes = 0;
  /** The reader waits for the next piece. */
  #isReaderReady = false;
  /**
   * The feeders that wait for the reader, oldest first, each with the function that makes and
   * queues its notice.
   */
  readonly #waiting = new Map<Feeder, () => void>();
  #wake = (): void => {};
  #timer: Timer;
  #endReason: KommanderError | undefined;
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
    this.#budgetHolder = `${context.address()} ${this.authorization}`;
    port.budget.take('streams', this.#budgetHolder, 1);
    this.#timer = port.clock.setTimer(keepAliveMs, () => this.#keepAlive());
    for (const signal of [port.closing, context.signal])
      signal.addEventListener('abort', this.#onClosing);
  }

  /**
   * Returns the HTTP response, whose body begins with `firstText`.
   *
   * @param bodyBytes the size of the request's body, which the port keeps until the answer ends
   * @throws QUEUE_FULL, after which the stream has ended
   */
  answer(firstText: string, bodyBytes: number): HttpAnswer {
    try {
      this.#port.budget.take('bytes for streams', this.#budgetHolder, bodyBytes);
    } catch (error) {
      this.end(error);
      throw error;
    }
    this.#bodyBytes = bodyBytes;
    this.#queue.unshift({ parts: [firstText], sender: undefined });
    if (this.#port.closing.aborted || this.#context.signal.aborted) this.#onClosing();
    // `x-accel-buffering` keeps nginx from collecting the events.
    const headers = { 'content-type': 'text/event-stream', 'x-accel-buffering': 'no' };
    return { status: 200, headers, stream: this.#chunks() };
  }

  /** Replaces the feeder of this id. @throws QUEUE_FULL, and what has ended the stream */
  add(id: number, byteCount: number): Feeder {
    const { budget } = this.#port;
    if (this.#endReason !== undefined) throw this.#endReason;
    this.remove(id);
    if (this.#feeders.size >= streamLimits.sourcesMax) {
      const message = `a stream carries at most ${streamLimits.sourcesMax} live queries and subscriptions; end some`;
      throw new KommanderError(message, { code: 'QUEUE_FULL' });
    }
    budget.take('live queries and subscriptions', this.#budgetHolder, 1);
    try {
      budget.take('bytes for streams', this.#budgetHolder, byteCount);
    } catch (error) {
      budget.giveBack('live queries and subscriptions', this.#budgetHolder, 1);
      throw error;
    }
    const feeder = { id, byteCount, stopController: new AbortController() };
    this.#feeders.set(id, feeder);
    return feeder;
  }

  remove(id: number): void {
    const feeder = this.#feeders.get(id);
    if (feeder === undefined) return;
    this.#feeders.delete(id);
    this.#waiting.get(feeder)?.();
    this.#port.budget.giveBack('live queries and subscriptions', this.#budgetHolder, 1);
    this.#port.budget.giveBack('bytes for streams', this.#budgetHolder, feeder.byteCount);
    void this.#port.pace().then(() => feeder.stopController.abort(removed));
  }

  has(feeder: Feeder): boolean {
    return this.#feeders.get(feeder.id) === feeder;
  }

  /** Queues a short text at once. @throws QUEUE_FULL */
  write(text: string, sender?: Sender): void {
    if (this.#endReason !== undefined || (sender && !this.has(sender.feeder))) return;
    this.#port.budget.take('bytes for streams', this.#budgetHolder, text.length);
    this.#chargedBytes += text.length;
    this.#push({ parts: [text], sender });
  }

  /**
   * Makes and queues a notice as soon as the reader is ready, unless its feeder leaves first.
   *
   * @returns a promise if the feeder must wait before it sends more
   * @throws what `make` throws
   */
  send(sender: Sender, make: () => EventChunks): Promise<void> | undefined {
    const { feeder } = sender;
    assert(!this.#waiting.has(feeder), 'a feeder sends one notice at a time');
    const queue = (): undefined => {
      if (this.has(feeder)) this.#push({ parts: make(), sender });
    };
    if (!this.has(feeder) || (this.#hasCapacity() && this.#waiting.size === 0)) return queue();
    return new Promise((resolve, reject) => {
      this.#waiting.set(feeder, () => {
        this.#waiting.delete(feeder);
        try {
          resolve(queue());
        } catch (error) {
          reject(asError(error));
        }
      });
    });
  }

  /** What the reader may be told of an error. The details of a bug are only logged. */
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
    if (this.#endReason !== undefined) return;
    const { budget, closing } = this.#port;
    this.#endReason = this.shown(reason);
    this.#timer.cancel();
    closing.removeEventListener('abort', this.#onClosing);
    for (const id of this.#feeders.keys()) this.remove(id);
    this.#takeQueue();
    budget.giveBack('bytes for streams', this.#budgetHolder, this.#bodyBytes);
    budget.giveBack('streams', this.#budgetHolder, 1);
    this.#onEnd();
    this.#wake();
  }

  #keepAlive(): void {
    this.#timer = this.#port.clock.setTimer(keepAliveMs, () => this.#keepAlive());
    // A keep-alive may send a subscription's cursor, which must not overtake an item that waits.
    if (this.#queue.length > 0 || this.#waiting.size > 0) return;
    this.#push({ parts: [':\n\n'], sender: undefined });
    try {
      for (const { onKeepAlive } of this.#feeders.values()) onKeepAlive?.();
    } catch (error) {
      this.end(error);
    }
  }

  #hasCapacity(): boolean {
    return this.#isReaderReady && this.#queuedBytes < queuedBytesMax;
  }

  #push(queued: Queued): void {
    this.#queue.push(queued);
    for (const { length } of queued.parts) this.#queuedBytes += length;
    this.#wake();
  }

  #takeQueue(): Queued[] {
    this.#port.budget.giveBack('bytes for streams', this.#budgetHolder, this.#chargedBytes);
    this.#chargedBytes = 0;
    this.#queuedBytes = 0;
    this.#isReaderReady = false;
    return this.#queue.splice(0);
  }

  /** Resolves when something is queued, or the stream has ended. */
  async #waitForQueued(): Promise<void> {
    this.#isReaderReady = true;
    for (const queue of this.#waiting.values()) {
      if (!this.#hasCapacity()) return;
      queue();
    }
    if (this.#queue.length === 0 && this.#endReason === undefined)
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    // Waits one turn of the event loop, so that one chunk has all notices of a batch of commands.
    await nextTurn(this.#port.clock);
  }

  /** Those notices that the caller may still read. @throws if it may no longer have the stream */
  async #filterAuthorized(taken: readonly Queued[]): Promise<Queued[]> {
    const caller = await this.#context.authorize();
    const senders = new Set(taken.flatMap(({ sender }) => sender ?? []));
    await forEachConcurrently([...senders], async ({ feeder, check }) => {
      try {
        if (!feeder.isRefused) await check(caller);
      } catch (error) {
        feeder.isRefused = true;
        feeder.onRefused?.(error);
      }
    });
    return taken.filter(({ sender }) => !sender?.feeder.isRefused);
  }

  async *#chunks(): AsyncGenerator<Uint8Array> {
    try {
      while (this.#endReason === undefined) {
        await this.#waitForQueued();
        if (this.#endReason === undefined)
          yield* chunksOf(await this.#filterAuthorized(this.#takeQueue()));
      }
    } catch (error) {
      this.end(error);
    } finally {
      this.#onClosing();
    }
    yield Buffer.from(`event: failure\ndata: ${errorBody(this.#endReason as KommanderError)}\n`);
  }
}

/** Joins the texts between shared bytes. */
function* chunksOf(queued: readonly Queued[]): Generator<Uint8Array> {
  let text = '';
  for (const part of queued.flatMap(({ parts }) => parts)) {
    if (typeof part === 'string') {
      text += part;
      continue;
    }
    if (text !== '') yield Buffer.from(text);
    text = '';
    yield part;
  }
  if (text !== '') yield Buffer.from(text);
}

/**
 * The reason with which all feeders are aborted, because making an error for each would take long.
 */
const removed = new Error('the source was removed from its stream');
