// Batches the client's requests. Attempts of calls that begin in one turn of the event loop, for
// the same server and with the same token, share one HTTP request. Its body is a JSON array of
// their operations, and the response gives their outcomes as JSON lines. Each attempt, a `Member`
// of the batch, keeps its own outcome, time limit and signal. Retries are decided in
// call-attempts.ts.
//
// One operation may itself hold several writes for one partition (write-groups.ts): `group` has
// writes of keys, and `commands` has commands of a service.

import { utf8Text } from '../../base/bytes.ts';
import { KommanderError } from '../../base/errors.ts';
import type { ClientOptions } from '../api.ts';
import {
  errorIn,
  errorOf,
  type Fields,
  fieldsIn,
  noAnswer,
  timeoutReason,
  unexpectedAnswerError,
} from '../protocol/answers.ts';
import { batchLimits, type OutcomeLine, type Part } from '../protocol/batch.ts';
import { timeHeader } from '../protocol/request-dates.ts';
import type { CommandGroup } from '../protocol/services.ts';
import { explainedFailure } from './hidden-answers.ts';
import { type SentRequest, send, timeoutHeaders } from './request-transport.ts';
import { afterTurn, alarm, monotonicMs, stopwatch } from './runtime.ts';
import { dateHeaders, noteServerTime } from './server-clock.ts';
import type { Server, Servers } from './servers.ts';

/**
 * Each server has a gate, which holds the next batch back until the previous batch has its first
 * answer, but for at most this many milliseconds. Meanwhile the next batch gathers attempts.
 * Without the gate, concurrent callers whose successive calls go to different leaders would drift
 * apart in time, and their batches would become ever smaller.
 */
export const gateMs = 10;
/** The response is JSON lines. This limit on a line is more than a node ever sends. */
export const lineCharsMax = 8_388_608;
/**
 * These statuses mean that a proxy does not accept batches at all. Redirects are included
 * because a proxy may redirect `/v1/kv` to `/v1/kv/`.
 */
const batchRefusalStatuses: ReadonlySet<number> = new Set([
  301, 302, 307, 308, 400, 401, 403, 404, 405, 413, 415, 501,
]);

export interface Batcher extends Pick<ClientOptions, 'fetch'> {
  readonly servers: Servers;
  readonly attemptMs: number;
  /** The batches that still take attempts. Undefined: this client makes none. */
  readonly gathering: Map<Server, Batch> | undefined;
}

interface BatchedAttempt {
  readonly operation: Part;
  readonly credentials: Readonly<Record<string, string>>;
  readonly limitMs: number;
  readonly signal: AbortSignal | undefined;
}

/** The fields of a success; undefined if the attempt is to be made in a request of its own. */
type Result = Fields | KommanderError | undefined;

/**
 * One attempt in a batch. It is a class so that V8 allocates it in the young generation, although
 * it waits for an answer.
 */
class Member {
  readonly operation: Part;
  readonly limitMs: number;
  /** Undefined once it has its result. */
  done: ((result: Result) => void) | undefined;
  cancelAlarm: (() => void) | undefined;

  constructor({ operation, limitMs }: BatchedAttempt, done: Member['done']) {
    this.operation = operation;
    this.limitMs = limitMs;
    this.done = done;
  }
}

interface Batch extends Pick<BatchedAttempt, 'credentials'> {
  readonly server: Server;
  /** On the monotonic clock. The ages in its operations are no older, so this is its date. */
  readonly madeAtMs: number;
  members: Member[];
  /** The number of operations. Each write of a group counts as one. */
  count: number;
  /** An upper bound of the bytes of the request's body. */
  bytes: number;
  /** Present once it is sent. */
  abort: SentRequest['abort'] | undefined;
}

/** Makes an attempt together with others. @returns a function that gives it up */
export function joinBatch(
  batcher: Batcher,
  server: Server,
  attempt: BatchedAttempt,
  done: (result: Result) => void,
): () => void {
  const { limitMs, signal } = attempt;
  const batch = batchFor(batcher, server, attempt);
  const member = new Member(attempt, done);
  const leave = (): void => giveUp(batch, member, limitMs);
  batch.members.push(member);
  // Most attempts need only the alarm of their batch.
  if (signal !== undefined || limitMs < batcher.attemptMs)
    member.cancelAlarm = alarm(limitMs, signal, leave);
  return leave;
}

