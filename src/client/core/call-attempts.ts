// The retry and failover loop of one client call. The call makes an attempt at one server after the
// other, the presumed leader first. One pass over all servers is a round, and between rounds the
// call backs off. It ends with a result, a permanent error, its signal or its time-out. The loop is
// a state machine: `ClientCall` is its state, and `advance` drives it.
//
// A slow attempt is hedged: it keeps running beside the next one, so a silent server costs little
// time and a slow one can still answer. `call.open` lists the attempts that are running, and those
// that have failed but may have written. The error of a write says `mayHaveCommitted` if any
// attempt may have, not only the last one. One URL may be many nodes, so the next attempt may go to
// the same URL, on a new connection (same-url.ts).
//
// A query of a service needs more care. Its server may be silent because the query blocks the event
// loop, and hedging would then block one server after another. `request.slowQueryState` remembers
// the silent server, and further attempts are "brief": the server stops the query after a short
// time (slow-query-failover.ts).

import { must } from '../../base/assert.ts';
import { doubled } from '../../base/backoff.ts';
import {
  invalidOption,
  isBlockedSwitch,
  isKommanderError,
  KommanderError,
  withoutEffect,
} from '../../base/errors.ts';
import { aborted, isMisdated, isVerdict } from '../protocol/answers.ts';
import { nodeFaultCodes } from '../protocol/node-faults.ts';
import type { Limits } from './admission.ts';
import {
  type Attempts,
  type Caller,
  makeAttempt,
  type Request,
  ServerAttempt,
} from './attempts.ts';
import { isSameCaller, type RenewToken, tokenOf, withToken } from './credentials.ts';
import { concernsGroup } from './group-refusals.ts';
import { isShedding, overloadedAnswerMs } from './lanes.ts';
import { alarm, jittered, pause, stopwatch } from './runtime.ts';
import { callDuplicatesMax, isAsking, mayDuplicate, noteDuration } from './same-url.ts';
import { noteServerTime } from './server-clock.ts';
import { noteFailure, rankedFor, type Server } from './servers.ts';
import type { SlowQueryState } from './slow-query-failover.ts';

/** The state of a call. It is a class, so that V8 allocates it in the young generation. */
class ClientCall<Result> implements Attempts<Result> {
  readonly caller: Caller;
  readonly request: Request<Result>;
  readonly isWrite: boolean;
  token: string | undefined;
  credentials: Readonly<Record<string, string>>;
  /** Set while a refused token is being replaced. Resolves to whether there is a new token. */
  renewal: Promise<boolean> | undefined;
  renewalCount = 0;
  readonly signal: AbortSignal | undefined;
  readonly restMs: () => number;
  readonly keyAgeMs: Limits['keyAgeMs'];
  open: readonly ServerAttempt[] = none;
  /** The result, or an error that no running attempt can change. */
  final: Result | KommanderError | undefined;
  /** The most informative error so far. */
  reason: KommanderError | undefined;
  /** True if the error in `reason` rules out further attempts. */
  isRefused = false;
  /** An attempt of this round has failed for a reason that time or another node can remove. */
  hasTransientError = false;
  round = 0;
  /** The servers of this round, and how many have had their turn. Empty during a pause. */
  servers: readonly Server[] = none;
  askedCount = 0;
  /** The latest attempt. The next server is tried when it ends or its hedge delay has passed. */
  awaited: ServerAttempt | undefined;
  /** A silent duplicate was given up for another. That happens once. */
  hasReplacedDuplicate = false;
  /** No further attempt begins. */
  isExhausted = false;
  cancelAlarm: (() => void) | undefined;
  /** Undefined once the call has ended. */
  resolve: ((result: Result | Promise<Result>) => void) | undefined;

  constructor(caller: Caller, request: Request<Result>, options: Limits, token?: string) {
    const { signal, timeoutMs = caller.timeoutMs } = options;
    const elapsedMs = stopwatch();
    this.caller = caller;
    this.request = request;
    this.isWrite = request.isWrite ?? (request.method === 'PUT' || request.method === 'DELETE');
    this.token = token;
    this.credentials = credentialsOf(token);
    this.signal = signal;
    this.keyAgeMs = options.keyAgeMs;
    this.restMs = () => timeoutMs - elapsedMs();
  }
}

