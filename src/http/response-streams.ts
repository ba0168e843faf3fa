// Streams the response bodies of the `fetch` handler (standard `Request` and `Response`), with
// backpressure. A source is read only as fast as its caller takes it. At shutdown, a framework
// waits for its open responses, and we cannot watch its server as `mounted-answers.ts` does. So
// event streams end on SIGINT or SIGTERM, and their clients reconnect to another node.

import process from 'node:process';
import type { Clock } from '../ports/clock.ts';

interface ActiveStream {
  /** Ends the work of the source. */
  readonly clientGone: AbortController;
  /** It is a stream of events, whose client reconnects whenever it ends. */
  readonly isEndless: boolean;
}

const stopSignals = ['SIGINT', 'SIGTERM'] as const;

export class ResponseStreams {
  readonly #clock: Clock;
  readonly #stalledMs: number;
  readonly #open = new Set<ActiveStream>();
  #isListening = false;
  #isStopping = false;

  /** @param stalledMs a stream is aborted when its caller has read nothing for this long */
  constructor(clock: Clock, stalledMs: number) {
    this.#clock = clock;
    this.#stalledMs = stalledMs;
  }

  /** The process has been told to stop, so no stream of events may begin. */
  get isStopping(): boolean {
    return this.#isStopping;
  }

  /** @returns the body, and a promise of its end, which rejects with what the source throws */
  begin(
    source: AsyncIterable<Uint8Array>,
    activeStream: ActiveStream,
  ): { readonly body: ReadableStream<Uint8Array>; readonly sent: Promise<void> } {
    const { clientGone, isEndless } = activeStream;
    const body = new Body(clientGone);
    const endEarly = (): void =>
      body.end(isEndless ? undefined : new Error('the answer is not whole'));
    const pump = async (): Promise<void> => {
      for await (const piece of source) {
        if (clientGone.signal.aborted) return endEarly();
        const timer = this.#clock.setTimer(this.#stalledMs, () => {
          body.end(new Error('the caller takes nothing of the answer'));
          clientGone.abort();
        });
        await body.write(piece);
        timer.cancel();
      }
      body.end();
    };
    if (isEndless) this.#listen();
    this.#open.add(activeStream);
    clientGone.signal.addEventListener('abort', endEarly);
    const sent = pump()
      .catch((error: unknown) => {
        body.end(new Error('the answer is not whole'));
        if (!clientGone.signal.aborted) throw error;
      })
      .finally(() => this.#open.delete(activeStream));
    return { body: body.stream, sent };
  }

  close(): void {
    for (const signal of stopSignals) process.off(signal, this.#onSignal);
    for (const { clientGone } of this.#open) clientGone.abort();
  }

  #listen(): void {
    if (this.#isListening) return;
    this.#isListening = true;
    // Prepended and one-time, so that it is removed before other listeners run: some of those
    // decide whether to exit by counting the listeners.
    for (const signal of stopSignals) process.prependOnceListener(signal, this.#onSignal);
  }

  readonly #onSignal = (signal: NodeJS.Signals): void => {
    this.#isStopping = true;
    for (const { clientGone, isEndless } of this.#open) if (isEndless) clientGone.abort();
    // If ours was the only listener, it has suppressed the default exit, so raise the signal again.
    if (process.listenerCount(signal) === 0) process.kill(process.pid, signal);
  };
}

/** A stream that holds one piece, and that may be ended more than once. */
class Body {
  readonly stream: ReadableStream<Uint8Array>;
  /** Undefined after the end. */
  #controller: ReadableStreamDefaultController<Uint8Array> | undefined;
  #onTaken = (): void => {};

  constructor(clientGone: AbortController) {
    this.stream = new ReadableStream({
      start: (controller) => {
        this.#controller = controller;
      },
      pull: (controller) => {
        if ((controller.desiredSize ?? 0) > 0) this.#onTaken();
      },
      cancel: () => {
        this.#controller = undefined;
        clientGone.abort();
      },
    });
  }

  /** Resolves when the piece is taken, or the stream has ended. */
  write(piece: Uint8Array): Promise<void> {
    return new Promise((resolve) => {
      this.#onTaken = resolve;
      if (this.#controller === undefined) resolve();
      else this.#controller.enqueue(piece);
    });
  }

  end(error?: Error): void {
    if (error === undefined) this.#controller?.close();
    else this.#controller?.error(error);
    this.#controller = undefined;
    this.#onTaken();
  }
}
