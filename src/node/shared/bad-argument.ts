// The error for arguments that TypeScript would usually have rejected.

import { KommanderError } from '../../base/errors.ts';

export function badArgument(argument: string, value: unknown): KommanderError {
  return new KommanderError(`the argument ${argument} is not valid: ${String(value)}`, {
    code: 'INVALID_ARGUMENT',
    details: { argument },
  });
}