const none: readonly never[] = [];
const noCredentials = {};

export function credentialsOf(token: string | undefined): Readonly<Record<string, string>> {
  return token ? { authorization: `Bearer ${token}` } : noCredentials;
}

/** Milliseconds without any answer from a server after which the next one is asked too. */
export const patienceMs = 1_000;
/**
 * A larger body may saturate a slow network, so a second attempt is not started beside it so soon.
 */
const smallBodyLengthMax = 65_536;
/**
 * With more calls under way, silence may come from the client's own load, which further attempts
 * would multiply.
 */
const hedgingCallsMax = 64;
/** After its refusal, the pauses begin with that of this round. */
const overloadedRound = 4;
/** An attempt that is aborted sooner says nothing about its server. */
const hangMsMin = 50;
/**
 * After ROUTE_NOT_FOUND, the rounds for which unreachable servers are retried: one may know the
 * name.
 */
const missingRouteRoundsMax = 3;
/**
 * How often a call replaces a refused token. A write that may have taken effect has no such limit,
 * because only another attempt can find out its outcome.
 */
export const renewalsMax = 2;

const pathProblem = 'has a path, which works only in a web page. On a server, give whole URLs';

/** Repeats a request until it has a final answer or times out. @throws KommanderError */
export function callServers<Result>(
  caller: Caller,
  request: Request<Result>,
  options: Limits,
): Promise<Result> {
  return new Promise((resolve) => {
    if (caller.servers.lacksPage) throw invalidOption('urls', pathProblem);
    const token = tokenOf(caller);
    if (typeof token === 'object')
      return resolve(
        withToken(caller, token, options, (callerWithToken, remainingLimits) =>
          callServers(callerWithToken, request, remainingLimits),
        ),
      );
    const call = new ClientCall(caller, request, options, token);
    call.resolve = resolve;
    advance(call, false);
  });
}

/** Milliseconds after a round in which all servers have failed. @param round from 0 */
export function pauseMsOf(round: number): number {
  return doubled(25, round, 1_000);
}

/**
 * Advances a call until it must wait: at its start, when an attempt has ended, and when its alarm
 * or signal fires. Asynchronous functions in its place would double the CPU time of a batched read.
 */
function advance<Result>(call: ClientCall<Result>, hasAttemptEnded: boolean): void {
  call.cancelAlarm?.();
  call.cancelAlarm = undefined;
  if (call.final !== undefined) return end(call);
  let waitMs = call.awaited ? hedgeDelayMs(call, call.awaited, hasAttemptEnded) : 0;
  while (waitMs === 0 && !call.isExhausted) waitMs = tryNextServer(call);
  if (waitMs === 0 && !call.open.some(isRunning)) end(call);
  else if (waitMs > 0 && waitMs < Infinity)
    call.cancelAlarm = alarm(waitMs, call.signal, () => advance(call, false));
}

function end<Result>(call: ClientCall<Result>): void {
  const { resolve, final } = call;
  if (resolve === undefined) return;
  call.resolve = undefined;
  if (final === undefined) call.request.slowQueryState?.rememberSuspect();
  for (const attempt of call.open) {
    if (!attempt.isRunning) continue;
    attempt.isRunning = false;
    attempt.hangUp?.();
  }
  resolve(final === undefined || isKommanderError(final) ? Promise.reject(errorOf(call)) : final);
}

function errorOf<Result>({
  final,
  signal,
  reason,
  isWrite,
  open,
}: ClientCall<Result>): KommanderError {
  if (isKommanderError(final)) return final;
  const mayHaveCommitted = isWrite && open.length > 0;
  if (signal?.aborted) return aborted(signal, mayHaveCommitted);
  return finalErrorOf(must(reason, 'an attempt has failed'), mayHaveCommitted);
}

/**
 * Starts an attempt at the next server, or ends the round.
 * @returns the milliseconds to wait, unless an attempt ends sooner. 0: do not wait. Infinity: wait
 * until an attempt ends
 */
