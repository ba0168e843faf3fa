// Multiplexes all live queries and subscriptions of a client (its "readers") over one stream of
// server-sent events. A "notice" is an event for one reader. When a reader is added or removed, a
// separate request (a "change") tells the node that serves the stream. If that request or the node
// fails, the client opens a new connection, on which every reader resumes from its cursor.
//
// There are two special cases:
// - During a deployment, the node may lack the service or query of some readers. These move to a
//   second, fallback stream, which looks for a node that has it.
// - Over HTTP/1.1, all tabs of a browser share six connections to a server, so only a few streams
//   may stay open (`LongRequest` decides which). Any other stream polls: it ends once every reader
//   has had a notice, and reconnects after a pause.

import { isKommanderError, KommanderError } from '../../base/errors.ts';
import type { Caller } from '../core/attempts.ts';
import { credentialsOf } from '../core/call-attempts.ts';
import { tokenOf, withToken } from '../core/credentials.ts';
import {
  awaitsToken,
  malformedStream,
  openStream,
  reopeningMsOf,
  type SentEvent,
  sentEvents,
} from '../core/event-stream.ts';
import { LongRequest } from '../core/long-requests.ts';
import { send } from '../core/request-transport.ts';
import { afterTurn, alarm, jittered, pause, stopwatch, tab } from '../core/runtime.ts';
import { noteFailure, type Server } from '../core/servers.ts';
import { errorIn, fieldsIn, timeoutReason } from '../protocol/answers.ts';
import {
  isTransientStreamError,
  type StreamRequest,
  type StreamSource,
  streamPath,
} from '../protocol/streams.ts';
import { decodeFinalResult } from './calls.ts';

/** A live query or a subscription, as the stream sees it. */
export interface Reader {
  /**
   * Whether it keeps waiting when its token is refused or a node is at capacity. A reader that has
   * never been served fails instead, because the refusal then points to a misconfiguration.
   */
  readonly retriesRefusals: boolean;
  /** The request that resumes it from its current cursor. */
  source(): Omit<StreamSource, 'id'>;
  onNotice(value: string | undefined, cursor: string | undefined): void;
  /**
   * The reader is disconnected, until its next notice (a message from the node for this reader).
   */
  onGap(reason: KommanderError | undefined): void;
  onEnd(error: KommanderError): void;
}

/** After a connection that has lasted so long, the next one begins without a pause. */
const healthyMs = 15_000;
/**
 * If a node cannot serve one reader, it serves the others for this long before the next node is
 * tried.
 */
const moveMs = 1_000;
/** The same if the node was at capacity, or its hook `authorize` has thrown. */
const slowMoveMs = 4_000;
/** Milliseconds of silence after which a node counts as lost. It speaks every five seconds. */
const silenceMs = 12_000;
/** Milliseconds between reconnects while the browser is offline. Coming online ends the pause. */
const offlineMs = 40_000;
/** Milliseconds for the answer to a change, the request that adds or removes readers. */
const changeMsMax = 2_000;
/**
 * Behind a load balancer, a change may need several tries to reach the stream's node. The
 * alternative is a new connection, which costs more the more readers there are. So a change gets
 * one more try for every `readersForEach` readers, up to `max` more.
 */
const changeTries = { max: 8, readersForEach: 8 } as const;
const headers = { 'content-type': 'application/json' };

interface Connection {
  readonly stopController: AbortController;
  /** By id, the readers that the node has, or is being told of. */
  readonly readers: Map<number, Reader>;
  readonly ids: Map<Reader, number>;
  nextId: number;
  /** The readers that have had no notice on this connection. */
  readonly unservedReaders: Set<Reader>;
  /** It has ended so that other tabs can use the browser's connection. */
  hasYieldedConnection: boolean;
  /** The additions and removals that have not been sent to the node yet. */
  readonly pendingAdditions: Set<Reader>;
  pendingRemovals: number[];
  isChanging: boolean;
  /**
   * The kind, service and query of its first reader. A node that lacks them refuses the whole
   * stream with ROUTE_NOT_FOUND.
   */
  firstNames?: string;
  server?: Server;
  /** The stream's id on the node. */
  stream?: string;
  cancelMove?: () => void;
}

export class ClientStream {
  readonly #caller: Caller;
  readonly #readers = new Set<Reader>();
  #connection: Connection | undefined;
  #fallbackStream: ClientStream | undefined;
  #isRunning = false;
  readonly #longRequest = new LongRequest();
  /** Ends the pause between two connections. */
  #pauseController = new AbortController();
  #isPolling = false;

  constructor(caller: Caller) {
    this.#caller = caller;
  }

