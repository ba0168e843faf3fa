// One call of the client: its attempts at one server after the other, the pauses between the rounds, and the error with which
// it ends. An error says `mayHaveCommitted` if any attempt may have, not only the last one.

import { isKommanderError, KommanderError, withoutEffect } from '../base/errors.ts';
import { httpStatusOf } from '../base/http-errors.ts';
import { errorIn, type Fields, noAnswer, strangeAnswer, timePassed } from './answers.ts';
import type { CallOptions, ClientOptions } from './api.ts';
import { checkedToken } from './arguments.ts';
import type { Operation } from './batch-format.ts';
import { type Batcher, joinBatch, takesBatches } from './batching.ts';
import { alarm, pause, stopwatch } from './runtime.ts';
import { type Reply, send } from './sending.ts';
import { noteFailure, noteHeaders, ranked, type Server } from './servers.ts';

/** What the calls of a client share. */
export interface Caller extends Batcher, Pick<ClientOptions, 'token'> {
  readonly timeoutMs: number;
}

export interface Request<Result> {
  readonly method: 'GET' | 'POST' | 'PUT' | 'DELETE';
  /** @param ageMs since the first attempt that may have taken effect; otherwise 0 */
  readonly path: (ageMs: number) => string;
  readonly headers?: () => Readonly<Record<string, string>>;
  readonly body?: string | Uint8Array<ArrayBuffer> | undefined;
  /** What to ask, without `headers`, where an earlier release refuses `path`. Such a write is not safe to repeat. */
  readonly earlierPath?: (() => string) | undefined;
  /** The leader of this key is asked first. */
  readonly key?: string | undefined;
  /** Reads a 2xx answer. @returns undefined if it is not that of a node */
  readonly take: (reply: Reply, server: Server) => Promise<Result | undefined>;
  /** The same as `path` and `take`, for a request that can be a part of a batch. */
  readonly operation?: ((ageMs: number) => Operation) | undefined;
  readonly takeOutcome?: (outcome: Fields) => Result | undefined;
}

interface Call<Result> {
  readonly caller: Caller;
  readonly request: Request<Result>;
  readonly credentials: Readonly<Record<string, string>>;
  readonly signal: AbortSignal | undefined;
  readonly restMs: () => number;
  /** Of the first attempt that may have written. Undefined: none has. */
  ageMs: (() => number) | undefined;
}

/** An attempt that is aborted sooner says nothing about its server. */
const hangMsMin = 50;

/** Repeats a request until it has a final answer or the time is over. @throws KommanderError */
export async function callServers<Result>(
  caller: Caller,
  request: Request<Result>,
  { signal, timeoutMs = caller.timeoutMs }: CallOptions,
): Promise<Result> {
  const elapsedMs = stopwatch();
  const restMs = (): number => timeoutMs - elapsedMs();
  const credentials = caller.token ? { authorization: `Bearer ${checkedToken(caller.token)}` } : {};
  const call: Call<Result> = { caller, request, credentials, signal, restMs, ageMs: undefined };
  let reason: KommanderError | undefined;
  for (let round = 0; ; round++) {
    let hasHope = false;
    for (const server of ranked(caller.servers, request.key)) {
      if (signal?.aborted) throw aborted(signal, call.ageMs !== undefined);
      if (reason && restMs() <= 0) throw ending(call, reason);
      const outcome = await attempt(call, server);
      if (!isKommanderError(outcome)) return outcome;
      // What a node has said explains more than the silence of another.
      if (!reason || isSilence(reason) || !isSilence(outcome)) reason = outcome;
      hasHope ||= isPassing(outcome);
    }
    const pauseMs = pauseMsOf(round);
    // An attempt that the time-out cuts off would make the outcome of a write unknown.
    if (reason && (!hasHope || restMs() < 2 * pauseMs)) throw ending(call, reason);
    await pause(pauseMs, signal);
  }
}

/** Milliseconds after a round in which all servers have failed. @param round from 0 */
export function pauseMsOf(round: number): number {
  return Math.min(25 * 2 ** round, 1_000);
}

export function aborted(signal: AbortSignal, mayHaveCommitted: boolean): KommanderError {
  const cause: unknown = signal.reason;
  return new KommanderError('the call was aborted', { code: 'ABORTED', cause, mayHaveCommitted });
}