function tryNextServer<Result>(call: ClientCall<Result>): number {
  const { open, caller, request } = call;
  call.awaited = undefined;
  if (call.servers === none) {
    const { servers } = caller;
    const leader = request.leader ? request.leader() : servers.keyLeaders?.leaderOf(request.key);
    call.servers = rankedFor(servers, leader);
    call.askedCount = 0;
    call.hasTransientError = false;
  }
  const server = call.servers[call.askedCount];
  if (isOver(call)) return giveUp(call);
  if (server === undefined) return endRound(call);
  if (mustWait(call)) return Infinity;
  if ((call.reason || open.length > 0) && call.restMs() <= 0) return giveUp(call);
  if (call.reason?.details.limitedBy && open.every(isRunning) && isTooLateForOverload(call))
    return giveUp(call);
  call.askedCount += 1;
  const isDuplicate = isAsking(call, server);
  if (isDuplicate && !mayDuplicate(call, server)) return 0;
  const { slowQueryState } = request;
  if (slowQueryState !== undefined)
    slowQueryState.silentServer ??= open.find(mayBeBlockedByQuery)?.server;
  // The query has already exceeded a short time limit, so another such attempt is pointless.
  if (slowQueryState?.isSlow && slowQueryState.needsShortTimeout(server)) return 0;
  call.awaited = begin(call, server, isDuplicate);
  return request.waitMs || hedgeDelayMs(call, call.awaited, false);
}

/** A burst takes its chance. Once the client refuses calls anyway, known outcomes come first. */
function isTooLateForOverload<Result>({ caller, restMs }: ClientCall<Result>): boolean {
  const isRefusing = [...caller.admission.lanes.values()].some(isShedding);
  return restMs() < overloadedAnswerMs[isRefusing ? 'atMost' : 'usually'];
}

/** @returns the pause */
function endRound<Result>(call: ClientCall<Result>): number {
  const pauseMs = pauseMsOf(call.round);
  call.round += 1;
  call.servers = none;
  const isWorthRetrying = call.hasTransientError || call.open.some(isRunning);
  // Another round begins only if enough time is left after the pause: an attempt that the time-out
  // cuts off would make the outcome of a write unknown.
  return isWorthRetrying && call.restMs() >= 2 * pauseMs ? jittered(pauseMs) : giveUp(call);
}

function giveUp<Result>(call: ClientCall<Result>): 0 {
  call.isExhausted = true;
  return 0;
}

function isOver<Result>({ final, isRefused, signal }: ClientCall<Result>): boolean {
  return final !== undefined || isRefused || signal?.aborted === true;
}

/**
 * Whether the next attempt must wait until a running one ends. A write without an idempotency key
 * (`isUnsafe`) must be the only running attempt, or it could take effect twice. After
 * TOO_MANY_SESSIONS, the partition has no room for the key, and the next attempt may have to go
 * without it. So that attempt also waits for the others.
 */
function mustWait<Result>({ open, reason }: ClientCall<Result>): boolean {
  const needsSession = reason?.code === 'TOO_MANY_SESSIONS';
  return open.some((attempt) => attempt.isRunning && (attempt.isUnsafe || needsSession));
}

function isRunning(attempt: ServerAttempt): boolean {
  return attempt.isRunning;
}

/** Whether the query itself may be why the attempt has no answer yet. */
function mayBeBlockedByQuery(attempt: ServerAttempt): boolean {
  return !attempt.isBrief && !attempt.isWorking && attempt.ageMs() >= hangMsMin;
}

function begin<Result>(
  call: ClientCall<Result>,
  server: Server,
  isDuplicate: boolean,
): ServerAttempt {
  const { request } = call;
  const attempt = new ServerAttempt(server, isLarge(request));
  attempt.isBrief = request.slowQueryState?.needsShortTimeout(server) ?? false;
  if (isDuplicate) {
    attempt.isDuplicate = true;
    server.duplicateCount += 1;
    server.needsNewConnection = true;
  }
  call.open = call.open.concat(attempt);
  runAttempt(call, attempt);
  return attempt;
}

