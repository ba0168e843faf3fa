// The error for arguments that TypeScript would usually have rejected.

import type { KommanderError } from '../../base/errors.ts';
import { invalidArgument } from '../../base/errors.ts';

export function badArgument(argument: string, value: unknown): KommanderError {
  return invalidArgument(argument, `the argument ${argument} is not valid: ${String(value)}`);
}
