// Requests of commands to a cluster. Its addresses are tried in turn. Nodes that are not running as
// full members are tried last. An address may be a load balancer's, so it is tried again if a new
// connection leads to a ready node. A request that may have had an effect is never retried. The
// errors of nodes are passed on unchanged.

import { must } from '../../base/assert.ts';
import {
  type ErrorCode,
  isKommanderError,
  KommanderError,
  UntypedKommanderError,
  withoutEffect,
} from '../../base/errors.ts';
import { httpStatusOf } from '../../base/http-errors.ts';
import { errorIn, fieldsIn, unexpectedAnswerError } from '../../client/protocol/answers.ts';
import type { PartitionsJson } from '../../http/operators/json/partitions.ts';
import { systemClock } from '../../time/system-clock.ts';
import { ErrorOfLines } from '../terminal/failure.ts';
import { oneLine } from '../terminal/table.ts';
import { sendHedged } from './hedging.ts';
import {
  bytesOf,
  closeIdleConnections,
  credentialAdvice,
  type HttpReply,
  send,
} from './http-client.ts';
import type { Target } from './target.ts';
import type { Wire } from './wire.ts';

/** Milliseconds for one of several nodes to show that it is alive. */
const probeMsMax = 3_000;
/** The new connections on which a request looks for a ready node after all have failed. */
const reconnectsMax = 4;
/** Milliseconds until a request is abandoned: longer than any wait inside the server. */
export const requestMsMax = 30_000;
/**
 * Milliseconds added to a timeout that is passed to a node, so that the node's answer can still
 * arrive.
 */
export const graceMs = 10_000;
/**
 * Bytes of one answer: enough for the largest entry, and for the status of the largest number of
 * partitions.
 */
export const answerBytesMax = 67_108_864;

/** If one node refuses a change of the cluster with one of these codes, every node would. */
const finalCodes: readonly ErrorCode[] = ['MEMBERSHIP_REFUSED', 'PARTITION_BUSY', 'UPGRADE_NEEDED'];
/** These do not say that the node is at fault, so no other is looked for behind its address. */
const clusterCodes: readonly ErrorCode[] = [
  ...finalCodes,
  'MACHINE_VERSION',
  'PARTITION_MOVED',
  'STATE_FULL',
];

interface RequestInput {
  readonly method?: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string | Uint8Array;
  /** Default: aborts after 30 seconds. */
  readonly signal?: AbortSignal;
}

/**
 * @throws KommanderError the server's error, or TRANSPORT_FAILED / OUTCOME_UNKNOWN when there is no
 *   answer
 */
export async function request(
  target: Target,
  path: string,
  init: RequestInput = {},
): Promise<HttpReply> {
  const { urls, preferredUrl } = target;
  const errors: KommanderError[] = [];
  const queue = [...new Set(preferredUrl === undefined ? urls : [preferredUrl, ...urls])];
  const unprobed = new Set(urls.length > 1 ? urls.filter((url) => url !== preferredUrl) : []);
  // Even without another address, a connection to a frozen node must not get the only attempt.
  if (unprobed.size === 0 && preferredUrl === undefined && !isHedged(init))
    await isOk(target, `${urls[0]}/healthz`, init.signal);
  async function* candidates(): AsyncGenerator<string> {
    yield* queue;
    if (errors.some(({ code }) => clusterCodes.includes(code))) return;
    const searchEnd = AbortSignal.any([
      AbortSignal.timeout(probeMsMax),
      ...(init.signal ? [init.signal] : []),
    ]);
    for (let count = 0; count < reconnectsMax && !searchEnd.aborted; count++) {
      const url = must(urls[count % urls.length], 'a target has an address');
      closeIdleConnections();
      if (!(await isOk(target, `${url}/readyz`, searchEnd))) continue;
      yield url;
      return;
    }
  }
  for await (const url of candidates()) {
    try {
      if (unprobed.delete(url) && !(await probe(target, url, init.signal))) {
        // Not a running member: ask it last. If no other node answers, its error says what it waits
        // for.
        queue.push(url);
        continue;
      }
      target.preferredUrl = url;
      return await requestAt(target, url, { ...init, path });
    } catch (error) {
      if (!isKommanderError(error)) throw error;
      closeIdleConnections();
      if (init.signal?.aborted || !mayTryNext(error, init)) throw outcomeOf(error, init);
      errors.push(outcomeOf(error, init));
    }
  }
  const mostSpecificError = errors.find(
    ({ code }) => code !== 'TRANSPORT_FAILED' || urls.length === 1,
  );
  const reasons = errors.map(({ message }) => `\n  ${oneLine(message)}`).join('');
  throw (
    mostSpecificError ??
    new ErrorOfLines(`no node answers:${reasons}`, { code: 'TRANSPORT_FAILED' })
  );
}

