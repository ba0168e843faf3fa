// The two HTTP routes for live queries and subscriptions, which both answer with server-sent
// events:
// - `openOrChange` serves `kommander/client`. One stream carries all its live queries and
//   subscriptions, and later requests add or remove some.
// - `livePlainly` serves one live query as plain JSON, for example to an `EventSource`.
//
// Each live query or subscription (a "source") is validated and authorized like a call, and then
// runs until it is removed. A `Stream` is one response, and a `Feeder` is a source's handle in it.
// A source sends its events ("notices") as a `Sender`, whose `check` authorizes each of them again.

import { invalidArgument, isKommanderError, KommanderError } from '../../base/errors.ts';
import { errorFields } from '../../base/http-errors.ts';
import type { Rule } from '../../base/option-table.ts';
import { isObject } from '../../base/plain-object.ts';
import { pacedTurns } from '../../base/sleep.ts';
import {
  type StreamRequest,
  type StreamSource,
  streamLimits,
} from '../../client/protocol/streams.ts';
import { packValue } from '../../client/protocol/values.ts';
import {
  type HttpAnswer,
  jsonAnswer,
  jsonOf,
  parseQuery,
  percentDecoded,
} from '../../net/index.ts';
import { type SharedAnswer, sharedAnswersOf } from '../../node-services/events/live.ts';
import type { InnerOptions } from '../../node-services/events/subscribe-options.ts';
import { reasonOf } from '../../services/commands/thrown.ts';
import { beginnings } from '../../services/service/pages.ts';
import { isQueryError } from '../../services/service/query-errors.ts';
import { drawNonce } from '../../time/seed.ts';
import type { Caller } from '../caller.ts';
import { checkFields } from '../fields.ts';
import type { HttpContext } from '../group.ts';
import {
  type AuthorizedCall,
  authorizeCall,
  checkAllowed,
  checkAuthorized,
  methodNamed,
  type ServedService,
  type ServedServices,
  serviceNamed,
} from './access.ts';
import { answerText, decodeInput, queryFailed, refusalIn } from './admitted-call.ts';
import { checkAnswerSize, Encodings, noticeText } from './notices.ts';
import { parseJsonInput } from './plain.ts';
import { authorizeJsonInput } from './plain-input.ts';
import { type EventChunks, type Feeder, type Sender, Stream, type StreamPort } from './stream.ts';
import { forEachConcurrently, StreamBudget, sourcesPerTurnMax } from './stream-limits.ts';

export interface ServedStreams extends ServedServices, StreamPort {
  /** The streams of `kommander/client`, by their ids. */
  readonly streams: Map<string, Stream>;
  readonly encodings: Encodings;
}

export function withStreams(services: ServedServices): ServedStreams {
  return {
    ...services,
    budget: new StreamBudget(),
    pace: pacedTurns(services.clock, sourcesPerTurnMax),
    streams: new Map(),
    encodings: new Encodings(),
  };
}

/**
 * Milliseconds for which a partition may be unavailable before its source fails. Another node may
 * be able to reach the partition.
 */
const timeoutMs = 5_000;

const aText: Rule = { expected: 'text', accepts: (text) => typeof text === 'string' };
const aList = (accepts: (item: unknown) => boolean, what: string): Rule => ({
  expected: `a list of at most ${streamLimits.sourcesMax} ${what}`,
  accepts: (list) =>
    Array.isArray(list) && list.length <= streamLimits.sourcesMax && list.every(accepts),
});
const isSource = (source: unknown): boolean =>
  isObject(source) && 'id' in source && 'kind' in source && 'service' in source;
const requestRules = new Map(
  Object.entries({
    stream: aText,
    add: aList(isSource, 'objects with id, kind and service'),
    remove: aList(Number.isSafeInteger, 'ids'),
  }),
);
const sourceRules = new Map(
  Object.entries<Rule>({
    ...{ service: aText, name: aText, input: aText, key: aText, after: aText },
    id: { min: 0, max: Number.MAX_SAFE_INTEGER },
    kind: { choices: ['live', 'subscription'] },
    from: { choices: beginnings },
  }),
);

/** @throws INVALID_ARGUMENT */
export function parseStreamRequest(body: Uint8Array): StreamRequest {
  const given = jsonOf(body);
  if (!isObject(given) || !('add' in given))
    throw invalidArgument(
      'body',
      'this route is for kommander/client; call GET /v1/services/SERVICE/QUERY/live instead',
    );
  checkFields(given, requestRules);
  const request = given as object as StreamRequest;
  for (const source of request.add) checkFields({ ...source }, sourceRules);
  return request;
}

