// Gives the application its live queries and subscriptions as async iterators. Each of them is a
// "reader" of the client's one stream of server-sent events (stream.ts). The stream calls a
// reader's `onNotice` for each message that the node has sent for it, and `onGap` when the reader
// is disconnected.
//
// Because the stream is shared, an iterator that the application reads slowly must not hold up the
// others. So each reader has a buffer. A live query keeps only its latest answer there. A
// subscription must lose nothing, so it leaves the stream when its buffer is full, and rejoins at
// its cursor (its position among the events) once the buffer is empty.

import { must } from '../../base/assert.ts';
import { KommanderError } from '../../base/errors.ts';
import { onAbort } from '../../base/on-abort.ts';
import type { OptionTable } from '../../base/option-table.ts';
import { isObject } from '../../base/plain-object.ts';
import { aText, callRules, checkOptions } from '../core/arguments.ts';
import type { Caller } from '../core/attempts.ts';
import { malformedStream } from '../core/event-stream.ts';
import { alarm } from '../core/runtime.ts';
import { aborted } from '../protocol/answers.ts';
import { type StreamSource, streamLimits } from '../protocol/streams.ts';
import { unpackValue } from '../protocol/values.ts';
import type { FollowOptions, LiveStore, RemoteSubscribeOptions } from '../stream-api.ts';
import { LiveStores } from './live-stores.ts';
import { ClientStream, type Reader } from './stream.ts';

/**
 * A subscription leaves the stream while its reader has this many characters still to take. Each
 * item counts as its length plus 256.
 */
export const untakenCharsMax = 1_048_576;
const defaultTimeoutMs = 60_000;

type StreamRequest = Omit<StreamSource, 'id'>;

interface QueryName {
  readonly service: string;
  readonly name: string;
}

const subscribeRules: OptionTable<RemoteSubscribeOptions> = {
  ...callRules,
  key: aText,
  after: { ...aText, allowsNull: true },
  from: {
    expected: 'first, oldest, now, or { query, input }',
    accepts: (from) =>
      isObject(from)
        ? typeof from.query === 'string'
        : from === 'first' || from === 'oldest' || from === 'now',
  },
};

export class StreamReaders {
  readonly #stream: ClientStream;
  readonly #packInput: (input: unknown) => string;
  readonly #stores: LiveStores;
  readonly #open = new Set<Reader>();
  /** The bytes that the open readers take up in the request for a stream. */
  #byteCount = 0;
  #closeError: KommanderError | undefined;

  constructor(caller: Caller, packInput: (input: unknown) => string) {
    this.#stream = new ClientStream(caller);
    this.#packInput = packInput;
    const admit = (reader: Reader) => this.#register(reader);
    this.#stores = new LiveStores(this.#stream, caller.servers.lacksPage ? undefined : admit);
  }

  /** @throws INVALID_ARGUMENT */
  follow({ service, name }: QueryName, input: unknown): LiveStore<unknown> {
    return this.#stores.storeOf({ kind: 'live', service, name, input: this.#packInput(input) });
  }

