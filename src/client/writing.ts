// Writes that take effect once (thesis 6.3). Each borrows a session, an idempotency key with a rising sequence: so a partition
// remembers as many keys of a client as that has writes under way at once, and not one for each write.

import { fieldsIn } from './answers.ts';
import type { WriteOptions, Written } from './api.ts';
import { checkKey, checkOptions, writeRules } from './arguments.ts';
import { type Caller, callServers } from './calling.ts';
import { keyPath } from './paths.ts';
import { randomId } from './runtime.ts';

/** Sessions that are kept for later writes. */
export const idleSessionsMax = 1_024;

export interface Writer extends Caller {
  /** The last one is used first, so that those of a burst expire. */
  readonly idleSessions: { readonly id: string; sequence: number }[];
}

interface Write {
  readonly method: 'PUT' | 'DELETE';
  readonly key: string;
  readonly body?: Uint8Array<ArrayBuffer>;
}

export async function writeOnce(
  writer: Writer,
  write: Write,
  options: WriteOptions,
): Promise<Written> {
  checkKey(write.key);
  checkOptions(options, writeRules);
  const condition = { 'if-index': options.ifIndex };
  // An earlier release would ignore the headers, but it refuses this parameter.
  const path = (ageMs: number): string =>
    keyPath(write.key, { ...condition, 'idempotency-age-ms': ageMs });
  const request = { ...write, path, take: writtenIn };
  if (options.idempotencyKey !== undefined) {
    const headers = { 'idempotency-key': JSON.stringify(options.idempotencyKey) };
    return await callServers(writer, { ...request, headers }, options);
  }
  const session = writer.idleSessions.pop() ?? { id: randomId(), sequence: 0 };
  session.sequence += 1;
  const headers = {
    'idempotency-key': `"${session.id}"`,
    'idempotency-sequence': `${session.sequence}`,
  };
  try {
    const earlierPath = keyPath(write.key, condition);
    return await callServers(writer, { ...request, headers, earlierPath }, options);
  } finally {
    if (writer.idleSessions.length < idleSessionsMax) writer.idleSessions.push(session);
  }
}

async function writtenIn(response: Response): Promise<Written | undefined> {
  const fields = fieldsIn(await response.text());
  const repeated = response.headers.has('idempotent-replayed');
  return typeof fields.index === 'number' ? ({ ...fields, repeated } as Written) : undefined;
}