/** @returns the result, or why the next server should be asked. @throws what ends the call */
async function attempt<Result>(
  call: Call<Result>,
  server: Server,
): Promise<Result | KommanderError> {
  const { caller, request, credentials, signal } = call;
  const ageMs = stopwatch();
  let outcome: Result | KommanderError | undefined;
  if (request.operation && takesBatches(caller, server)) {
    const operation = request.operation(call.ageMs?.() ?? 0);
    const joined = await joinBatch(caller, server, {
      operation,
      credentials,
      limitMs: limitMsOf(call),
      signal,
    });
    if (joined instanceof KommanderError) outcome = joined;
    else if (joined) outcome = request.takeOutcome?.(joined) ?? strangeAnswer(server.url, 200);
  }
  outcome ??= await exchange(call, server, request.path(call.ageMs?.() ?? 0), request.headers?.());
  const earlierPath =
    !call.ageMs && isKommanderError(outcome, 'UPGRADE_NEEDED') && request.earlierPath;
  if (earlierPath) outcome = await exchange(call, server, earlierPath());
  if (!isKommanderError(outcome) || isVerdict(outcome)) {
    server.failure = undefined;
    if (isKommanderError(outcome)) throw outcome;
    return outcome;
  }
  const isWrite = request.method === 'PUT' || request.method === 'DELETE';
  if (isWrite && outcome.mayHaveCommitted) call.ageMs ??= ageMs;
  if (signal?.aborted) {
    // A caller with a short time-out of its own must get past a server that hangs.
    if (ageMs() >= hangMsMin) noteFailure(server);
    throw aborted(signal, call.ageMs !== undefined);
  }
  if (isPassing(outcome) || isSilence(outcome)) noteFailure(server, isSilence(outcome));
  else if (outcome.code !== 'UPGRADE_NEEDED') throw ending(call, outcome);
  if (earlierPath && call.ageMs) throw ending(call, outcome);
  return outcome;
}

function limitMsOf<Result>({ caller, restMs }: Call<Result>): number {
  return Math.max(1, Math.min(caller.attemptMs, restMs()));
}

async function exchange<Result>(
  call: Call<Result>,
  server: Server,
  path: string,
  ownHeaders?: Readonly<Record<string, string>>,
): Promise<Result | KommanderError> {
  const { caller, request, credentials, signal } = call;
  const { url } = server;
  const { method, body, key } = request;
  const limitMs = limitMsOf(call);
  const headers = { ...ownHeaders, ...credentials };
  const sending = send(caller.fetch, server, { method, path, headers, body });
  const cancel = alarm(limitMs, signal, () => sending.abort(timePassed(limitMs)));
  try {
    const reply = await sending.reply;
    if (key !== undefined && (reply.ok || reply.headers.get('kommander-node') !== null))
      noteHeaders(caller.servers, server, reply.headers);
    if (reply.ok) return (await request.take(reply, server)) ?? strangeAnswer(url, reply.status);
    const error = errorIn(url, reply.status, await reply.text());
    if (!isOfEarlierRelease(error)) return error;
    const message = `${url} runs an earlier release, which cannot do this: upgrade it`;
    return new KommanderError(message, {
      code: 'UPGRADE_NEEDED',
      details: { peer: url },
      cause: error,
    });
  } catch (error) {
    return noAnswer(url, error);
  } finally {
    cancel();
  }
}

/** Every release refuses the parameters that it does not know. Their values were checked here. */
function isOfEarlierRelease({ code, details: { argument, path } }: KommanderError): boolean {
  if (code === 'ROUTE_NOT_FOUND') return path === '/v1/watch';
  const newer: readonly unknown[] = ['idempotency-age-ms', 'consistency', 'max-staleness-ms'];
  return code === 'INVALID_ARGUMENT' && newer.includes(argument);
}

/** Whether the state machine has answered so, which settles all attempts. */
function isVerdict({ code }: KommanderError): boolean {
  return code === 'CONDITION_FAILED' || code === 'KEY_NOT_FOUND';
}

/** Whether no node was heard. */
function isSilence({ code, details }: KommanderError): boolean {
  return (code === 'TRANSPORT_FAILED' || code === 'OUTCOME_UNKNOWN') && !('partitionId' in details);
}

/** Whether time or another node can help. */
function isPassing({ code, details: { status }, retryable }: KommanderError): boolean {
  if (typeof status === 'number') return status >= 500 || status === 408 || status === 429;
  // Every node refuses while one is short of memory, and that lasts until somebody acts.
  if (code === 'MEMORY_FULL') return false;
  return code !== 'UPGRADE_NEEDED' && (retryable || httpStatusOf[code] === 503);
}

function ending<Result>({ ageMs }: Call<Result>, cause: KommanderError): KommanderError {
  if (ageMs === undefined) {
    if (cause.code !== 'OUTCOME_UNKNOWN') return withoutEffect(cause);
    return new KommanderError(cause.message, { code: 'TRANSPORT_FAILED', cause: cause.cause });
  }
  if (cause.code === 'OUTCOME_UNKNOWN' || cause.code === 'RESULT_UNAVAILABLE') return cause;
  const message = `an attempt of the write may have committed, and the call ended with ${cause.code}: repeat it only with the same idempotencyKey, or with ifIndex`;
  return new KommanderError(message, { code: 'OUTCOME_UNKNOWN', cause });
}