/**
 * Checks that a node answers at all. A frozen node would take a write and leave its outcome
 * unknown.
 *
 * @returns false if the node is starting, joining, refused, leaving or stopped
 * @throws TRANSPORT_FAILED
 */
export async function probe(
  { credentials }: Target,
  url: string,
  ended?: AbortSignal,
): Promise<boolean> {
  const late = AbortSignal.timeout(probeMsMax);
  const signal = ended === undefined ? late : AbortSignal.any([late, ended]);
  try {
    const reply = await send(`${url}/healthz`, { signal, credentials });
    const health = (await bytesOf(reply, answerBytesMax)).toString();
    const { status = 'running', phase = 'member' } = fieldsIn(health);
    return status === 'running' && phase === 'member';
  } catch (error) {
    if (!(error instanceof Error)) throw error;
    const message = late.aborted ? `${url} did not answer within ${probeMsMax} ms` : error.message;
    throw new KommanderError(message, { code: 'TRANSPORT_FAILED' });
  }
}

/** Whether a probe succeeds in time. The next request takes the connection that has answered. */
async function isOk({ credentials }: Target, url: string, ended?: AbortSignal): Promise<boolean> {
  const late = AbortSignal.timeout(probeMsMax);
  const signal = ended === undefined ? late : AbortSignal.any([late, ended]);
  try {
    const reply = await sendHedged(url, { signal, credentials }, probeMsMax / 3);
    await bytesOf(reply, answerBytesMax);
    return reply.status === 200 && !late.aborted;
  } catch {
    // The request itself reports what is wrong.
    return false;
  }
}

/** A read with a signal of its own may be long and costly, such as a backup. */
function isHedged({ method = 'GET', signal }: RequestInput): boolean {
  return method === 'GET' && signal === undefined;
}

/** Clears `mayHaveCommitted` on the error of a GET, because a read never commits anything. */
function outcomeOf(error: KommanderError, { method = 'GET' }: RequestInput): KommanderError {
  return method === 'GET' && error.mayHaveCommitted ? withoutEffect(error) : error;
}

function mayTryNext(
  { code, mayHaveCommitted }: KommanderError,
  { method = 'GET' }: RequestInput,
): boolean {
  // If one node is short of memory, all nodes refuse the write, so another would not help.
  const isUnavailable = httpStatusOf[code] >= 503 && code !== 'MEMORY_FULL';
  if (method === 'GET') return isUnavailable;
  return isUnavailable && !mayHaveCommitted && !(method === 'POST' && finalCodes.includes(code));
}

/**
 * Probes a node while it works on a read, so that there is time to ask the next node if this one
 * freezes.
 * @throws as `send` and `probe`
 */
async function whileAlive(
  target: Target,
  url: string,
  read: (frozen: AbortSignal) => Promise<HttpReply>,
): Promise<HttpReply> {
  const frozen = new AbortController();
  const answered = new AbortController();
  const check = (): void => {
    timer = systemClock.setTimer(probeMsMax, check);
    probe(target, url, answered.signal).catch((error: unknown) => {
      if (!answered.signal.aborted) frozen.abort(error);
    });
  };
  let timer = systemClock.setTimer(probeMsMax, check);
  try {
    return await read(frozen.signal);
  } catch (error) {
    frozen.signal.throwIfAborted();
    throw error;
  } finally {
    timer.cancel();
    answered.abort();
  }
}