export async function openOrChange(
  state: ServedStreams,
  context: HttpContext,
): Promise<HttpAnswer> {
  parseQuery(context.query, []);
  const body = await context.readBody(streamLimits.bodyBytesMax);
  const { stream: streamId, add, remove = [] } = parseStreamRequest(body);
  if (streamId !== undefined) {
    const stream = state.streams.get(streamId);
    // The request adds or removes sources of an open stream. Only the token that opened the stream
    // is rechecked while it lasts, so a change must come with that same token.
    const isChanged =
      stream !== undefined && stream.authorization === context.headers.authorization;
    if (isChanged) {
      for (const id of remove) stream.remove(id);
      void addAll({ state, stream, caller: context.caller }, add);
    }
    return jsonAnswer(200, { isChanged });
  }
  // Refuses the whole request if this node lacks what the first source names.
  if (add[0] !== undefined) serviceOf(state, add[0]);
  const id = drawNonce();
  const stream = new Stream(state, context, () => state.streams.delete(id));
  state.streams.set(id, stream);
  const answer = stream.answer(`event: open\ndata: ${id}\n\n`, body.byteLength);
  void addAll({ state, stream, caller: context.caller }, add);
  return answer;
}

interface StreamContext {
  readonly state: ServedStreams;
  readonly stream: Stream;
  readonly caller: Caller;
}

/**
 * Never rejects. All sources are added to the stream at once, so that a later request can remove
 * any of them.
 */
async function addAll(
  streamContext: StreamContext,
  sources: readonly StreamSource[],
): Promise<void> {
  const { state, stream } = streamContext;
  const added = sources.flatMap((source) => {
    const { id, service, name, input, key, after } = source;
    try {
      return { source, feeder: stream.add(id, [service, name, input, key, after].join('').length) };
    } catch (error) {
      sendError(stream, id, error);
      return [];
    }
  });
  await forEachConcurrently(added, async ({ source, feeder }) => {
    const fail = (error: unknown): void => {
      if (!stream.has(feeder)) return;
      stream.remove(feeder.id);
      sendError(stream, feeder.id, error);
    };
    feeder.onRefused = fail;
    // Sources are opened a few per turn. Otherwise even the head of the answer would wait for all
    // of them, and the client would treat the node as silent and burden the next one too.
    if (stream.has(feeder)) await state.pace();
    if (!stream.has(feeder)) return;
    const authorizeSource = source.kind === 'live' ? authorizeLive : authorizeSubscription;
    await authorizeSource(streamContext, source, feeder).then(
      (run) => void run().catch(fail),
      fail,
    );
  });
}

function sendError(stream: Stream, id: number, thrown: unknown): void {
  try {
    // After MEMORY_FULL, a client would ask for the same large result again and again.
    const isTooLarge = isQueryError(thrown) && thrown.code === 'MEMORY_FULL';
    const error = stream.shown(isTooLarge ? queryFailed(thrown.message) : thrown);
    const isRefusal = error.code === 'COMMAND_REFUSED';
    stream.write(
      noticeText({ id, error: isRefusal ? refusalIn(error, packValue) : errorFields(error) }),
    );
  } catch (error) {
    stream.end(error);
  }
}

/** @throws ROUTE_NOT_FOUND if this node lacks anything that the source names */
function serviceOf(state: ServedStreams, source: StreamSource): ServedService {
  const service = serviceNamed(state, source.service);
  if (source.name !== undefined) methodNamed(service, source.name);
  if (source.kind === 'live' || service.definition.publicEvents?.length) return service;
  const message = `the service "${service.name}" has no public events; name them in publicEvents`;
  throw new KommanderError(message, { code: 'ROUTE_NOT_FOUND' });
}

type StreamRunner = () => Promise<void>;

async function authorizeLive(
  streamContext: StreamContext,
  source: StreamSource,
  feeder: Feeder,
): Promise<StreamRunner> {
  const { state, stream, caller } = streamContext;
  const { name = '', input = '' } = source;
  const service = serviceOf(state, source);
  const authorized = await authorizeQuery(service, caller, { name, rawInput: decodeInput(input) });
  return () => runLive({ stream, feeder, admitted: authorized }, state.encodings.noticesOf(source));
}

/** @throws INVALID_ARGUMENT, and as `authorizeCall` */
async function authorizeQuery(...[service, caller, call]: Parameters<typeof authorizeCall>) {
  if (service.methods.get(call.name)?.kind !== 'commands')
    return await authorizeCall(service, caller, call);
  throw invalidArgument('name', `${call.name} is a command, and only a query can be followed`);
}

async function runLive(
  {
    stream,
    feeder,
    admitted: authorized,
  }: { stream: Stream; feeder: Feeder; admitted: AuthorizedCall },
  partsOf: (answer: SharedAnswer) => EventChunks,
): Promise<void> {
  const { method, rawInput, input } = authorized;
  const limits = { timeoutMs, signal: feeder.stopController.signal };
  const sender: Sender = { feeder, check: (caller) => checkAuthorized({ ...authorized, caller }) };
  const asked = { rawInput, parsedInput: { value: input }, checkAnswer: checkAnswerSize };
  try {
    for await (const answer of sharedAnswersOf(method, asked, limits))
      await stream.send(sender, () => partsOf(answer));
  } catch (error) {
    throw combineError(error);
  }
}

