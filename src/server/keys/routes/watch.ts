// The route of watches: reads the request, and answers with a stream of server-sent events.

import type { KommanderError } from '../../../base/errors.ts';
import { invalidArgument } from '../../../base/errors.ts';
import { httpStatusOf, retryAfterSeconds } from '../../../base/http-errors.ts';
import type { HttpContext } from '../../../http/group.ts';
import { type HttpAnswer, parseChoice, parseQuery, type RequestHead } from '../../../net/index.ts';
import { failureEvent } from '../watch/events.ts';
import type { ServedKeys } from './state.ts';

/**
 * A revision is the cursor from which a watch resumes. In the largest clusters a revision is too
 * long for a header, so a POST can send it as a body of up to this size.
 */
const revisionBytesMax = 1_048_576;

/** `x-accel-buffering` keeps nginx from collecting the events. */
const headers = { 'content-type': 'text/event-stream', 'x-accel-buffering': 'no' };

export async function watchKeys(store: ServedKeys, context: HttpContext): Promise<HttpAnswer> {
  const { method, signal } = context;
  const query = parseQuery(context.query, ['prefix', 'from', 'list']);
  const wantsList = parseChoice('list', query.list, ['true', 'false']) === 'true';
  if (wantsList && query.from !== undefined)
    throw invalidArgument('list', 'a list shows the present: give either "list" or "from"');
  const { prefix = '' } = query;
  context.caller.check('read', { prefix });
  if (method === 'HEAD') return { status: 200, headers, body: '' };
  // `EventSource` repeats its first URL when it reconnects, so `last-event-id` takes precedence
  // over the query.
  const resumed =
    method === 'POST'
      ? Buffer.from(await context.readBody(revisionBytesMax)).toString()
      : String(context.headers['last-event-id'] ?? '');
  const from = resumed.trim() || query.from;
  const request = { prefix, from, isListing: wantsList && from === undefined };
  const stream = await store.watches.open({
    ...request,
    signal,
    authorize: async () => (await context.authorize()).check('read', { prefix }),
    address: context.address(),
  });
  return { status: 200, headers, stream, mayBeUnavailable: true };
}

/**
 * An `EventSource` gives up permanently at any status but 200, so a transient error is sent to it
 * as an event.
 */
export function answerEventSource(
  error: KommanderError,
  request: RequestHead,
): HttpAnswer | undefined {
  const { accept = '', 'last-event-id': lastId } = request.headers;
  const isTransient = error.retryable || httpStatusOf[error.code] >= 503;
  if (!isTransient || !/\btext\/event-stream\b/i.test(accept)) return undefined;
  // By the HTML standard, a first event without an id would make the `EventSource` forget where to
  // continue.
  const event = failureEvent(error, lastId?.toString());
  return {
    status: 200,
    headers,
    body: `retry: ${1_000 * retryAfterSeconds}\n${event}`,
    mayBeUnavailable: true,
  };
}
