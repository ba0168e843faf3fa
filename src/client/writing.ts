// Writes that take effect once (thesis 6.3). Each write uses a session of the client, which is an
// idempotency key with a rising sequence. So a partition remembers only as many keys as the client
// has writes under way at once, and not one key for each write.

import { clientKeyPrefix } from '../base/client-keys.ts';
import { whenAdmitted } from './admission.ts';
import type { CallOptions, WriteOptions, Written } from './api.ts';
import { checkKey, checkOptions, writeRules } from './arguments.ts';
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
}

interface Write {
  readonly method: 'PUT' | 'DELETE';
  readonly key: string;
  readonly body?: string | Uint8Array<ArrayBuffer>;
}

export async function writeOnce(
  writer: Writer,
  write: Write,
  options: WriteOptions,
): Promise<Written> {
  checkKey(write.key);
  checkOptions(options, writeRules);
  const { ifIndex, idempotencyKey } = options;
  return await whenAdmitted(writer, options, (limits) =>
    idempotencyKey === undefined
      ? writeInSession(writer, write, { ifIndex, limits })
      : callServers(writer, requestOf(write, { ifIndex, idempotencyKey }), limits),
  );
}

async function writeInSession(
  writer: Writer,
  write: Write,
  { ifIndex, limits }: { readonly ifIndex: number | undefined; readonly limits: CallOptions },
): Promise<Written> {
  const session = writer.idleSessions.pop() ?? { id: clientKeyPrefix + randomId(), sequence: 0 };
  session.sequence += 1;
  try {
    const terms = { ifIndex, idempotencyKey: session.id, sequence: session.sequence };
    return await callServers(writer, requestOf(write, terms), limits);
  } finally {
    writer.idleSessions.push(session);
  }
}

/** A write has no `sequence` if its caller has named the idempotency key. */
function requestOf(
  { method, key, body }: Write,
  { ifIndex, idempotencyKey, sequence }: Pick<Operation, 'ifIndex' | 'idempotencyKey' | 'sequence'>,
): Request<Written> {
  const bytesMost = typeof body === 'string' ? 3 * body.length : (body?.length ?? 0);
  const operation = (ageMs: number): Operation => ({
    op: method === 'PUT' ? 'put' : 'delete',
    key,
    value: typeof body === 'string' ? body : undefined,
    valueBase64: typeof body === 'object' ? base64Of(body) : undefined,
    ifIndex,
    idempotencyKey,
    sequence,
    ageMs,
  });
  return {
    method,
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
    operation: bytesMost <= batchLimits.valueBytesMax ? operation : undefined,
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
