// The route of watches: reads the request, and answers with a stream of server-sent events.

import { badArgument } from '../../base/http-errors.ts';
import type { Answer } from '../../transport/http/answers.ts';
import { parseChoice, parseQuery } from '../../transport/http/request-target.ts';
import type { RouteContext } from '../../transport/http/route-server.ts';
import type { KeyValueService } from '../http-service.ts';

/** Enough for the revision of the largest cluster, which no header could hold. */
const revisionBytesMax = 1_048_576;

/** The second one keeps nginx from collecting the events. */
const headers = { 'content-type': 'text/event-stream', 'x-accel-buffering': 'no' };

export async function watchKeys(service: KeyValueService, context: RouteContext): Promise<Answer> {
  const { method, signal, authorize } = context;
  const query = parseQuery(context.query, ['prefix', 'from', 'list']);
  const wantsList = parseChoice('list', query.list, ['true', 'false']) === 'true';
  if (wantsList && query.from !== undefined)
    throw badArgument('list', 'a list shows the present: give either "list" or "from"');
  if (method === 'HEAD') return { status: 200, headers, body: '' };
  // `EventSource` repeats its first URL when it reconnects, so the header counts more.
  const resumed =
    method === 'POST'
      ? Buffer.from(await context.readBody(revisionBytesMax)).toString()
      : String(context.headers['last-event-id'] ?? '');
  const from = resumed.trim() || query.from;
  const request = { prefix: query.prefix ?? '', from, isListing: wantsList && from === undefined };
  const stream = await service.watches.open({ ...request, signal, authorize });
  return { status: 200, headers, stream };
}
