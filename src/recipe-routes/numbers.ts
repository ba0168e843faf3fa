// Refuses a caller's JSON if one of its numbers would change when JavaScript reads it.

import { utf8Text } from '../base/bytes.ts';
import { invalidArgument } from '../base/errors.ts';
import { precisionLossIn } from '../base/json-numbers.ts';

/** @param json must be valid JSON @throws INVALID_ARGUMENT */
export function checkNumbers(json: Uint8Array | string): void {
  const change = precisionLossIn(typeof json === 'string' ? json : utf8Text(json));
  if (change !== undefined)
    throw invalidArgument('value', `nothing was written, because ${change}`);
}
