// Parses what makes an HTTP write safe to retry. The node remembers the result of a write for at
// least `sessionMs` under its header `Idempotency-Key` (draft-ietf-httpapi-idempotency-key-header),
// and gives that result to a retry. We add three things to the draft:
//
// - A sequence lets one key serve many writes, made one at a time. A higher number is a new write,
//   and the same number is a retry.
// - An age is the time since the client's first attempt. A retry is refused if that attempt may be
//   forgotten, because the write could otherwise take effect twice.
// - A date is the time at which the request was sent, so that its delay counts too
//   (`request-dates.ts`).

import { createHash } from 'node:crypto';
import { clientKeyPrefix } from '../base/client-keys.ts';
import { invalidArgument, KommanderError } from '../base/errors.ts';
import { type Operation, timeoutHeader } from '../client/protocol/batch.ts';
import { parseInteger, type RouteContext } from '../net/index.ts';
import type { HandleOptions, WriteOptions } from '../node/shared/api/calls.ts';
import type { KommanderNode } from '../node/shared/api/node.ts';
import { momentBefore } from '../time/moments.ts';
import { systemClock } from '../time/system-clock.ts';
import { type Caller, fullCaller } from './caller.ts';
import { type RequestDates, type RequestTimes, sentMsOf } from './request-dates.ts';

/**
 * Milliseconds for which the node tries a write, the same as without an idempotency key. After
 * that, another node may do better.
 */
export const writeTimeoutMs = 5_000;
/**
 * The minimum of `sessionMs`, the time for which a node remembers an idempotency key. Half of it is
 * for the client, and half for the network and the node's own attempts.
 */
export const sessionMsMin: number = 4 * writeTimeoutMs;

/** The part of a caller's time that is left for the network and for busy event loops. */
const transitMs = 250;

const wholeNumbers = { min: 0, max: Number.MAX_SAFE_INTEGER };
/** A string of RFC 8941 §3.3.3. */
const quotedKey = /^"((?:[ !#-[\]-~]|\\["\\]){1,255})"$/;
/**
 * A bare key has no space. Two headers arrive joined by a space, and must not be mistaken for one
 * key.
 */
