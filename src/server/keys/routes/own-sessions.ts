// A pool of sessions (an idempotency key with a sequence number), for writes that need
// deduplication although their request has no idempotency key. A session is reused with a rising
// sequence, so the pool grows only to the number of concurrent writes.

import { serverKeyPrefix } from '../../../base/client-keys.ts';
import { writeTimeoutMs } from '../../../http/idempotency.ts';
import type { WriteOptions } from '../../../index.ts';
import type { KeyWriter } from './state.ts';

/**
 * Calls `write` with options that have an idempotency key: the given one, or one from the pool of
 * idle sessions.
 */
export async function withSession<Result>(
  writer: KeyWriter,
  options: WriteOptions,
  write: (options: WriteOptions) => Promise<Result>,
): Promise<Result> {
  const { node } = writer;
  if (options.idempotencyKey !== undefined) return await write(options);
  const idle = writer.idleSessions;
  // A node never issues the same timestamp twice.
  const session = idle.pop() ?? {
    idempotencyKey: `${serverKeyPrefix}${node.nodeId} ${node.timestamp()}`,
    sequence: 0,
  };
  session.sequence += 1;
  try {
    return await write({ timeoutMs: writeTimeoutMs, ...options, ...session });
  } finally {
    idle.push(session);
  }
}
