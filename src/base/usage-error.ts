// The error for a wrong command line, variable or file of options. A command that ends with it has
// the exit code 2.

import { KommanderError } from './errors.ts';

/** @param message names the option as the user wrote it, and says what to do */
export function usageError(
  message: string,
  details: { readonly option: string; readonly value?: string },
  cause?: unknown,
): KommanderError {
  return new KommanderError(message, { code: 'INVALID_OPTION', details, cause });
}
