// The stream that carries the live queries and subscriptions of one client. `POST
// /v1/services/stream` opens it with a list of them, and answers with server-sent events. The same
// route changes the list, but only on the node that has the stream. Any node can open another with
// the whole list, so a load balancer needs no sticky sessions.

import { isBlockedSwitch, type KommanderError } from '../../base/errors.ts';
import type { HttpErrorBody } from '../../base/http-errors.ts';
import { nodeFaultCodes } from './node-faults.ts';

export const streamPath = '/v1/services/stream';

export const streamLimits = {
  /** Live queries and subscriptions of one stream. */
  sourcesMax: 10_000,
  bodyBytesMax: 4_194_304,
  /** Characters of one notice as JSON. */
  noticeCharsMax: 8_388_608,
} as const;

/** A live query or a subscription. */
export interface StreamSource {
  /** Never used twice in a stream. */
  readonly id: number;
  readonly kind: 'live' | 'subscription';
  readonly service: string;
  /** The live query, or the query with which a subscription begins. */
  readonly name?: string | undefined;
  /** Encoded by `packValue`. */
  readonly input?: string | undefined;
  readonly key?: string | undefined;
  /** For a live query, the cursor of the answer that the client has, or the empty string. */
  readonly after?: string | undefined;
  readonly from?: 'first' | 'oldest' | 'now' | undefined;
}

/** With `stream`, the answer is `{ isChanged }`: false if this node has no such stream. */
export interface StreamRequest {
  /** From the event `open`. */
  readonly stream?: string;
  /**
   * If a node lacks the service or query that the first source names, it opens no stream:
   * ROUTE_NOT_FOUND.
   */
  readonly add: readonly StreamSource[];
  readonly remove?: readonly number[];
}

/** The data of an event without a name. The first one for a source shows that it has begun. */
export interface Notice {
  readonly id: number;
  /** A live query's answer, or a subscription's item without its cursor; encoded by `packValue`. */
  readonly value?: string;
  /**
   * For a subscription, its position. It is also sent without an item, so that an idle subscription
   * can resume at another node. For a live query, the digest of a long answer; the answer is left
   * out if the client has it.
   */
  readonly cursor?: string;
  /** The source has ended. Only the refusal of a query has a `cause`. */
  readonly error?: HttpErrorBody & { readonly cause?: string };
}

/** Whether waiting, or asking another node, may overcome the error. */
export function isTransientStreamError(error: KommanderError): boolean {
  const { code, retryable } = error;
  const mayPass = retryable || nodeFaultCodes.includes(code) || code === 'PARTITION_TIMEOUT';
  return mayPass && !isBlockedSwitch(error);
}
