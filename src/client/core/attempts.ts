// Sends one attempt of a client's call to one server, and turns the response into a result or an
// error. Retries and failover are decided in call-attempts.ts.
//
// An attempt shares an HTTP request with others if it can (a batch, see batching.ts). Otherwise it
// gets a request of its own. That also happens if the server refuses the batch, does not know the
// operation, or has a result that is too large for the batch's response.
//
// A write normally carries an idempotency key, for which its partition keeps a session, so that a
// retry takes no second effect. A partition may have no room for another session. The write is then
// sent without the key, to `plainPath`, provided that no other attempt of the call is running or
// may have written.

import { isKommanderError, KommanderError, UntypedKommanderError } from '../../base/errors.ts';
import type { ClientOptions } from '../api.ts';
import {
  errorIn,
  type Fields,
  noAnswer,
  timeoutReason,
  unexpectedAnswerError,
} from '../protocol/answers.ts';
import type { Part } from '../protocol/batch.ts';
import { timeHeader } from '../protocol/request-dates.ts';
import type { Admission, Limits } from './admission.ts';
import type { Batcher, joinBatch } from './batching.ts';
import type { RenewToken } from './credentials.ts';
import { explainedFailure } from './hidden-answers.ts';
import { type Reply, send, timeoutHeaders } from './request-transport.ts';
import { alarm, stopwatch } from './runtime.ts';
import { dateHeaders, noteServerTime } from './server-clock.ts';
import { type Server, takesBatches } from './servers.ts';
import type { SlowQueryState } from './slow-query-failover.ts';

/** What the calls of a client share. */
export interface Caller extends Batcher, Pick<ClientOptions, 'token'> {
  readonly timeoutMs: number;
  /** Counts the client's calls that are under way, and holds those that must wait to begin. */
  readonly admission: Admission;
  /** Absent in a client that makes no batches. */
  readonly joinBatch: typeof joinBatch | undefined;
  /**
   * Asks the application for another token after a refusal. Present if the option `token` is a
   * function. A call may work with a copy of the `Caller` in which `token` is that function's
   * result, so `token` itself does not tell.
   */
  readonly renewToken: RenewToken | undefined;
}

/** What a call sends, and how its response is parsed. All attempts of the call share it. */
export interface Request<Result> {
  readonly method: 'GET' | 'POST' | 'PUT' | 'DELETE';
  /**
   * The URL path. Absent for a group of writes (write-groups.ts), which can only be sent in a
   * batch.
   *
   * @param ageMs since the first attempt that may have taken effect; otherwise 0
   */
  readonly path?: (ageMs: number) => string;
  readonly headers?: () => Readonly<Record<string, string>>;
  readonly body?: string | Uint8Array<ArrayBuffer> | undefined;
  /**
   * The fallback path, sent without `headers` and so without an idempotency key. It is used if a
   * partition has no session left. Such a write is not safe to repeat.
   */
  readonly plainPath?: (() => string) | undefined;
  /** It asks for server-sent events. */
  readonly isStream?: boolean;
  /** Default: by the method. */
  readonly isWrite?: boolean;
  /** Milliseconds for which the server may hold the request, without being treated as silent. */
  readonly waitMs?: number;
  /** The leader of this key is asked first. */
  readonly key?: string | undefined;
  /** Instead of `key`, for a call of a service: the node that is asked first. */
  readonly leader?: () => string | undefined;
  /**
   * Only for a query of a service. A slow query can block ("hold") a server's event loop, and
   * failing over would then block the next server too.
   * `slowQueryState` tracks the server that may be
   * blocked. Further attempts use `withShortTimeout`, which returns the same request with a short
   * time limit on the server (slow-query-failover.ts).
   */
  readonly slowQueryState?: SlowQueryState | undefined;
  withShortTimeout?(): Request<Result>;
  /** Parses a 2xx response. @returns undefined if it does not come from a Kommander node */
  readonly take?:
    | ((reply: Reply, server: Server) => Promise<Result | KommanderError | undefined>)
    | undefined;
  /**
   * For a request that can be a part of a batch: `operation` builds that part, in place of `path`,
   * and `takeOutcome` parses its outcome, in place of `take`.
   */
  readonly operation?: ((ageMs: number) => Part) | undefined;
  readonly takeOutcome?: (outcome: Fields) => Result | undefined;
}

/** What the attempts of a call share. */
export interface Attempts<Result> extends Pick<Limits, 'keyAgeMs'> {
  readonly caller: Caller;
  readonly request: Request<Result>;
  readonly isWrite: boolean;
  readonly credentials: Readonly<Record<string, string>>;
  readonly signal: AbortSignal | undefined;
  readonly restMs: () => number;
  /** The attempts that are running or may have written, the oldest first. */
  readonly open: readonly ServerAttempt[];
}

