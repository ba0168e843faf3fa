// What both sides of the REST transport need to know of the requests that carry items (messages
// between nodes): how many may be unanswered, and how they are signed with a shared secret.

import { createHmac } from 'node:crypto';

/** Unanswered requests of one connection. */
export const requestsUnderWayMax = 32;
/** Bytes of their bodies that a receiver holds, besides the size of the largest possible body. */
export const bytesUnderWayMax = 4_194_304;

export interface ItemRequest {
  /** 0 for the first request of a connection, then counting up. */
  readonly sequence: number;
  readonly route: string;
  readonly body: Uint8Array;
}

/** The signature of a request in hexadecimal digits. @param key from `frameKey` */
export function requestSignature(key: Uint8Array, { sequence, route, body }: ItemRequest): string {
  return createHmac('sha256', key).update(`${sequence} ${route}\n`).update(body).digest('hex');
}
