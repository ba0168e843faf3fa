// Parses and validates the arguments and options that several client commands share. A bad one ends
// the command before any request.

import * as v from 'valibot';
import { millisecondsIn } from '../base/durations.ts';
import type { KommanderError } from '../base/errors.ts';
import { usageError } from '../base/usage-error.ts';
import { integerIn } from '../server/input/spellings.ts';
import type { OptionValue } from '../server/options/table.ts';

/** The most partitions that a cluster can have, including partition 0. */
export const partitionCountMax = 65_536;

/** @throws INVALID_OPTION */
export function valueIn<Value>(option: string, text: string, kind: OptionValue<Value>): Value {
  const parsed = v.safeParse(kind.schema, text);
  if (parsed.success) return parsed.output;
  throw badOption(option, text, parsed.issues[0].message);
}

/** @throws INVALID_OPTION */
export function partitionIn(text: string, option = 'PARTITION'): number {
  if (/^\d{1,10}$/.test(text)) return Number(text);
  throw usageError(`${option}: "${text}" is not the number of a partition, such as 1`, {
    option,
    value: text,
  });
}

/**
 * The milliseconds of `--timeout`, where a number alone is seconds.
 *
 * @throws INVALID_OPTION
 */
export function timeoutMsIn(text: string): number {
  const timeoutMs = millisecondsIn(/^\d+$/.test(text) ? `${text}s` : text) ?? 0;
  if (Number.isInteger(timeoutMs) && timeoutMs >= 1 && timeoutMs <= 999_999_000) return timeoutMs;
  throw badOption('--timeout', text, 'expected seconds from 1 to 999999, or a time such as 10m');
}

/** @throws INVALID_OPTION */
export function countIn(option: string, text: string, min: number): number {
  const count = integerIn(text) ?? -1;
  if (count >= min && Number.isSafeInteger(count)) return count;
  throw badOption(option, text, `expected a whole number of at least ${min}`);
}

/** Milliseconds, where a number alone is seconds. @throws INVALID_OPTION */
export function timeIn(option: string, text: string): number {
  const ms = millisecondsIn(/^\d+$/.test(text) ? `${text}s` : text);
  if (ms === undefined) throw badOption(option, text, 'expected a time such as 30s or 2h');
  return Math.ceil(ms);
}

export function badOption(option: string, value: string, expected: string): KommanderError {
  return usageError(`${option}: "${value}" is not valid: ${expected}`, { option, value });
}