/** A request that fits into a batch is small, so its lazily built `body` is not read here. */
function isLarge<Result>(request: Request<Result>): boolean {
  return !request.operation && (request.body?.length ?? 0) > smallBodyLengthMax;
}

/** Makes the attempt, and again with each new token or date that a refusal brings. */
function runAttempt<Result>(call: ClientCall<Result>, attempt: ServerAttempt): void {
  const { token, caller } = call;
  makeAttempt(call, attempt, (outcome) => {
    if (isKommanderError(outcome) && isMisdated(outcome)) {
      noteServerTime(attempt.server, outcome.details.timeMs);
      // A prompt refusal shows that the clock was wrong. After a late one, an earlier copy of the
      // request may have run, so the attempt counts as one that may have written.
      if (attempt.isRunning && !attempt.isRedated && attempt.ageMs() < patienceMs) {
        attempt.isRedated = true;
        attempt.isTransferring = isLarge(call.request);
        return runAttempt(call, attempt);
      }
    }
    const { renewToken } = caller;
    if (!renewToken || !attempt.isRunning || !isKommanderError(outcome, 'NOT_AUTHENTICATED'))
      return endAttempt(call, attempt, outcome);
    if (call.token !== token) return runAttempt(call, attempt);
    call.renewal ??= tryRenewToken(call, renewToken);
    void call.renewal.then((isRenewed) => {
      call.renewal = undefined;
      if (isRenewed && attempt.isRunning) runAttempt(call, attempt);
      else endAttempt(call, attempt, outcome);
    });
  });
}

function endAttempt<Result>(
  call: ClientCall<Result>,
  attempt: ServerAttempt,
  outcome: Result | KommanderError,
): void {
  const isLate = call.resolve === undefined;
  attempt.isRunning = false;
  if (attempt.isDuplicate) attempt.server.duplicateCount -= 1;
  // The call has already ended. If this attempt has opened a stream, close it.
  if (isLate) return attempt.hangUp?.();
  noteDuration(call, attempt, outcome);
  recordOutcome(call, attempt, outcome);
  advance(call, true);
}

/**
 * Gives the call a token in place of its refused one. A write that may have taken effect waits
 * for one as long as it has time. Any other call ends as soon as it gets the same token again.
 */
async function tryRenewToken<Result>(
  call: ClientCall<Result>,
  renewToken: RenewToken,
): Promise<boolean> {
  const { signal, restMs } = call;
  const refused = must(call.token, 'a function has given the token');
  const mayHaveWritten = (): boolean =>
    call.isWrite && (call.open.length > 1 || call.open.some(({ hasRun }) => hasRun));
  // An attempt that the time-out cuts off would make the outcome of a write unknown.
  const mayContinue = (): boolean =>
    call.resolve !== undefined && !signal?.aborted && restMs() > hangMsMin;
  while (mayContinue() && (call.renewalCount < renewalsMax || mayHaveWritten())) {
    if (call.renewalCount > 0)
      await pause(Math.min(pauseMsOf(call.renewalCount), restMs()), signal);
    call.renewalCount += 1;
    const token = (await renewToken(refused, { signal, timeoutMs: restMs() })) ?? refused;
    if (token === refused && mayHaveWritten()) continue;
    if (token === refused || !isSameCaller([refused, token], mayHaveWritten())) return false;
    call.token = token;
    call.credentials = credentialsOf(token);
    return mayContinue();
  }
  return false;
}

/**
 * The milliseconds to wait before the next server is tried too; 0 to try it now.
 *
 * The first check gives `attempt` an equal share of the call's remaining time (`shareMs`), and the
 * attempt is checked again at least every `patienceMs`. It may use its share as long as its server
 * has answered anything since the last check, or the client's own load explains the silence. If the
 * server says that it is working on the query, the attempt may go beyond its share.
 *
 * @param hasOtherEnded this check comes early, because another attempt has ended, so silence means
 * nothing yet
 */
