// Writes that take effect once (thesis 6.3). Each write or group uses a session of the client,
// which is an idempotency key with a rising sequence. So a partition remembers only as many keys as
// the client has writes under way at once, and not one key for each write.

import { must } from '../base/assert.ts';
import { clientKeyPrefix } from '../base/client-keys.ts';
import type { CallOptions, Written } from './api.ts';
import type { Caller, Request } from './attempts.ts';
import { callServers } from './calling.ts';
import { type Fields, fieldsIn } from './protocol/answers.ts';
import { batchLimits, type Operation } from './protocol/batch.ts';
import { keyPath } from './protocol/paths.ts';
import { randomId } from './runtime.ts';
import type { Reply } from './sending.ts';

export interface Writer extends Caller {
  /**
   * There are as many sessions as there were writes under way at once. None is dropped, because the
   * partitions would remember it anyway. The most recent session is used first, so that the extra
   * sessions of a burst expire.
   */
  readonly idleSessions: { readonly id: string; sequence: number }[];
  /** Milliseconds since a cluster with an earlier release has refused a group. */
  groupRefusalAgeMs?: () => number;
}

/** A class, so that V8 allocates it in the young generation, although it waits for an answer. */
export class Write {
  readonly key: string;
  /** Undefined for a delete. */
  readonly body: string | Uint8Array<ArrayBuffer> | undefined;
  readonly ifIndex: number | undefined;

  constructor(key: string, body: Write['body'], ifIndex: number | undefined) {
    this.key = key;
    this.body = body;
    this.ifIndex = ifIndex;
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
  const { key, body, ifIndex } = write;
  if (!fitsBatch(write)) return undefined;
  if (body === undefined) return { op: 'delete', key, ifIndex };
  return typeof body === 'string'
    ? { op: 'put', key, value: body, ifIndex }
    : { op: 'put', key, valueBase64: base64Of(body), ifIndex };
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
  const { key, body, ifIndex } = write;
  const operation = (ageMs: number): Operation =>
    Object.assign(must(operationOf(write), 'it fits'), { idempotencyKey, sequence, ageMs });
  return {
    method: body === undefined ? 'DELETE' : 'PUT',
    key,
    body,
    // An earlier release would ignore the headers, but it refuses this parameter.
    path: (ageMs) => keyPath(key, { 'if-index': ifIndex, 'idempotency-age-ms': ageMs }),
    headers: () => ({
      'idempotency-key': JSON.stringify(idempotencyKey),
      ...(sequence === undefined ? {} : { 'idempotency-sequence': `${sequence}` }),
    }),
    plainPath: sequence === undefined ? undefined : () => keyPath(key, { 'if-index': ifIndex }),
    take: writtenIn,
    operation: fitsBatch(write) ? operation : undefined,
    takeOutcome: writtenOf,
  };
}

/** A spread of the bytes would take several times as long. */
function base64Of(bytes: Uint8Array): string {
  return btoa(Reflect.apply(String.fromCharCode, undefined, bytes) as string);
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
