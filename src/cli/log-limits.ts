// The flags that give a named log its limits.

import type { Command } from 'commander';
import * as v from 'valibot';
import { millisecondsIn } from '../base/durations.ts';
import { usageError } from '../base/usage-error.ts';
import type { RetentionLimits } from '../index.ts';
import { bytesIn } from '../server/input/spellings.ts';
import type { OptionValue } from '../server/options/table.ts';
import { valueIn } from './arguments.ts';

export interface LimitFlags {
  readonly keepBytes?: string;
  readonly keepTime?: string;
  readonly keepAll?: true;
}

// Both need their unit: a 7 that was meant as days or gigabytes would empty the log at once.
const size = withUnit('SIZE', bytesIn, 'a size with its unit, such as 500MB or 10GiB');
const time = withUnit('TIME', millisecondsIn, 'a time with its unit, such as 90m, 12h or 7d');

export function addLimitOptions(command: Command): Command {
  return command
    .option('--keep-bytes <SIZE>', 'keep the newest entries of this size: 10GB (default: no limit)')
    .option('--keep-time <TIME>', 'keep each entry for this long: 7d (default: no limit)');
}

/** Undefined if no limit is given. @throws INVALID_OPTION */
export function limitsIn({ keepBytes, keepTime }: LimitFlags): RetentionLimits | undefined {
  if (keepBytes === undefined && keepTime === undefined) return undefined;
  return {
    ...(keepBytes !== undefined && { bytes: valueIn('--keep-bytes', keepBytes, size) }),
    ...(keepTime !== undefined && { ms: valueIn('--keep-time', keepTime, time) }),
  };
}

/** For a change, which must say that it removes all limits. @throws INVALID_OPTION */
export function newLimitsIn(flags: LimitFlags): RetentionLimits {
  const limits = flags.keepAll ? {} : limitsIn(flags);
  if (limits !== undefined) return limits;
  throw usageError('give --keep-bytes, --keep-time or both, or else --keep-all', {
    option: '--keep-bytes',
  });
}

function withUnit(
  placeholder: string,
  parse: (text: string) => number | undefined,
  what: string,
): OptionValue<number> {
  const expected = `expected ${what}`;
  const schema = v.pipe(
    v.string(),
    v.regex(/[a-z]/i, expected),
    v.transform(parse),
    v.number(expected),
    v.safeInteger(expected),
    v.minValue(1, expected),
  );
  return { placeholder, schema };
}