/** A smaller age is not reported, because it is no more than a network delay. */
const notableAgeMs = 1_000;

export class ServerAttempt {
  readonly server: Server;
  readonly ageMs: () => number = stopwatch();
  /** True until the attempt has its outcome, or its call has ended. */
  isRunning = true;
  /**
   * The attempt writes without an idempotency key, so no other attempt may be made unless this one
   * fails without effect.
   */
  isUnsafe = false;
  /** The node has run the operation in a batch, but its outcome was too large for the response. */
  hasRun = false;
  /** It was sent a second time, because its server has refused its date. */
  isRedated = false;
  /** It began while another attempt of its call was running at the same URL (same-url.ts). */
  isDuplicate = false;
  /** The query has a short time limit on the server (`slow-query-failover.ts`). */
  isBrief = false;
  /** Its server has said that it works on the query, and keeps saying so. */
  isWorking = false;
  /** The attempt's request is large, or the body of its answer is being read. */
  isTransferring: boolean;
  /** The attempt's age at which the next server is tried too (hedging). Set by `hedgeDelayMs`. */
  shareMs: number | undefined;
  /** The server's `heardCount` when the call last checked: if it has grown, the server is alive. */
  heardCount = 0;
  /** Aborts the attempt's current request. */
  hangUp: (() => void) | undefined;

  constructor(server: Server, isLarge: boolean) {
    this.server = server;
    this.isTransferring = isLarge;
  }
}

/** Starts an attempt. Calls `onOutcome` once, and never synchronously. */
export function makeAttempt<Result>(
  call: Attempts<Result>,
  attempt: ServerAttempt,
  onOutcome: (outcome: Result | KommanderError) => void,
): void {
  const { caller, credentials, signal } = call;
  const { server } = attempt;
  const request = requestOf(call, attempt);
  if (
    !request.operation ||
    !caller.joinBatch ||
    !takesBatches(server) ||
    shouldSkipBatch(call, server)
  )
    return void attemptUnbatched(call, attempt, undefined).then(onOutcome);
  const operation = request.operation(retryAgeMs(call, attempt));
  const part = { operation, credentials, limitMs: limitMsOf(call), signal };
  attempt.hangUp = caller.joinBatch(caller, server, part, (batchResult) => {
    if (batchResult === undefined || batchResult instanceof KommanderError)
      void attemptUnbatched(call, attempt, batchResult).then(onOutcome);
    else if ('tooLarge' in batchResult) {
      attempt.hasRun = true;
      void attemptUnbatched(call, attempt, undefined).then(onOutcome);
    } else onOutcome(request.takeOutcome?.(batchResult) ?? unexpectedAnswerError(server.url, 200));
  });
}

/**
 * Whether to send an attempt at once, instead of waiting until the end of the event loop's turn for
 * others to batch it with. Waiting is probably useless if this is the client's only call, the
 * WebSocket is idle, and the last batch had only a single call. If more calls follow after all,
 * that costs one extra message on the socket. Their batch then sets `wasBatched`, so that later
 * attempts wait again.
 */
function shouldSkipBatch<Result>({ caller, request }: Attempts<Result>, server: Server): boolean {
  if (server.wasBatched || caller.admission.callCount > 1) return false;
  return request.path !== undefined && server.sockets.shared?.isIdle === true;
}

/**
 * Sends the attempt outside a batch, unless `failure` already decides its outcome. Never rejects.
 * @param failure the error that the attempt has had in a batch
 */
async function attemptUnbatched<Result>(
  call: Attempts<Result>,
  attempt: ServerAttempt,
  failure: KommanderError | undefined,
): Promise<Result | KommanderError> {
  const { request } = call;
  const { server } = attempt;
  let outcome: Result | KommanderError | undefined = failure;
  if (request.path === undefined)
    return outcome === undefined || isUnknownOperation(outcome)
      ? noGroupsError(server.url)
      : outcome;
  if (isUnknownOperation(outcome)) outcome = undefined;
  const path = request.path(retryAgeMs(call, attempt));
  outcome ??= await sendOwnRequest(call, attempt, path, request.headers?.());
  const isOnlyAttempt = call.open.length === 1;
  if (!request.plainPath || !needsPlainPath(outcome) || !isOnlyAttempt) return outcome;
  attempt.isUnsafe = true;
  return await sendOwnRequest(call, attempt, request.plainPath());
}

/**
 * The age that a retry reports to the server. A partition remembers an idempotency key only for a
 * limited time, so the server must know how long ago the write may have taken effect.
 *
 * That is the milliseconds since the first other attempt that may have written; 0 if there is none.
 * If the application has supplied the idempotency key, an earlier call may have written, so the
 * whole time of this call counts.
 */