  add(reader: Reader): void {
    this.#readers.add(reader);
    reader.onGap(undefined);
    this.#connection?.pendingAdditions.add(reader);
    this.#connection?.unservedReaders.add(reader);
    if (this.#isPolling) this.#pauseController.abort();
    if (this.#isRunning) void this.#sendChanges();
    else void this.#run();
  }

  remove(reader: Reader): void {
    const connection = this.#connection;
    if (!this.#readers.delete(reader)) return this.#fallbackStream?.remove(reader);
    const id = connection?.ids.get(reader);
    connection?.pendingAdditions.delete(reader);
    connection?.unservedReaders.delete(reader);
    if (connection !== undefined && id !== undefined) {
      connection.ids.delete(reader);
      connection.readers.delete(id);
      connection.pendingRemovals.push(id);
    }
    if (this.#readers.size > 0) return void this.#sendChanges();
    connection?.stopController.abort();
    this.#pauseController.abort();
  }

  /**
   * Opens one connection after another. Never rejects. It ends with the last reader, and so does
   * not keep a process alive.
   */
  async #run(): Promise<void> {
    this.#isRunning = true;
    // A browser may keep a dead connection open after it has lost its network, so it is ended here.
    const stopListening = tab.onOffline(() => this.#connection?.stopController.abort());
    const stopWaking = tab.onOnline(() => this.#pauseController.abort());
    for (let failedCount = 0; this.#readers.size > 0;) {
      await new Promise<void>(afterTurn);
      const ageMs = stopwatch();
      const connection = newConnection();
      this.#connection = connection;
      this.#pauseController = new AbortController();
      const error = await this.#follow(connection).catch((thrown: unknown) => thrown);
      const wasEndedByClient = connection.stopController.signal.aborted;
      connection.stopController.abort();
      connection.cancelMove?.();
      this.#connection = undefined;
      if (connection.hasYieldedConnection) {
        failedCount = 0;
        await this.#pauseForOtherTabs();
      }
      if (wasEndedByClient || connection.hasYieldedConnection) {
        for (const reader of this.#readers) reader.onGap(undefined);
        continue;
      }
      if (!this.#reportFailure(connection, error)) continue;
      if (connection.server !== undefined) noteFailure(connection.server);
      failedCount = ageMs() < healthyMs ? failedCount + 1 : 0;
      const isCutOff = tab.isOffline() && connection.server === undefined;
      await pause(
        isCutOff ? offlineMs : reopeningMsOf(failedCount, error),
        this.#pauseController.signal,
      );
    }
    stopWaking();
    stopListening();
    this.#longRequest.end();
    this.#isRunning = false;
  }

  async #pauseForOtherTabs(): Promise<void> {
    this.#isPolling = true;
    await pause(this.#longRequest.pauseMs, this.#pauseController.signal);
    this.#isPolling = false;
  }

  /** Tells the readers why a connection has ended. @returns whether the next one needs a pause */
  #reportFailure({ server, firstNames }: Connection, error: unknown): boolean {
    const readers = [...this.#readers];
    const reason = isKommanderError(error) ? error : undefined;
    // An error of a stream that was open (it has a `server`) is not final. If its token has
    // expired, for example, the option `token` may give a new one for the next connection.
    const isFinal =
      reason === undefined || (!isTransientStreamError(reason) && server === undefined);
    // These errors are the fault of some readers, and the others go on at once.
    let blamed: readonly Reader[] | undefined;
    if (reason?.code === 'ROUTE_NOT_FOUND')
      blamed = readers.filter((reader) => namesOf(reader) === firstNames);
    else if (reason?.code === 'BODY_TOO_LARGE') blamed = largestOf(readers);
    for (const reader of blamed ?? readers) {
      const waits = reader.retriesRefusals && awaitsToken(this.#caller, reason);
      if (isFinal && !waits) reader.onEnd(error as KommanderError);
      else reader.onGap(reason);
    }
    return blamed === undefined || !isFinal;
  }

  /**
   * Opens the stream, and passes its notices to the readers. @throws why the connection has ended
   */
  async #follow(connection: Connection): Promise<never> {
    const caller = this.#caller;
    const { stopController, unservedReaders } = connection;
    const { signal } = stopController;
    const [first] = this.#readers;
    if (first === undefined) stopController.abort();
    else connection.firstNames = namesOf(first);
    const request = {
      method: 'POST',
      path: () => streamPath,
      headers: () => headers,
      body: JSON.stringify({ add: sourcesOf(connection, this.#readers) } satisfies StreamRequest),
      // As for a call of a service, further nodes are asked if one lacks the service or query.
      leader: () => undefined,
    } as const;
    signal.throwIfAborted();
    const limits = { signal, timeoutMs: caller.attemptMs };
    const { server, body, isOnSocket } = await openStream(caller, request, limits);
    connection.server = server;
    if (signal.aborted) await body.cancel();
    signal.throwIfAborted();
    this.#longRequest.noteServer(server.origin, isOnSocket);
    const shouldYieldConnection = (): boolean =>
      unservedReaders.size === 0 && !this.#longRequest.mayStayOpen;
    const onEnded = (): void => {
      connection.hasYieldedConnection = true;
    };
    const reading = this.#longRequest.isLimited
      ? { silenceMs, shouldYieldConnection, onEnded }
      : { silenceMs };
    for await (const event of sentEvents(server.url, body, signal, reading)) {
      if (signal.aborted) break;
      if (event.event === 'failure') throw errorIn(server.url, 200, event.data ?? '');
      if (event.event === 'open') {
        connection.stream = event.data ?? '';
        void this.#sendChanges();
      } else if (event.event === undefined) takeNotice(connection, event, this.#moveToFallback);
    }
    const message = `the stream from ${server.url} has ended or fallen silent: check the node, and that any proxy passes streams on`;
    throw new KommanderError(message, { code: 'TRANSPORT_FAILED' });
  }

  readonly #moveToFallback = (reader: Reader): void => {
    this.remove(reader);
    this.#fallbackStream ??= new ClientStream(this.#caller);
    this.#fallbackStream.add(reader);
  };

  /** Never rejects. */
  async #sendChanges(): Promise<void> {
    const connection = this.#connection;
    if (connection?.stream === undefined || connection.isChanging) return;
    const { stream, pendingAdditions, stopController } = connection;
    connection.isChanging = true;
    await new Promise<void>(afterTurn);
    while (
      pendingAdditions.size + connection.pendingRemovals.length > 0 &&
      !stopController.signal.aborted
    ) {
      const change = {
        stream,
        add: sourcesOf(connection, pendingAdditions),
        remove: connection.pendingRemovals,
      };
      pendingAdditions.clear();
      connection.pendingRemovals = [];
      if (!(await this.#trySendChange(connection, change))) stopController.abort();
    }
    connection.isChanging = false;
  }

  async #trySendChange(
    connection: Connection,
    change: StreamRequest,
    caller = this.#caller,
  ): Promise<boolean> {
    const { server, stopController } = connection;
    const body = JSON.stringify(change);
    const tryCount = Math.min(changeTries.max, this.#readers.size / changeTries.readersForEach);
    let cancel = (): void => {};
    try {
      const token = tokenOf(caller);
      const limits = { signal: stopController.signal, timeoutMs: changeMsMax };
      if (typeof token === 'object')
        return await withToken(caller, token, limits, (callerWithToken) =>
          this.#trySendChange(connection, change, callerWithToken),
        );
      for (let count = 0; count <= tryCount; count++) {
        const message = { method: 'POST', path: streamPath, body };
        const all = { ...headers, ...credentialsOf(token) };
        const sending = send(caller.fetch, server as Server, { ...message, headers: all });
        cancel();
        cancel = alarm(changeMsMax, stopController.signal, () =>
          sending.abort(timeoutReason(changeMsMax)),
        );
        const { isChanged } = fieldsIn(await (await sending.reply).text());
        // `false` means that the request has reached another node than the stream's, so try again.
        if (isChanged !== false) return isChanged === true;
      }
    } catch {
      // If the error persists, the next connection gets it too, and reports it.
    } finally {
      cancel();
    }
    return false;
  }
}

function newConnection(): Connection {
  return {
    stopController: new AbortController(),
    readers: new Map(),
    ids: new Map(),
    nextId: 0,
    unservedReaders: new Set(),
    hasYieldedConnection: false,
    pendingAdditions: new Set(),
    pendingRemovals: [],
    isChanging: false,
  };
}

function namesOf(reader: Reader): string {
  const { kind, service, name } = reader.source();
  return JSON.stringify([kind, service, name]);
}

function largestOf(readers: readonly Reader[]): Reader[] {
  const lengthOf = (reader: Reader): number => reader.source().input?.length ?? 0;
  return readers.toSorted((one, other) => lengthOf(other) - lengthOf(one)).slice(0, 1);
}

function sourcesOf(connection: Connection, readers: Iterable<Reader>): StreamSource[] {
  return Array.from(readers, (reader) => {
    const id = connection.nextId++;
    connection.readers.set(id, reader);
    connection.ids.set(reader, id);
    connection.unservedReaders.add(reader);
    return { id, ...reader.source() };
  });
}

/**
 * Passes an event to its reader. If it is an error that another node may not have, the reader
 * waits, and the connection is ended after a delay, so that all readers move to another node.
 */
function takeNotice(
  connection: Connection,
  { data = '' }: SentEvent,
  moveToFallback: (reader: Reader) => void,
): void {
  const { readers, server, stopController } = connection;
  const { id, value, cursor, error: fields } = fieldsIn(data);
  const reader = readers.get(id as number);
  const text = (given: unknown): string | undefined =>
    typeof given === 'string' ? given : undefined;
  if (reader === undefined) return;
  connection.unservedReaders.delete(reader);
  if (fields === undefined) return reader.onNotice(text(value), text(cursor));
  const error =
    decodeFinalResult(Object(fields))?.error ?? malformedStream('an error that cannot be read');
  // A reader whose service or query this node lacks moves to the fallback stream. The first reader
  // never does, so there are never more streams than readers.
  if (error.code === 'ROUTE_NOT_FOUND' && id !== 0) return moveToFallback(reader);
  const needsPatience = error.code === 'QUEUE_FULL' || error.details.reason === 'authorize-failed';
  if (needsPatience ? !reader.retriesRefusals : !isTransientStreamError(error))
    return reader.onEnd(error);
  reader.onGap(error);
  noteFailure(server as Server, false);
  const delayMs = needsPatience ? jittered(slowMoveMs) : moveMs;
  connection.cancelMove ??= alarm(delayMs, undefined, () => stopController.abort());
}