const bareKey = /^[!#-~]{1,255}$/;

/** The node that a request has reached, and how long it remembers an idempotency key. */
export interface SessionSettings {
  readonly node: Pick<KommanderNode, 'clock'>;
  readonly sessionMs: number;
  readonly dates: Pick<RequestDates, 'admit'>;
}

type TimedRequest = Pick<RouteContext, 'headers' | 'arrivedMs'>;

/** The times of one operation of a request. */
export interface CallerTiming extends RequestTimes {
  /** How long the caller waits. */
  readonly timeoutMs: number | undefined;
}

/**
 * The options of a write; none if its request has no key. See `idempotentWriteOptions`.
 *
 * @param age the parameter `idempotency-age-ms`
 * @throws INVALID_ARGUMENT
 * @throws SESSION_EXPIRED  the first attempt is so old that it may be forgotten
 */
export function parseIdempotency(
  request: TimedRequest,
  age: string | undefined,
  served: SessionSettings,
): WriteOptions {
  const { headers } = request;
  const keyHeader = headers['idempotency-key']?.toString();
  const name = 'idempotency-sequence';
  const sequence = parseInteger(name, headers[name]?.toString(), wholeNumbers);
  const ageMs = parseInteger('idempotency-age-ms', age, wholeNumbers);
  if (keyHeader === undefined) {
    if (sequence === undefined && ageMs === undefined) return {};
    const message =
      'a sequence or an age needs the header Idempotency-Key; has a proxy removed it?';
    throw invalidArgument('idempotency-key', message);
  }
  return idempotentWriteOptions(
    { idempotencyKey: keyIn(keyHeader), sequence, ageMs },
    served,
    callerTiming(request),
  );
}

/** For a request with one operation. @throws INVALID_ARGUMENT */
export function callerTiming({ headers, arrivedMs }: TimedRequest): CallerTiming {
  return { timeoutMs: callerTimeoutsMs(headers)[0], sentMs: sentMsOf(headers), arrivedMs };
}

/** How long the caller waits for each operation. It is a hint, so what is invalid is ignored. */
export function callerTimeoutsMs(headers: RouteContext['headers']): (number | undefined)[] {
  const texts = headers[timeoutHeader]?.toString().split(',') ?? [];
  return texts.map((text) => (Number(text) > 0 ? Number(text) : undefined));
}

/**
 * The options of a write, from fields that are checked already. They say when the call began, so
 * call this before any wait.
 *
 * @throws SESSION_EXPIRED, SERVER_STARTING
 */
export function idempotentWriteOptions(
  { idempotencyKey, sequence, ageMs }: Pick<Operation, 'idempotencyKey' | 'sequence' | 'ageMs'>,
  { node, sessionMs, dates }: SessionSettings,
  timing: CallerTiming,
): HandleOptions {
  if (idempotencyKey === undefined) return {};
  if (ageMs !== undefined && ageMs > sessionMs / 2) {
    throw new KommanderError(
      `the first attempt is ${ageMs} ms old, more than half of --session-ms, and may be forgotten: read the key to find out whether it took effect`,
      { code: 'SESSION_EXPIRED', details: { reason: 'its first attempt is too old' } },
    );
  }
  const isGenerated = idempotencyKey.startsWith(clientKeyPrefix);
  const delayMs = dates.admit(timing, isGenerated ? (ageMs ?? 0) : undefined);
  // A key may expire while its call is under way, so the node is told when the call began
  // (`_began`). A key that the application has chosen may have been used long ago, and have been
  // about to expire when the call began. For such a key, the time that the client has spent counts
  // too. A key that our client has generated is no older than its call, so `admit` has allowed for
  // that time.
  const waitedMs = (isGenerated ? 0 : (ageMs ?? 0)) + delayMs;
  const clock = node.clock ?? systemClock;
  const nowMs = clock.monotonicMs();
  const _began = momentBefore(clock, waitedMs);
  const { timeoutMs: callerTimeoutMs } = timing;
  const _answerByMs =
    callerTimeoutMs && nowMs + Math.max(callerTimeoutMs - transitMs, callerTimeoutMs / 2);
  const options = { idempotencyKey, timeoutMs: writeTimeoutMs, _began, _answerByMs };
  return sequence === undefined ? options : { ...options, sequence };
}

/**
 * The options of a caller's write to `key`. The idempotency key is scoped to the caller's id or
 * prefix of keys, so that callers cannot get each other's cached results.
 */
export function scopedOptions(caller: Caller, key: string, options: WriteOptions): WriteOptions {
  const { idempotencyKey } = options;
  if (idempotencyKey === undefined || caller === fullCaller) return options;
  return { ...options, idempotencyKey: caller.scopedId(idempotencyKey, key) };
}

function keyIn(header: string): string {
  const key = bareKey.test(header) ? header : quotedKey.exec(header)?.[1]?.replace(/\\(.)/g, '$1');
  if (key !== undefined) return key;
  throw invalidArgument(
    'idempotency-key',
    'Idempotency-Key must be given once, as 1 to 255 characters of printable ASCII; in double quotes if it has spaces',
  );
}

/**
 * For a request that makes several writes: derives an idempotency key for each step, so that each
 * has its own cached response and concurrent retries agree on all of them.
 */
export function stepOptions(options: WriteOptions, step: number): WriteOptions {
  if (options.idempotencyKey === undefined) return options;
  const hash = createHash('sha256').update(options.idempotencyKey).digest('base64url');
  // No key of an HTTP client has a tab.
  return { ...options, idempotencyKey: `${step}\t${hash}` };
}
