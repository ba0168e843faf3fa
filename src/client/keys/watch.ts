// A watch of keys that reconnects after failures (docs/server/http-api.md#get-v1watch). It passes a
// change on only when it has a revision that includes it, and continues from there on any node: so
// none is missed or repeated.
//
// Over HTTP/1.1, all tabs of a browser share six connections to a server. When too many streams
// are open, a watch gives its connection up and polls instead (`core/long-requests.ts`).

import { isKommanderError, KommanderError, withoutEffect } from '../../base/errors.ts';
import type { WatchEvent, WatchOptions } from '../api.ts';
import { checkOptions } from '../core/arguments.ts';
import type { Caller } from '../core/attempts.ts';
import {
  awaitsToken,
  heldCharsMax,
  malformedStream,
  type OpenStream,
  openStream,
  reopeningMsOf,
  type SentEvent,
  sentEvents,
} from '../core/event-stream.ts';
import { LongRequest } from '../core/long-requests.ts';
import { pause, stopwatch } from '../core/runtime.ts';
import { noteFailure } from '../core/servers.ts';
import { aborted, bytesIn, errorIn, fieldsIn, withText } from '../protocol/answers.ts';
import { queryOf } from '../protocol/paths.ts';
import { watchRules } from './options.ts';

/**
 * The watch fails after this many futile connections in a row. A connection is futile if it brings
 * no new revision and lasts less than `healthyMs`.
 */
export const futileConnectionsMax = 32;
/**
 * A connection that lasts this long counts as healthy even without a new revision, because a node
 * that cannot reach a partition ends its streams much sooner.
 */
export const healthyMs = 15_000;
/**
 * The errors of an open stream that reconnecting from the same revision cannot fix. After any
 * other, another node or a new token may help.
 */
const nonRetryableCodes: ReadonlySet<string> = new Set(['REVISION_GONE', 'MALFORMED_MESSAGE']);
/** The longest revision that is sent in the URL. A longer one is sent as the body of a POST. */
const urlRevisionCharsMax = 4_000;

interface Watch {
  readonly options: WatchOptions;
  /** Negotiates with the browser's other tabs whether this watch may keep its connection open. */
  readonly request: LongRequest;
  /**
   * The cursor to resume from: it covers every event that the consumer has received. Undefined
   * means that the watch starts from scratch.
   */
  revision: string | undefined;
  /** Whether `ready` was passed on, and no `reset` since. */
  isReady: boolean;
  /** The watch itself closed its last connection, to free it for other tabs. That is no failure. */
  hasYieldedConnection: boolean;
  fruitlessCount: number;
}

export async function* watchKeys(
  caller: Caller,
  options: WatchOptions,
): AsyncGenerator<WatchEvent, void> {
  checkOptions(options, watchRules);
  const watch: Watch = {
    options,
    request: new LongRequest(),
    revision: options.from,
    isReady: false,
    hasYieldedConnection: false,
    fruitlessCount: 0,
  };
  try {
    yield* eventsOfAll(caller, watch);
  } finally {
    watch.request.end();
  }
}

/** The events of one connection after the other. */
async function* eventsOfAll(caller: Caller, watch: Watch): AsyncGenerator<WatchEvent, never> {
  const { signal, list } = watch.options;
  let cause: unknown;
  let wasOpen = false;
  while (watch.fruitlessCount < futileConnectionsMax) {
    let connection: OpenStream | undefined;
    watch.hasYieldedConnection = false;
    try {
      connection = await connect(caller, watch);
      wasOpen = true;
      for await (const event of eventsOf(watch, connection)) {
        if (signal?.aborted) break;
        yield event;
      }
    } catch (error) {
      if (!isKommanderError(error)) throw error;
      const isRetryable = connection
        ? !nonRetryableCodes.has(error.code)
        : wasOpen && awaitsToken(caller, error);
      if (error.code === 'REVISION_GONE' && list) watch.revision = undefined;
      else if (!isRetryable) throw error;
      cause = error;
    }
    if (signal?.aborted) throw aborted(signal, false);
    if (watch.hasYieldedConnection) {
      watch.fruitlessCount = 0;
      await pause(watch.request.pauseMs, signal);
      continue;
    }
    if (connection) noteFailure(connection.server);
    await pause(reopeningMsOf(watch.fruitlessCount++, cause), signal);
  }
  if (awaitsToken(caller, cause)) throw cause;
  const message = `the watch has lost ${futileConnectionsMax} connections in a row: check the cluster, and that any proxy passes streams on`;
  throw new KommanderError(message, { code: 'TRANSPORT_FAILED', cause });
}