  live(
    { service, name }: QueryName,
    input: unknown,
    options: FollowOptions = {},
  ): AsyncGenerator<unknown, void> {
    return this.#iterate(options, () => {
      checkOptions(options, callRules);
      return { kind: 'live', service, name, input: this.#packInput(input) };
    });
  }

  subscribe(service: string, options: RemoteSubscribeOptions = {}): AsyncGenerator<unknown, void> {
    return this.#iterate(options, () => {
      checkOptions(options, subscribeRules);
      const { key, after, from } = options;
      const place = { kind: 'subscription', service, key, after: after ?? undefined } as const;
      if (typeof from !== 'object') return { ...place, from };
      return { ...place, name: from.query, input: this.#packInput(from.input) };
    });
  }

  close(): void {
    const details = { code: 'NODE_CLOSED', mayHaveCommitted: false } as const;
    this.#closeError = new KommanderError('the client is closed', details);
    for (const reader of this.#open) reader.onEnd(this.#closeError);
  }

  #iterate(options: FollowOptions, requestOf: () => StreamRequest): AsyncGenerator<unknown, void> {
    const leaving = new AbortController();
    const values = this.#values(options, requestOf, leaving.signal);
    const finish = values.return.bind(values);
    // By itself, `return` would wait for the next notice, which may never come.
    values.return = (value) => {
      leaving.abort();
      return finish(value);
    };
    return values;
  }

  async *#values(
    options: FollowOptions,
    requestOf: () => StreamRequest,
    leaving: AbortSignal,
  ): AsyncGenerator<unknown, void> {
    const request = requestOf();
    const { signal, timeoutMs = defaultTimeoutMs } = options;
    const reader = new BufferedReader(this.#stream, request, timeoutMs);
    const abort = (): void => reader.onEnd(aborted(signal ?? leaving, false));
    const release = this.#register(reader);
    // A signal that is aborted already is handled below, once `onRelease` is set.
    const forget = signal?.aborted ? undefined : onAbort(signal, abort);
    leaving.addEventListener('abort', abort);
    reader.onRelease = () => {
      release();
      forget?.();
    };
    try {
      if (signal?.aborted) abort();
      else this.#stream.add(reader);
      for (;;) {
        await reader.waitForUpdate();
        if (leaving.aborted) return;
        if (signal?.aborted) throw aborted(signal, false);
        yield reader.take();
      }
    } finally {
      abort();
    }
  }

  /**
   * Counts a reader against the client's limits.
   * @returns the function that releases it
   * @throws QUEUE_FULL, NODE_CLOSED
   */
  #register(reader: Reader): () => void {
    const { sourcesMax, bodyBytesMax } = streamLimits;
    const request = reader.source();
    const byteCount = new TextEncoder().encode(JSON.stringify(request)).length;
    if (this.#closeError !== undefined) throw this.#closeError;
    // The rest of a request is for ids and cursors.
    const bytesMax = bodyBytesMax / 2;
    if (this.#open.size >= sourcesMax || this.#byteCount + byteCount > bytesMax) {
      const message = `a client has at most ${sourcesMax} live queries and subscriptions, with ${bytesMax} bytes of names and inputs; end some, or use another client`;
      throw new KommanderError(message, { code: 'QUEUE_FULL' });
    }
    this.#open.add(reader);
    this.#byteCount += byteCount;
    return () => {
      if (this.#open.delete(reader)) this.#byteCount -= byteCount;
    };
  }
}

/** One live query or subscription, with a buffer of the items that the application has not read. */
class BufferedReader implements Reader {
  /**
   * Whether it keeps waiting when its token is refused or a node is at capacity. Before its first
   * notice it fails instead, because the refusal then points to a misconfiguration.
   */
  retriesRefusals = false;
  onRelease = (): void => {};
  readonly #stream: ClientStream;
  readonly #request: StreamRequest;
  readonly #timeoutMs: number;
  #unread: { readonly value: string; readonly cursor: string | undefined }[] = [];
  #unreadChars = 0;
  /** The position after the last item that has come, even if that item is still untaken. */
  #cursor: string | undefined;
  #lastTaken: string | undefined;
  #isPaused = false;
  #endError: KommanderError | undefined;
  #disconnectReason: KommanderError | undefined;
  #cancelAlarm: (() => void) | undefined;
  #wake = (): void => {};

  constructor(stream: ClientStream, request: StreamRequest, timeoutMs: number) {
    this.#stream = stream;
    this.#request = request;
    this.#timeoutMs = timeoutMs;
    this.#cursor = request.kind === 'live' ? '' : request.after;
  }

  source(): StreamRequest {
    return { ...this.#request, after: this.#cursor };
  }

  onNotice(value: string | undefined, cursor: string | undefined): void {
    this.retriesRefusals = true;
    this.#stopAlarm();
    this.#cursor = cursor ?? (this.#request.kind === 'live' ? '' : this.#cursor);
    if (value === undefined) return;
    if (this.#request.kind === 'live')
      this.#unread = value === this.#lastTaken ? [] : [{ value, cursor }];
    else {
      this.#unread.push({ value, cursor });
      this.#unreadChars += value.length + 256;
      this.#isPaused = this.#unreadChars >= untakenCharsMax;
      if (this.#isPaused) this.#stream.remove(this);
    }
    this.#wake();
  }

  onGap(reason: KommanderError | undefined): void {
    this.#disconnectReason = reason ?? this.#disconnectReason;
    this.#cancelAlarm ??= alarm(this.#timeoutMs, undefined, () => {
      // Nodes were reached but refused the token, so the caller gets that error instead.
      if (this.#disconnectReason?.code === 'NOT_AUTHENTICATED')
        return this.onEnd(this.#disconnectReason);
      const what = this.#request.kind === 'live' ? 'live query' : 'subscription';
      const why =
        this.#disconnectReason?.message ?? 'check the URLs, and that any proxy passes streams on';
      const message = `no node has served the ${what} for ${this.#timeoutMs} ms: ${why}`;
      this.onEnd(
        new KommanderError(message, { code: 'TRANSPORT_FAILED', cause: this.#disconnectReason }),
      );
    });
  }

  onEnd(error: KommanderError): void {
    this.#endError ??= error;
    this.#stopAlarm();
    this.#stream.remove(this);
    this.onRelease();
    this.#wake();
  }

  async waitForUpdate(): Promise<void> {
    if (this.#isPaused && this.#unread.length === 0 && this.#endError === undefined) {
      this.#isPaused = false;
      this.#stream.add(this);
    }
    while (this.#unread.length === 0 && this.#endError === undefined)
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
  }

  /** @throws the error that has ended the reader, once the buffer is empty */
  take(): unknown {
    const { value, cursor } = this.#unread.shift() ?? { value: undefined };
    if (value === undefined) throw must(this.#endError, 'without a value, the news is the end');
    this.#lastTaken = value;
    this.#unreadChars -= value.length + 256;
    try {
      const taken = unpackValue(value);
      return this.#request.kind === 'live' ? taken : { ...(taken as object), cursor };
    } catch (cause) {
      throw malformedStream('a value that cannot be read', cause);
    }
  }

  #stopAlarm(): void {
    this.#cancelAlarm?.();
    [this.#cancelAlarm, this.#disconnectReason] = [undefined, undefined];
  }
}
