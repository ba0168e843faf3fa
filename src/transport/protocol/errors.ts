// The errors that several parts of the transports throw.

import { KommanderError } from '../../base/errors.ts';
import type { Endpoint } from '../../ports/node-id.ts';

/** The error for data from another node or a client that breaks the format. */
export function malformed(message: string, cause?: unknown): KommanderError {
  return new KommanderError(message, { code: 'MALFORMED_MESSAGE', cause });
}

/** The error for every failure of certificates or secrets. */
export function notAuthenticated(message: string): KommanderError {
  return new KommanderError(message, { code: 'NOT_AUTHENTICATED' });
}

export function cannotListen(endpoint: Endpoint, reason: string): KommanderError {
  const message = `cannot listen at ${endpoint}: ${reason}`;
  return new KommanderError(message, { code: 'TRANSPORT_FAILED', details: { endpoint } });
}