async function requestAt(
  target: Target,
  url: string,
  { path, ...init }: RequestInput & { readonly path: string },
): Promise<HttpReply> {
  const signal = init.signal ?? AbortSignal.timeout(requestMsMax);
  const { credentials, profile, urls } = target;
  const ask = (frozen?: AbortSignal): Promise<HttpReply> => {
    const call = {
      ...init,
      signal: frozen ? AbortSignal.any([signal, frozen]) : signal,
      credentials,
    };
    return isHedged(init) ? sendHedged(url + path, call, probeMsMax) : send(url + path, call);
  };
  const mayFailOver = urls.length > 1 && (init.method ?? 'GET') === 'GET';
  const reply = await (mayFailOver ? whileAlive(target, url, ask) : ask());
  if (reply.status >= 200 && reply.status < 300) return reply;
  const error = await failureOf(url, reply);
  if (error.code !== 'NOT_AUTHENTICATED') throw error;
  const { code, details } = error;
  const advice =
    profile === undefined
      ? credentialAdvice(details.reason, credentials)
      : `it refuses the caller (${String(details.reason)}): check "tokenFile", "certificate" and "key" of profile "${profile}"`;
  throw new UntypedKommanderError(`${url} did nothing: ${advice}`, { code, details });
}

/** The address that the last request went to. */
export function askedUrl({ preferredUrl }: Target): string {
  return must(preferredUrl, 'a request was sent');
}

/** The whole body of the answer to the last request, which was `init`. @throws OUTCOME_UNKNOWN */
export async function bodyOf(
  target: Target,
  reply: HttpReply,
  init: RequestInput = {},
): Promise<Buffer> {
  try {
    return await bytesOf(reply, answerBytesMax);
  } catch (cause) {
    throw outcomeOf(truncatedAnswer(askedUrl(target), cause), init);
  }
}

export async function textOf(target: Target, path: string, init?: RequestInput): Promise<string> {
  return (await bodyOf(target, await request(target, path, init), init)).toString();
}

export async function jsonOf<Json>(
  target: Target,
  path: string,
  init?: RequestInput,
): Promise<Wire<Json>> {
  const text = await textOf(target, path, init);
  try {
    return JSON.parse(text) as Wire<Json>;
  } catch (error) {
    throw error instanceof SyntaxError ? unexpectedAnswerError(askedUrl(target), 200) : error;
  }
}

/**
 * Gets JSON from a route, or posts `body` to it. A node that lacks the route is called too old.
 * @throws as `request`
 */
export async function callRoute<Json>(
  target: Target,
  path: string,
  { body, ...init }: { readonly body?: object } & Pick<RequestInput, 'headers' | 'signal'> = {},
): Promise<Wire<Json>> {
  try {
    const post = body && { method: 'POST', body: JSON.stringify(body) };
    return await jsonOf<Json>(target, path, { ...init, ...post });
  } catch (error) {
    throw newRouteError(target, error);
  }
}

/** Turns "no such route" into advice to upgrade the node. Other errors are returned unchanged. */
export function newRouteError(target: Target, error: unknown): unknown {
  const isUnknown =
    isKommanderError(error, 'METHOD_NOT_ALLOWED') || isKommanderError(error, 'ROUTE_NOT_FOUND');
  if (!isUnknown) return error;
  return new UntypedKommanderError(
    `the node at ${askedUrl(target)} runs an earlier version, which cannot do this: upgrade it and all other nodes first`,
    { code: error.code },
  );
}

/** All pages of `GET /v1/partitions`, with the version and the changes of the last one. */
export async function fetchPartitions(target: Target): Promise<Wire<PartitionsJson>> {
  const partitions: Wire<PartitionsJson>['partitions'][number][] = [];
  for (let from = 0; ;) {
    const page = await callRoute<PartitionsJson>(target, `/v1/partitions?from=${from}`);
    partitions.push(...page.partitions);
    const next = page.nextPartition ?? 0;
    if (next <= from) return { ...page, partitions };
    from = next;
  }
}

async function failureOf(url: string, reply: HttpReply): Promise<KommanderError> {
  try {
    return errorIn(url, reply.status, (await bytesOf(reply, answerBytesMax)).toString());
  } catch (error) {
    return truncatedAnswer(url, error);
  }
}

function truncatedAnswer(url: string, cause: unknown): KommanderError {
  return new KommanderError(`the answer of ${url} ended before it was complete`, {
    code: 'OUTCOME_UNKNOWN',
    cause,
  });
}
