// `follow`: a live query as a store from which a web page renders. Unlike an iterator, it can say
// that its answer is out of date, and so it need never give up. Components ask for a store whenever
// they render, so that must cost nothing, and all stores of one query and input share one reader (a
// consumer of the client's event stream, see stream.ts). A notice is a message from the node for a
// reader, and a gap is a period in which the reader is disconnected.

import { must } from '../../base/assert.ts';
import { isKommanderError, type KommanderError } from '../../base/errors.ts';
import { tokenThrew } from '../core/credentials.ts';
import { malformedStream } from '../core/event-stream.ts';
import { alarm } from '../core/runtime.ts';
import type { StreamSource } from '../protocol/streams.ts';
import { unpackValue } from '../protocol/values.ts';
import type { LiveState, LiveStore } from '../stream-api.ts';
import type { ClientStream, Reader } from './stream.ts';

/**
 * Milliseconds without a node for which an answer still counts as current, so that a page does not
 * flicker whenever its stream changes its token or its node.
 */
export const graceMs = 2_000;

type StreamRequest = Omit<StreamSource, 'id'>;
type State = LiveState<unknown>;
type Listener = (state: State) => void;
/**
 * Counts a reader against the client's limits.
 * @returns the function that releases it
 * @throws QUEUE_FULL, NODE_CLOSED
 */
type RegisterReader = (reader: Reader) => () => void;

const unanswered: State = {
  isCurrent: false,
  answer: undefined,
  error: undefined,
  hasEnded: false,
};

export class LiveStores {
  readonly #stream: ClientStream;
  /**
   * Absent in server-side rendering. A store then keeps its initial state, which matches the
   * browser's first render.
   */
  readonly #registerReader: RegisterReader | undefined;
  /** The stores that have subscribers, by the JSON of their requests. */
  readonly #subscribedStores = new Map<
    string,
    { store: LiveStore<unknown>; reader: StoreReader }
  >();

  constructor(stream: ClientStream, registerReader: RegisterReader | undefined) {
    this.#stream = stream;
    this.#registerReader = registerReader;
  }

  storeOf(request: StreamRequest): LiveStore<unknown> {
    const id = JSON.stringify(request);
    const store: LiveStore<unknown> = this.#subscribedStores.get(id)?.store ?? {
      getSnapshot: () => this.#subscribedStores.get(id)?.reader.state ?? unanswered,
      subscribe: (listener) => {
        if (!this.#subscribedStores.has(id))
          this.#subscribedStores.set(id, { store, reader: new StoreReader(this.#stream, request) });
        return this.#subscribe(id, listener);
      },
    };
    return store;
  }

  #subscribe(id: string, listener: Listener): () => void {
    const { reader } = must(
      this.#subscribedStores.get(id),
      'a store is noted before its subscriber',
    );
    // The listener is wrapped, so that one function that subscribes twice has two entries.
    const wrapper: Listener = (state) => listener(state);
    if (this.#registerReader !== undefined) reader.begin(this.#registerReader);
    reader.listeners.add(wrapper);
    notify(wrapper, reader.state);
    return () => {
      reader.listeners.delete(wrapper);
      // The reader is stopped later, because React may subscribe again right after unsubscribing.
      queueMicrotask(() => {
        if (reader.listeners.size > 0 || this.#subscribedStores.get(id)?.reader !== reader) return;
        this.#subscribedStores.delete(id);
        reader.stop();
      });
    };
  }
}

class StoreReader implements Reader {
  readonly retriesRefusals = true;
  readonly listeners = new Set<Listener>();
  state = unanswered;
  readonly #stream: ClientStream;
  readonly #request: StreamRequest;
  /** The text and the cursor of the answer. */
  #text: string | undefined;
  #cursor = '';
  /** Present while it is in the stream. */
  #release: (() => void) | undefined;
  #cancelGrace: (() => void) | undefined;
  /** The error with which the reader has lost its connection. */
  #reason: KommanderError | undefined;

  constructor(stream: ClientStream, request: StreamRequest) {
    this.#stream = stream;
    this.#request = request;
  }

  /** Joins the stream, unless it has already joined. */
  begin(registerReader: RegisterReader): void {
    if (this.#release !== undefined) return;
    try {
      this.#release = registerReader(this);
    } catch (error) {
      return this.onEnd(error);
    }
    this.#stream.add(this);
  }

  stop(): void {
    this.#endGap();
    this.#stream.remove(this);
    this.#release?.();
    this.#release = undefined;
  }

  source(): StreamRequest {
    return { ...this.#request, after: this.#cursor };
  }

  onNotice(text: string | undefined, cursor: string | undefined): void {
    let { answer } = this.state;
    const isNew = text !== undefined && text !== this.#text;
    try {
      if (isNew) answer = unpackValue(text);
    } catch (cause) {
      return this.onEnd(malformedStream('a value that cannot be read', cause));
    }
    this.#endGap();
    this.#text = text ?? this.#text;
    this.#cursor = cursor ?? '';
    if (isNew || !this.state.isCurrent)
      this.#set({ isCurrent: true, answer, error: undefined, hasEnded: false });
  }

  onGap(reason: KommanderError | undefined): void {
    // An outage that lasts must not draw the page again at each attempt.
    if (reason !== undefined && reason.message !== this.#reason?.message) this.#reason = reason;
    if (this.state.isCurrent)
      this.#cancelGrace ??= alarm(graceMs, undefined, () => this.#setOutdated(this.#reason, false));
    else this.#setOutdated(this.#reason, false);
  }

  onEnd(error: unknown): void {
    this.stop();
    this.#setOutdated(isKommanderError(error) ? error : tokenThrew(error), true);
  }

  #endGap(): void {
    this.#cancelGrace?.();
    this.#cancelGrace = undefined;
    this.#reason = undefined;
  }

  #setOutdated(error: KommanderError | undefined, hasEnded: boolean): void {
    const { state } = this;
    if (state.isCurrent || state.error !== error || state.hasEnded !== hasEnded)
      this.#set({ isCurrent: false, answer: state.answer, error, hasEnded });
  }

  #set(state: State): void {
    this.state = state;
    // A listener may add or remove others, or change the state again.
    for (const listener of [...this.listeners])
      if (this.listeners.has(listener) && this.state === state) notify(listener, state);
  }
}

/** The error of a listener is uncaught, as in any event, and does not end the client's stream. */
function notify(listener: Listener, state: State): void {
  try {
    listener(state);
  } catch (error) {
    queueMicrotask(() => {
      throw error;
    });
  }
}