/**
 * Calls `join` once, just before the server's next batch is sent, so that an attempt made by `join`
 * still gets into that batch. A group of writes uses this to collect writes for as long as
 * possible.
 */
export function beforeBatch(server: Server, join: () => void): void {
  server.joining.add(join);
  if (server.joining.size === 1) whenGateOpens(server, () => runBeforeBatchCallbacks(server));
}

function runBeforeBatchCallbacks({ joining }: Server): void {
  const joins = [...joining];
  joining.clear();
  for (const join of joins) join();
}

function whenGateOpens(server: Server, step: () => void): void {
  void Promise.resolve(server.batchGate).then(() => afterTurn(step));
}

function batchFor(
  batcher: Batcher,
  server: Server,
  { operation, credentials }: BatchedAttempt,
): Batch {
  const writes = operation.op === 'group' ? operation.writes : [operation];
  const count = operation.op === 'commands' ? operation.calls.length : writes.length;
  let bytes = 1_024;
  for (const each of writes) bytes += maxBytesOf(each);
  const openBatch = batcher.gathering?.get(server);
  if (
    openBatch !== undefined &&
    openBatch.credentials.authorization === credentials.authorization &&
    openBatch.count + count <= batchLimits.operationsMax &&
    openBatch.bytes + bytes <= batchLimits.bytesMax
  ) {
    openBatch.count += count;
    openBatch.bytes += bytes;
    return openBatch;
  }
  const batch: Batch = {
    server,
    credentials,
    madeAtMs: monotonicMs(),
    members: [],
    count,
    bytes,
    abort: undefined,
  };
  batcher.gathering?.set(server, batch);
  whenGateOpens(server, () => void sendBatch(batcher, batch));
  return batch;
}

/**
 * A character takes up to six bytes once escaped as JSON, and up to three if it is JSON already.
 */
function maxBytesOf(operation: Exclude<Part, { op: 'group' }>): number {
  if (operation.op === 'recipe') return 3 * JSON.stringify(operation).length;
  if (operation.op === 'service') return 1_024 + maxCallBytesOf([operation.name, operation.input]);
  if (operation.op === 'commands')
    return operation.calls.reduce((sum, call) => sum + maxCallBytesOf(call), 0);
  const { key, value = '', valueBase64 = '' } = operation;
  return 128 + 6 * (key.length + value.length) + valueBase64.length;
}

/** An input is JSON already, so none of its characters needs more than three bytes. */
function maxCallBytesOf([name, input]: CommandGroup['calls'][number]): number {
  return 16 + 6 * name.length + 3 * input.length;
}

/** Never rejects. */
async function sendBatch(batcher: Batcher, batch: Batch): Promise<void> {
  runBeforeBatchCallbacks(batch.server);
  if (batcher.gathering?.get(batch.server) === batch) batcher.gathering.delete(batch.server);
  batch.members = batch.members.filter(isWaiting);
  const op = batch.members[0]?.operation.op;
  // A single call is sent in a request of its own instead, which the result `undefined` asks for.
  const isWorthwhile = batch.members.length > 1 || op === 'group' || op === 'commands';
  batch.server.wasBatched = isWorthwhile;
  const failure = isWorthwhile ? await exchange(batcher, batch) : undefined;
  for (const member of batch.members) settle(member, failure);
}

/**
 * Sends the batch, and settles each member as its outcome arrives. @returns the result of the
 * members for which no outcome has come: an error, or undefined if they are to be sent one by one
 */