function hedgeDelayMs<Result>(
  call: ClientCall<Result>,
  attempt: ServerAttempt,
  hasOtherEnded: boolean,
): number {
  if (!attempt.isRunning || isOver(call)) return 0;
  if (attempt.isWorking) return patienceMs;
  const { server } = attempt;
  if (attempt.isDuplicate && !attempt.isTransferring && !isAsking(call, server)) return 0;
  const isBusy = attempt.isTransferring || call.caller.admission.callCount > hedgingCallsMax;
  let restMs = 0;
  if (attempt.shareMs === undefined) {
    const shareCount = call.servers.length > 1 ? call.servers.length : 1 + callDuplicatesMax;
    restMs = Math.max(1, Math.ceil(call.restMs() / shareCount));
    attempt.shareMs = (call.request.waitMs ?? 0) + restMs;
  } else if (hasOtherEnded || isBusy || server.heardCount !== attempt.heardCount)
    restMs = attempt.shareMs - attempt.ageMs();
  attempt.heardCount = server.heardCount;
  if (restMs > 0) return Math.min(patienceMs, restMs);
  const hasOtherServer = call.servers.some((each) => !isAsking(call, each));
  const isHanging = attempt.ageMs() >= hangMsMin;
  if (!hasOtherServer && (!isHanging || (isBusy && call.isWrite) || !mayDuplicate(call, server)))
    return patienceMs / 4;
  if (isHanging) noteFailure(server, true, isBusy && hasOtherServer);
  // A `fetch` may have taken another dead connection from its pool, and replaces a closed one.
  // An attempt of a write keeps running, so that its outcome can become known.
  if (
    attempt.isDuplicate &&
    !attempt.isTransferring &&
    !call.isWrite &&
    !call.hasReplacedDuplicate
  ) {
    call.hasReplacedDuplicate = true;
    attempt.hangUp?.();
  }
  return 0;
}

/**
 * Records the outcome of an attempt in the call, and so decides whether the call goes on. A result
 * is final, and so is a verdict, which is an error from the state machine such as CONDITION_FAILED.
 */
function recordOutcome<Result>(
  call: ClientCall<Result>,
  attempt: ServerAttempt,
  outcome: Result | KommanderError,
): void {
  const { server } = attempt;
  const { slowQueryState } = call.request;
  if (slowQueryState !== undefined && tryHandleSlowQuery(call, slowQueryState, attempt, outcome))
    return;
  if (!isKommanderError(outcome) || isVerdict(outcome)) {
    server.failure = undefined;
    server.needsNewConnection = false;
    call.final = outcome;
    return;
  }
  const isServiceCall = call.request.leader !== undefined;
  // A server or proxy that answers 404 or 405 has not forwarded the call, so nothing was written.
  const isMisrouted =
    isServiceCall && (outcome.details.status === 404 || outcome.details.status === 405);
  const mayHaveWritten =
    call.isWrite && ((outcome.mayHaveCommitted && !isMisrouted) || attempt.hasRun);
  if (!mayHaveWritten) call.open = call.open.filter((each) => each !== attempt);
  if (call.signal?.aborted) {
    // Count this as a failure of the server. Otherwise a caller that always aborts early would
    // never fail over from a server that hangs.
    const isLate = attempt.ageMs() >= hangMsMin + (call.request.waitMs ?? 0);
    if (isLate && !attempt.isWorking) noteFailure(server);
    return;
  }
  // A blocked switch (a service's upgrade to its next version that cannot proceed) is not retried.
  const isRetryable = isTransient(outcome) && !(isServiceCall && isBlockedSwitch(outcome));
  const isServerFault = isRetryable || isSilence(outcome);
  if (outcome.details.limitedBy) server.overloadAgeMs = stopwatch();
  if (isServerFault) noteFailure(server, isSilence(outcome));
  // New connections would only add to an overload. And if none can be opened, an old one may work.
  server.needsNewConnection &&=
    isServerFault &&
    !['QUEUE_FULL', 'TOO_MANY_SESSIONS', 'TRANSPORT_FAILED'].includes(outcome.code) &&
    outcome.details.status !== 429;
  if (call.isRefused) return;
  call.hasTransientError ||= isRetryable;
  // The other servers write to the same overloaded partition, so pause before one is asked.
  if (outcome.details.limitedBy) {
    call.askedCount = call.servers.length;
    call.round = Math.max(call.round, overloadedRound);
  }
  // During a deployment, another node may have the machine or command that this one lacks.
  const isRouteMissing =
    outcome.code === 'ROUTE_NOT_FOUND' && (isServiceCall || outcome.details.reason !== undefined);
  if (isRouteMissing && call.reason && call.reason.code !== outcome.code && !isSilence(call.reason))
    return;
  const mayAskOthers =
    isRouteMissing && (call.round < missingRouteRoundsMax || call.open.length > 0);
  // Stop after a permanent error, after a write without an idempotency key that may have committed,
  // and when a group of writes (which has no `path`) is refused where single writes may pass.
  call.isRefused =
    (!isServerFault && !mayAskOthers && outcome.code !== 'UPGRADE_NEEDED') ||
    (attempt.isUnsafe && mayHaveWritten) ||
    (call.request.path === undefined && call.open.length === 0 && concernsGroup(outcome));
  // What a node has said explains more than the silence of another.
  if (call.isRefused || !call.reason || isSilence(call.reason) || !isSilence(outcome))
    call.reason = outcome;
  if (call.isRefused && !call.isWrite) call.final = finalErrorOf(outcome, false);
}

