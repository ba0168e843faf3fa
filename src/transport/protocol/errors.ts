// The error for data from another node or a client that breaks the format.

import { KommanderError } from '../../base/errors.ts';

export function malformed(message: string, cause?: unknown): KommanderError {
  return new KommanderError(message, { code: 'MALFORMED_MESSAGE', cause });
}