async function exchange(batcher: Batcher, batch: Batch): Promise<KommanderError | undefined> {
  const { server, credentials, members } = batch;
  const { attemptMs } = batcher;
  const { promise, resolve: openGate } = Promise.withResolvers<void>();
  // Long polls are not answered soon, so a batch with nothing else must not delay the next one.
  if (members.some(({ operation }) => !('waitMs' in operation))) server.batchGate = promise;
  const cancelGate = alarm(gateMs, undefined, openGate);
  // A proxy for a key-value store may pass only `/v1/kv`. A server without such a store
  // (`isKeyless`) lacks that route.
  const usesKvPath = !server.isKeyless && !members.some(({ operation }) => 'service' in operation);
  const limitsMs = members.map(({ limitMs }) => limitMs);
  const message = {
    method: 'POST',
    path: usesKvPath ? '/v1/kv' : '/v1/batch',
    headers: {
      'content-type': 'application/json',
      ...credentials,
      ...dateHeaders(server, batch.madeAtMs),
      ...timeoutHeaders(server, limitsMs),
    },
    body: JSON.stringify(members.map(({ operation }) => operation)),
    onChunk: byLine((line) => {
      openGate();
      handleOutcomeLine(batcher, batch, line);
    }),
  };
  const sending = send(batcher.fetch, server, message);
  let isGivenUp = false;
  let probing: AbortController | undefined;
  batch.abort = (reason) => {
    isGivenUp = true;
    probing?.abort();
    sending.abort(reason);
  };
  const cancel = alarm(attemptMs, undefined, () => batch.abort?.(timeoutReason(attemptMs)));
  try {
    const reply = await sending.reply;
    // The reply comes with its last line, so after a long poll the time in its head is outdated.
    if (!members.some(({ operation }) => 'waitMs' in operation))
      noteServerTime(server, reply.headers.get(timeHeader));
    if (reply.ok)
      return members.some(isWaiting) ? unexpectedAnswerError(server.url, reply.status) : undefined;
    const error = errorIn(server.url, reply.status, await reply.text());
    const isAuthError = error.code === 'NOT_AUTHENTICATED' || error.code === 'PERMISSION_DENIED';
    if (isAuthError || !batchRefusalStatuses.has(reply.status)) return error;
    if (usesKvPath && error.code === 'ROUTE_NOT_FOUND') server.isKeyless = true;
    else server.batchRefusalAgeMs = stopwatch();
    return undefined;
  } catch (thrown) {
    if (isGivenUp) return noAnswer(server.url, thrown);
    probing = new AbortController();
    const error = await explainedFailure(batcher, server, {
      message,
      thrown,
      signal: probing.signal,
    });
    if (error.code !== 'BODY_TOO_LARGE') return error;
    // The batch was too large, but its calls may fit one by one, so stop batching for a while.
    server.batchRefusalAgeMs = stopwatch();
    return noAnswer(server.url, thrown);
  } finally {
    cancel();
    cancelGate();
    openGate();
  }
}

function byLine(onLine: (line: string) => void): (piece: Uint8Array) => void {
  let decoder: InstanceType<typeof TextDecoder> | undefined;
  let partialLine = '';
  return (piece) => {
    // A decoder is much faster if it never has to keep a part of a character.
    if ((piece.at(-1) ?? 0) > 0x7f) decoder ??= new TextDecoder('utf-8', { ignoreBOM: true });
    const lines = (decoder?.decode(piece, { stream: true }) ?? utf8Text(piece)).split('\n');
    lines[0] = partialLine + lines[0];
    partialLine = lines.pop() ?? '';
    for (const line of lines) onLine(line);
    if (partialLine.length > lineCharsMax) throw new Error('a line of its answer has no end');
  };
}

function handleOutcomeLine({ servers }: Batcher, { server, members }: Batch, line: string): void {
  const { node, leaders = [], outcomes = [] } = fieldsIn(line) as Partial<OutcomeLine>;
  if (typeof node !== 'string') return;
  server.nodeId = node;
  for (const hint of leaders) {
    servers.keyLeaders?.noteLeader(hint);
    servers.keyLeaders?.noteRange(hint);
  }
  for (const outcome of outcomes) {
    const member = members[outcome.at];
    if (member === undefined) continue;
    if ('error' in outcome)
      settle(member, errorOf({ ...outcome.error }) ?? unexpectedAnswerError(server.url, 200));
    else settle(member, outcome as object as Fields);
  }
}

function giveUp({ server: { url }, members, abort }: Batch, member: Member, limitMs: number): void {
  const cause = timeoutReason(limitMs);
  const message = `the call has ended before its request to ${url} began; nothing was sent`;
  settle(
    member,
    abort
      ? noAnswer(url, cause)
      : new KommanderError(message, { code: 'TRANSPORT_FAILED', details: { url } }),
  );
  if (!members.some(isWaiting)) abort?.(cause);
}

function isWaiting({ done }: Member): boolean {
  return done !== undefined;
}

function settle(member: Member, result: Result): void {
  const { done, cancelAlarm } = member;
  member.done = member.cancelAlarm = undefined;
  cancelAlarm?.();
  done?.(result);
}
