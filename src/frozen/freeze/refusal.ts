// The error with which `kommander freeze` refuses. Nothing has been written then.

import { relative } from 'node:path';
import { invalidArgument, type KommanderError } from '../../base/errors.ts';

/** @param message says what is wrong, and what to do */
export function refusal(message: string, cause?: unknown): KommanderError {
  return invalidArgument('FILE', message, cause);
}

/** A path as the user would type it. */
export function shown(path: string): string {
  return relative('.', path) || '.';
}