/**
 * Records what the outcome of a query says about the servers whose event loop it may be blocking.
 * @returns true if the query was too slow, which is no failure of its server
 */
function tryHandleSlowQuery<Result>(
  call: ClientCall<Result>,
  holding: SlowQueryState,
  attempt: ServerAttempt,
  outcome: Result | KommanderError,
): boolean {
  const error = isKommanderError(outcome) ? outcome : undefined;
  if (error?.code !== 'OUTCOME_UNKNOWN') holding.noteFree(attempt.server);
  // The "still working" messages also stop when the node finds that the query must run on its event
  // loop.
  else if (mayBeBlockedByQuery(attempt) || (attempt.isWorking && !attempt.isBrief))
    holding.silentServer ??= attempt.server;
  if (error === undefined && attempt.isBrief) holding.noteFastResponse();
  if (error?.code !== 'READ_TIMEOUT' || error.details.query === undefined) return false;
  call.open = call.open.filter((each) => each !== attempt);
  call.reason = error;
  // With `stoppedBy`, a limit of the node has stopped the query, such as that of a brief attempt.
  if (error.details.stoppedBy === undefined) call.final = error;
  else {
    holding.isSlow = true;
    holding.rememberSuspect();
  }
  return true;
}

/** Whether the error means that no node has responded. */
function isSilence({ code, details }: KommanderError): boolean {
  return (code === 'TRANSPORT_FAILED' || code === 'OUTCOME_UNKNOWN') && !('partitionId' in details);
}

/** Whether a retry, later or at another node, may succeed. */
function isTransient(error: KommanderError): boolean {
  const { code, retryable } = error;
  const { status } = error.details;
  if (isMisdated(error)) return true;
  if (typeof status === 'number') return status >= 500 || status === 408 || status === 429;
  // Every node refuses while one is short of memory, and that lasts until somebody acts.
  if (code === 'MEMORY_FULL') return false;
  return code !== 'UPGRADE_NEEDED' && (retryable || nodeFaultCodes.includes(code));
}

function finalErrorOf(cause: KommanderError, mayHaveCommitted: boolean): KommanderError {
  if (!mayHaveCommitted) {
    // A web framework recognises its own errors by the field `digest`, which a copy would lack: see
    // `noAnswer`.
    if ('digest' in cause) return cause;
    if (cause.code !== 'OUTCOME_UNKNOWN') return withoutEffect(cause);
    return new KommanderError(cause.message, { code: 'TRANSPORT_FAILED', cause: cause.cause });
  }
  if (cause.code === 'OUTCOME_UNKNOWN' || cause.code === 'RESULT_UNAVAILABLE') return cause;
  if (cause.code === 'BODY_TOO_LARGE' && cause.mayHaveCommitted) return cause;
  const message = `an attempt of the write may have committed, and the call ended with ${cause.code} (${cause.message}). Repeat it only with the same idempotencyKey, or with ifIndex`;
  return new KommanderError(message, { code: 'OUTCOME_UNKNOWN', cause });
}