/** Of the application's code, only `combine` throws on this node. */
function combineError(error: unknown): KommanderError {
  return isKommanderError(error) ? error : queryFailed(`combine has thrown: ${reasonOf(error)}`);
}

async function authorizeSubscription(
  streamContext: StreamContext,
  source: StreamSource,
  feeder: Feeder,
): Promise<StreamRunner> {
  const { state, stream, caller } = streamContext;
  const { id, name, key, after } = source;
  const service = serviceOf(state, source);
  const { publicEvents = [] } = service.definition;
  const call = { kind: 'subscription', name: '', input: undefined, key } as const;
  const eventSender: Sender = { feeder, check: (caller) => checkAllowed(service, caller, call) };
  await eventSender.check(caller);
  // With a `name`, the subscription begins with that query's answer (an item with `state`), and
  // events follow it. The caller must then be allowed the query too.
  // The subscription runs the schema again, which may have changed its input in place.
  const decoded = (): unknown => decodeInput(source.input ?? '');
  const rawInput = decoded();
  const initialQuery =
    name === undefined ? undefined : await authorizeQuery(service, caller, { name, rawInput });
  const stateSender: Sender = {
    feeder,
    async check(caller) {
      await eventSender.check(caller);
      if (initialQuery !== undefined) await checkAuthorized({ ...initialQuery, caller });
    },
  };
  const from =
    name === undefined
      ? (source.from ?? 'first')
      : { query: name, input: decoded(), caller: caller.id };
  // The cursor, from which a client resumes, also advances over records that the client is not
  // sent. So once the subscription has begun, each keep-alive sends the cursor if it has changed.
  let sentCursor: string | undefined;
  const _onBegun: InnerOptions['_onBegun'] = (cursorNow) => {
    feeder.onKeepAlive = () => {
      const cursor = cursorNow();
      if (cursor !== sentCursor) stream.write(noticeText({ id, cursor }), eventSender);
      sentCursor = cursor;
    };
    feeder.onKeepAlive();
  };
  const options = { key, after, from, timeoutMs, signal: feeder.stopController.signal, _onBegun };
  return async () => {
    const items = state.node.subscribe(service.machine as never, options as never);
    for await (const { event, state: part, cursor } of items as AsyncIterable<Item>) {
      if (event !== undefined && !publicEvents.includes(event.name)) continue;
      const item = part
        ? { state: { ...part, answer: combined(initialQuery, part.answer) } }
        : { event };
      sentCursor = cursor;
      if (part) checkAnswerSize(item);
      await stream.send(part ? stateSender : eventSender, () => [
        noticeText({ id, value: answerText(item, packValue), cursor }),
      ]);
    }
  };
}

interface Item {
  readonly event?: { readonly name: string };
  readonly state?: { readonly answer: unknown };
  readonly cursor: string;
}

/**
 * Passes one partition's part of an answer through the query's `combine`, the application's
 * function that merges the answers of all partitions. It may also remove what callers must not see,
 * so it is applied even to a single part.
 * @throws REQUEST_REFUSED
 */
function combined(query: AuthorizedCall | undefined, part: unknown): unknown {
  const combine = query?.method.operation.options?.combine;
  try {
    return combine === undefined ? part : combine([part], query?.input);
  } catch (error) {
    throw combineError(error);
  }
}

export async function livePlainly(state: ServedStreams, context: HttpContext): Promise<HttpAnswer> {
  const { caller, captured, further, query } = context;
  const service = serviceNamed(state, percentDecoded(captured) ?? captured);
  const name = percentDecoded(further[0] ?? '') ?? '';
  const { input = '' } = parseQuery(query, ['input']);
  const authorized = await authorizeJsonInput(
    () => parseJsonInput(Buffer.from(input), 'input'),
    (rawInput) => authorizeQuery(service, caller, { name, rawInput, keepsIssues: true }),
  );
  if (context.method === 'HEAD') return { status: 200, body: '' };
  const stream = new Stream(state, context);
  // `retry` tells an `EventSource` after how many milliseconds to reconnect.
  const answer = stream.answer('retry: 1000\n\n', input.length);
  const fail = (error: unknown): void => stream.end(error);
  const run = async (): Promise<void> => {
    const feeder = stream.add(0, 0);
    feeder.onRefused = fail;
    await runLive({ stream, feeder, admitted: authorized }, (each) =>
      state.encodings.plainEventOf(each),
    );
  };
  run().catch(fail);
  return answer;
}
