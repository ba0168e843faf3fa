// Bounds of the HTTP API: what one client, or many, can make a server hold at a time. Each is
// reached by a test.

import { assert } from '../base/assert.ts';
import { keyValueLimits } from '../client/protocol/limits.ts';
import type { RequestLimits } from '../net/index.ts';

export interface HttpLimits extends RequestLimits {
  /** Open connections; a further one replaces the longest idle one, or else is closed at once. */
  readonly connectionsMax: number;
  /** Milliseconds until the headers of a request are complete, then 408. */
  readonly headersTimeoutMs: number;
  /** Milliseconds until a request is complete, then 408. */
  readonly requestTimeoutMs: number;
  /** Milliseconds that an idle connection is kept. */
  readonly keepAliveTimeoutMs: number;
  /** Milliseconds between two pings of a WebSocket. */
  readonly pingMs: number;
}

export const defaultHttpLimits: HttpLimits = {
  requestsMax: 4_096,
  bodyBytesHeldMax: 268_435_456,
  bodyBytesDiscardedMax: 16_777_216,
  // The largest value of a key, so that a client that forgot its token can read why it is refused.
  unauthenticatedBytesDiscardedMax: keyValueLimits.valueBytesMax,
  connectionsMax: 10_000,
  headersTimeoutMs: 10_000,
  requestTimeoutMs: 60_000,
  keepAliveTimeoutMs: 60_000,
  pingMs: 10_000,
  stalledAnswerMs: 300_000,
};

/** Requests that wait for a lock, a leader or a job: half of `requestsMax`. */
export const waitingRequestsMax = 2_048;
/** Milliseconds that such a request may wait. */
export const waitMsMax = 300_000;
/** Partitions of one page, unless the request says otherwise. */
export const pagePartitions = 1_000;
/** Payload bytes of one answer with entries of a log; one entry is always served whole. */
export const logBytesMax = 1_048_576;
/** Bytes of a JSON body. */
export const jsonBytesMax = 4_096;
/**
 * Bytes of a body that names a role for each node, and partitions: enough for the largest cluster.
 */
export const membersBytesMax = 1_048_576;
/** Bytes of a body with all migrations of a build. The node passes them on in one message. */
export const migrationsBytesMax = 4_194_304;

assert(
  keyValueLimits.valueBytesMax <= defaultHttpLimits.bodyBytesHeldMax,
  'the largest value fits into what the server may hold',
);
assert(
  defaultHttpLimits.headersTimeoutMs <= defaultHttpLimits.requestTimeoutMs,
  'headers are a part of the request',
);
