// A watch that outlives its connections (docs/server/http-api.md#get-v1watch). It passes a
// change on only when it has a revision that includes it, and continues from there on any node: so
// none is missed or repeated.

import { isKommanderError, KommanderError, withoutEffect } from '../../base/errors.ts';
import type { WatchEvent, WatchOptions } from '../api.ts';
import { checkOptions, watchRules } from '../core/arguments.ts';
import type { Caller } from '../core/attempts.ts';
import { callServers, pauseMsOf } from '../core/calling.ts';
import { heldCharsMax, malformedWatch, type SentEvent, sentEvents } from '../core/event-stream.ts';
import { pause, stopwatch } from '../core/runtime.ts';
import type { Reply } from '../core/sending.ts';
import { noteFailure, type Server } from '../core/servers.ts';
import { aborted, bytesIn, errorIn, fieldsIn, withText } from '../protocol/answers.ts';
import { queryOf } from '../protocol/paths.ts';

/**
 * Connections in a row that end before they bring a new revision or last `healthyMs`; then the
 * watch fails.
 */
export const futileConnectionsMax = 32;
/** A node that cannot reach a partition ends its streams much sooner. */
export const healthyMs = 15_000;
/** After any other end of a stream, another node or a new token may help. */
const finalCodes: ReadonlySet<string> = new Set(['REVISION_GONE', 'MALFORMED_MESSAGE']);
/** A longer revision is sent as a body. */
const urlRevisionCharsMax = 4_000;

interface Watch {
  readonly options: WatchOptions;
  /** Includes every event that the consumer has got. Undefined means that the watch begins anew. */
  revision: string | undefined;
  /** Whether `ready` was passed on, and no `reset` since. */
  isReady: boolean;
  futileCount: number;
}

interface Connection {
  readonly server: Server;
  readonly body: ReadableStream<Uint8Array>;
}

export async function* watchKeys(
  caller: Caller,
  options: WatchOptions,
): AsyncGenerator<WatchEvent, void> {
  checkOptions(options, watchRules);
  const { signal } = options;
  const watch: Watch = { options, revision: options.from, isReady: false, futileCount: 0 };
  let cause: unknown;
  while (watch.futileCount < futileConnectionsMax) {
    let connection: Connection | undefined;
    try {
      connection = await connect(caller, watch);
      for await (const event of eventsOf(watch, connection)) {
        if (signal?.aborted) break;
        yield event;
      }
    } catch (error) {
      if (!isKommanderError(error)) throw error;
      if (error.code === 'REVISION_GONE' && options.list) watch.revision = undefined;
      else if (connection === undefined || finalCodes.has(error.code)) throw error;
      cause = error;
    }
    if (signal?.aborted) throw aborted(signal, false);
    if (connection) noteFailure(connection.server);
    await pause(pauseMsOf(watch.futileCount++), signal);
  }
  const message = `the watch has lost ${futileConnectionsMax} connections in a row: check the cluster, and that any proxy passes streams on`;
  throw new KommanderError(message, { code: 'TRANSPORT_FAILED', cause });
}

function connect(caller: Caller, { options, revision }: Watch): Promise<Connection> {
  const isLong = revision !== undefined && revision.length > urlRevisionCharsMax;
  const query = queryOf({
    prefix: options.prefix,
    from: isLong ? undefined : revision,
    list: options.list && revision === undefined ? 'true' : undefined,
  });
  const method = isLong ? 'POST' : 'GET';
  const body = isLong ? new TextEncoder().encode(revision) : undefined;
  // Only `fetch` gives a stream.
  const streaming = { ...caller, fetch: caller.fetch ?? fetch };
  return callServers(streaming, { method, path: () => `/v1/watch${query}`, body, take }, options);
}

async function take({ headers, body }: Reply, server: Server): Promise<Connection | undefined> {
  if (body && headers.get('content-type')?.startsWith('text/event-stream')) return { server, body };
  await body?.cancel();
  return undefined;
}

async function* eventsOf(
  watch: Watch,
  { server, body }: Connection,
): AsyncGenerator<WatchEvent, void> {
  const held: WatchEvent[] = [];
  let heldChars = 0;
  const ageMs = stopwatch();
  for await (const sent of sentEvents(server.url, body, watch.options.signal)) {
    const { event: type, id: revision, data = '' } = sent;
    if (type === 'failure') throw withoutEffect(errorIn(server.url, 200, data));
    const event = eventOf(watch, sent);
    if (event !== undefined) held.push(event);
    heldChars += data.length;
    if (heldChars > heldCharsMax) throw malformedWatch('too many changes without a revision');
    // A list does not wait: if it is cut off, the next one begins with `reset`.
    if (revision === undefined && watch.revision !== undefined) continue;
    if (revision !== watch.revision || ageMs() >= healthyMs) watch.futileCount = 0;
    watch.revision = revision;
    watch.isReady = revision !== undefined;
    heldChars = 0;
    yield* held.splice(0);
  }
}

/** Undefined for what tells nothing new. @throws MALFORMED_MESSAGE */
function eventOf(
  watch: Watch,
  { event: type, id: revision, data = '' }: SentEvent,
): WatchEvent | undefined {
  if (type === 'reset') return { type, revision: undefined };
  if (type === 'put' || type === 'delete') {
    const { key, index, ...rest } = fieldsIn(data);
    if (typeof key !== 'string' || typeof index !== 'number')
      throw malformedWatch('a change without key or index');
    const change = { key, index, revision };
    if (type === 'delete')
      return { type, ...change, ...(rest.expired === true && { expired: true }) };
    const value = bytesIn(rest);
    if (value === undefined) throw malformedWatch('a change without a value');
    return { type, ...change, ...withText(value) };
  }
  if (revision === undefined) return undefined;
  if (!watch.isReady) return { type: 'ready', revision };
  return revision === watch.revision ? undefined : { type: 'progress', revision };
}