function connect(caller: Caller, { options, revision }: Watch): Promise<OpenStream> {
  const isLong = revision !== undefined && revision.length > urlRevisionCharsMax;
  const query = queryOf({
    prefix: options.prefix,
    from: isLong ? undefined : revision,
    list: options.list && revision === undefined ? 'true' : undefined,
  });
  const method = isLong ? 'POST' : 'GET';
  const body = isLong ? new TextEncoder().encode(revision) : undefined;
  return openStream(caller, { method, path: () => `/v1/watch${query}`, body }, options);
}

async function* eventsOf(
  watch: Watch,
  { server, body, isOnSocket }: OpenStream,
): AsyncGenerator<WatchEvent, void> {
  const heldEvents: WatchEvent[] = [];
  let heldChars = 0;
  const ageMs = stopwatch();
  const { request, options } = watch;
  request.noteServer(server.origin, isOnSocket);
  let hasRevision = false;
  // `isLimited`: this stream uses one of the connections that the tabs share. If other streams
  // have priority for them (`mayStayOpen` is false), it is closed, but only once it has brought a
  // revision to resume from and no event is held back.
  const shouldYieldConnection = (): boolean =>
    hasRevision && heldEvents.length === 0 && !request.mayStayOpen;
  const onEnded = (): void => {
    watch.hasYieldedConnection = true;
  };
  const reading = request.isLimited ? { shouldYieldConnection, onEnded } : {};
  for await (const sent of sentEvents(server.url, body, options.signal, reading)) {
    const { event: type, id: revision, data = '' } = sent;
    if (type === 'failure') throw withoutEffect(errorIn(server.url, 200, data));
    const event = eventOf(watch, sent);
    if (event !== undefined) heldEvents.push(event);
    heldChars += data.length;
    if (heldChars > heldCharsMax) throw malformedStream('too many changes without a revision');
    // Hold events back until one carries a revision. The initial listing is passed on at once,
    // because if it is cut off, the next connection starts again with `reset`.
    if (revision === undefined && watch.revision !== undefined) continue;
    if (revision !== watch.revision || ageMs() >= healthyMs) watch.fruitlessCount = 0;
    watch.revision = revision;
    watch.isReady = revision !== undefined;
    hasRevision = watch.isReady;
    heldChars = 0;
    yield* heldEvents.splice(0);
  }
}

/** Undefined for an event that brings nothing new. @throws MALFORMED_MESSAGE */
function eventOf(
  watch: Watch,
  { event: type, id: revision, data = '' }: SentEvent,
): WatchEvent | undefined {
  if (type === 'reset') return { type, revision: undefined };
  if (type === 'put' || type === 'delete') {
    const { key, index, ...rest } = fieldsIn(data);
    if (typeof key !== 'string' || typeof index !== 'number')
      throw malformedStream('a change without key or index');
    const change = { key, index, revision };
    if (type === 'delete')
      return { type, ...change, ...(rest.expired === true && { expired: true }) };
    const value = bytesIn(rest);
    if (value === undefined) throw malformedStream('a change without a value');
    return { type, ...change, ...withText(value) };
  }
  if (revision === undefined) return undefined;
  if (!watch.isReady) return { type: 'ready', revision };
  return revision === watch.revision ? undefined : { type: 'progress', revision };
}