function retryAgeMs<Result>({ open, keyAgeMs }: Attempts<Result>, attempt: ServerAttempt): number {
  const callAgeMs = keyAgeMs?.() ?? 0;
  if (callAgeMs >= notableAgeMs) return callAgeMs;
  const first = open[0];
  return first === undefined || (first === attempt && !attempt.hasRun) ? 0 : first.ageMs();
}

function requestOf<Result>({ request }: Attempts<Result>, attempt: ServerAttempt): Request<Result> {
  return (attempt.isBrief ? request.withShortTimeout?.() : undefined) ?? request;
}

function limitMsOf<Result>({ caller, restMs }: Attempts<Result>): number {
  return Math.max(1, Math.min(caller.attemptMs, restMs()));
}

function needsPlainPath(outcome: unknown): boolean {
  return isKommanderError(outcome, 'TOO_MANY_SESSIONS') && !outcome.mayHaveCommitted;
}

/** Sends one request of its own for the attempt, and parses the response. */
async function sendOwnRequest<Result>(
  call: Attempts<Result>,
  attempt: ServerAttempt,
  path: string,
  requestHeaders?: Readonly<Record<string, string>>,
): Promise<Result | KommanderError> {
  const { caller, credentials, signal } = call;
  const { server } = attempt;
  const request = requestOf(call, attempt);
  const { url } = server;
  if (!attempt.isRunning) return noAnswer(url, 'the call has ended');
  const { method, body, isStream, key, slowQueryState } = request;
  let limitMs = limitMsOf(call);
  const headers = {
    ...requestHeaders,
    ...credentials,
    ...(method !== 'GET' && !isStream && dateHeaders(server)),
    ...(call.isWrite && timeoutHeaders(server, [limitMs])),
  };
  let hasCallTimedOut = false;
  let isGivenUp = false;
  let probing: AbortController | undefined;
  const hangUp = (): void => {
    isGivenUp = true;
    probing?.abort();
    sending.abort(timeoutReason(limitMs));
  };
  const giveUp = (): void => {
    hasCallTimedOut = limitMs < caller.attemptMs && signal?.aborted !== true;
    hangUp();
  };
  // Each "still working" message from the server restarts the attempt's time-out.
  const onWorking = (): void => {
    attempt.isWorking = true;
    cancel();
    limitMs = limitMsOf(call);
    cancel = alarm(limitMs, signal, giveUp);
  };
  const message = { method, path, headers, body, isStream, onWorking: slowQueryState && onWorking };
  const sending = send(caller.fetch, server, message);
  attempt.hangUp = hangUp;
  let cancel = alarm(limitMs, signal, giveUp);
  try {
    const reply = await sending.reply;
    attempt.isTransferring = true;
    noteServerTime(server, reply.headers.get(timeHeader));
    if (
      (key ?? request.leader) !== undefined &&
      (reply.ok || reply.headers.get('kommander-node') !== null)
    ) {
      // Learn which node this is and who leads, so that later calls ask the leader first.
      server.nodeId = reply.headers.get('kommander-node') ?? '';
      caller.servers.keyLeaders?.noteHeaders(reply.headers);
    }
    if (reply.ok)
      return (await request.take?.(reply, server)) ?? unexpectedAnswerError(url, reply.status);
    return errorIn(url, reply.status, await reply.text());
  } catch (thrown) {
    if (slowQueryState && attempt.isWorking && hasCallTimedOut)
      return queryTimeoutError(slowQueryState);
    if (isGivenUp) return noAnswer(url, thrown);
    // The error may hide its cause, such as a proxy's limit on bodies. Probe requests look for it.
    probing = new AbortController();
    return await explainedFailure(caller, server, { message, thrown, signal: probing.signal });
  } finally {
    cancel();
  }
}

function queryTimeoutError({ name }: SlowQueryState): KommanderError {
  const message = `the query ${name} had no answer in time, and was stopped; allow a longer timeoutMs, or see \`kommander explain\` for its slow statement`;
  return new UntypedKommanderError(message, { code: 'READ_TIMEOUT', details: { query: name } });
}

/** A group exists only in a batch. After this code, its writes are sent one by one. */
function noGroupsError(url: string): KommanderError {
  const message = `${url} takes no groups of writes, or a proxy before it refuses batches`;
  return new KommanderError(message, { code: 'UPGRADE_NEEDED', details: { peer: url } });
}

function isUnknownOperation(outcome: unknown): boolean {
  return isKommanderError(outcome, 'INVALID_ARGUMENT') && outcome.details.argument === 'op';
}
