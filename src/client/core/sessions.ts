// Client sessions, which deduplicate retried writes (Raft thesis 6.3). Each write, or group of
// writes, uses a session of the client, which is an idempotency key with a rising sequence. So a
// partition remembers only as many keys as the client has writes under way at once, and not one key
// for each write.

import { must } from '../../base/assert.ts';
import { clientKeyPrefix } from '../../base/client-keys.ts';
import type { CallOptions, PutOptions, Written } from '../api.ts';
import { type Fields, fieldsIn } from '../protocol/answers.ts';
import { batchLimits, type Operation } from '../protocol/batch.ts';
import { keyPath, type Query } from '../protocol/paths.ts';
import type { Caller, Request } from './attempts.ts';
import { callServers } from './call-attempts.ts';
import type { Reply } from './request-transport.ts';
import { randomId } from './runtime.ts';

/** The state that a client's calls share, with its pool of sessions. */
export interface Writer extends Caller {
  /**
   * There are as many sessions as there were writes under way at once. None is dropped, because the
   * partitions would remember it anyway. The most recent session is used first, so that the extra
   * sessions of a burst expire.
   */
  readonly idleSessions: { readonly id: string; sequence: number }[];
}

/** A class, so that V8 allocates it in the young generation, although it waits for an answer. */
export class Write {
  readonly key: string;
  /** Undefined for a delete. */
  readonly body: string | Uint8Array<ArrayBuffer> | undefined;
  readonly ifIndex: number | undefined;
  readonly ttlMs: number | undefined;
  readonly lease: string | undefined;

  constructor(key: string, body: Write['body'], { ifIndex, ttlMs, lease }: PutOptions) {
    this.key = key;
    this.body = body;
    this.ifIndex = ifIndex;
    this.ttlMs = ttlMs;
    this.lease = lease;
  }
}

/** Makes a write with a session of its own. */
export function writeAlone(writer: Writer, write: Write, limits: CallOptions): Promise<Written> {
  return inSession(writer, (idempotencyKey, sequence) =>
    callServers(writer, requestOf(write, idempotencyKey, sequence), limits),
  );
}

/** Lends a session to `call`. */
export async function inSession<Result>(
  { idleSessions }: Writer,
  call: (idempotencyKey: string, sequence: number) => Promise<Result>,
): Promise<Result> {
  const session = idleSessions.pop() ?? { id: clientKeyPrefix + randomId(), sequence: 0 };
  session.sequence += 1;
  try {
    return await call(session.id, session.sequence);
  } finally {
    idleSessions.push(session);
  }
}

/** The write as a part of a batch; undefined if its value is too large for one. */
export function operationOf(write: Write): Operation | undefined {
  const { key, body, ifIndex, ttlMs, lease } = write;
  if (!fitsBatch(write)) return undefined;
  if (body === undefined) return { op: 'delete', key, ifIndex };
  return typeof body === 'string'
    ? { op: 'put', key, value: body, ifIndex, ttlMs, lease }
    : { op: 'put', key, valueBase64: base64Of(body), ifIndex, ttlMs, lease };
}

function fitsBatch({ body }: Write): boolean {
  const bytesMost = typeof body === 'string' ? 3 * body.length : (body?.length ?? 0);
  return bytesMost <= batchLimits.valueBytesMax;
}

/** @param sequence undefined if the caller has named the idempotency key */
export function requestOf(
  write: Write,
  idempotencyKey: string,
  sequence: number | undefined,
): Request<Written> {
  const { key, body, ifIndex, ttlMs, lease } = write;
  const queryParameters = (): Query => ({ 'if-index': ifIndex, 'ttl-ms': ttlMs, lease });
  const operation = (ageMs: number): Operation =>
    Object.assign(must(operationOf(write), 'it fits'), { idempotencyKey, sequence, ageMs });
  return {
    method: body === undefined ? 'DELETE' : 'PUT',
    key,
    body,
    // `idempotency-age-ms` is sent even if it is 0. A server that would ignore the idempotency
    // headers refuses the unknown parameter.
    path: (ageMs) => keyPath(key, { ...queryParameters(), 'idempotency-age-ms': ageMs }),
    headers: () => idempotencyHeaders(idempotencyKey, sequence),
    plainPath: sequence === undefined ? undefined : () => keyPath(key, queryParameters()),
    take: writtenIn,
    operation: fitsBatch(write) ? operation : undefined,
    takeOutcome: writtenOf,
  };
}

export function idempotencyHeaders(
  key: string,
  sequence: number | undefined,
): Record<string, string> {
  return {
    'idempotency-key': JSON.stringify(key),
    ...(sequence === undefined ? {} : { 'idempotency-sequence': `${sequence}` }),
  };
}

/** Converts in chunks, because a call's arguments are limited. `apply` is faster than a spread. */
export function base64Of(bytes: Uint8Array): string {
  let binary = '';
  for (let at = 0; at < bytes.length; at += batchLimits.valueBytesMax) {
    const part = bytes.subarray(at, at + batchLimits.valueBytesMax);
    binary += Reflect.apply(String.fromCharCode, undefined, part) as string;
  }
  return btoa(binary);
}

async function writtenIn(reply: Reply): Promise<Written | undefined> {
  return writtenOf(fieldsIn(await reply.text()), reply.headers.get('idempotent-replayed') !== null);
}

function writtenOf(fields: Fields, repeated = fields.repeated): Written | undefined {
  const { partition, index, term, timestamp } = fields;
  return typeof index === 'number'
    ? ({ partition, index, term, timestamp, repeated } as Written)
    : undefined;
}
