// Writes that take effect once (thesis 6.3). Each borrows a session, an idempotency key with a rising sequence: so a partition
// remembers as many keys of a client as that has writes under way at once, and not one for each write.

import { type Fields, fieldsIn } from './answers.ts';
import type { WriteOptions, Written } from './api.ts';
import { checkKey, checkOptions, writeRules } from './arguments.ts';
import { batchLimits, type Operation } from './batch-format.ts';
import { type Caller, callServers, type Request } from './calling.ts';
import { keyPath } from './paths.ts';
import { randomId } from './runtime.ts';
import type { Reply } from './sending.ts';

/** Sessions that are kept for later writes. */
export const idleSessionsMax = 1_024;

export interface Writer extends Caller {
  /** The last one is used first, so that those of a burst expire. */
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
  if (idempotencyKey !== undefined)
    return await callServers(writer, requestOf(write, { ifIndex, idempotencyKey }), options);
  const session = writer.idleSessions.pop() ?? { id: randomId(), sequence: 0 };
  session.sequence += 1;
  try {
    const terms = { ifIndex, idempotencyKey: session.id, sequence: session.sequence };
    return await callServers(writer, requestOf(write, terms), options);
  } finally {
    if (writer.idleSessions.length < idleSessionsMax) writer.idleSessions.push(session);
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
    earlierPath: sequence === undefined ? undefined : () => keyPath(key, { 'if-index': ifIndex }),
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
