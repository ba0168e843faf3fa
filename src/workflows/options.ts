// Checks the options of workflows, steps and workers, for callers in JavaScript too.

import * as v from 'valibot';
import { millisecondsIn } from '../base/durations.ts';
import { KommanderError } from '../index.ts';

/** A hundred years. */
const durationMsMax = 100 * 365 * 86_400_000;

/** Whole milliseconds; NaN for what is no duration. */
export function msOf(duration: unknown): number {
  const ms = typeof duration === 'string' ? millisecondsIn(duration) : duration;
  return typeof ms === 'number' && ms <= durationMsMax ? Math.max(0, Math.ceil(ms)) : Number.NaN;
}

/** The values that an option takes, and their description. */
export type Rule = readonly [schema: v.GenericSchema, expected: string];

/** What `msOf` reads. */
export const aDuration: Rule = [
  v.custom((given) => !Number.isNaN(msOf(given))),
  "milliseconds, or a string such as '30s', '1h30m' or '14d'",
];
/** Of any signature. */
export const aFunction: Rule = [v.function(), 'a function'];
/** A boolean. */
export const aFlag: Rule = [v.boolean(), 'true or false'];

/** Both bounds are inclusive. */
export function whole(min: number, max: number): Rule {
  const schema = v.pipe(v.number(), v.integer(), v.minValue(min), v.maxValue(max));
  return [schema, `a whole number from ${min} to ${max}`];
}

/** Refuses unknown options, and values that their rules do not take. @throws INVALID_OPTION */
export function checkOptions(
  owner: string,
  given: unknown,
  rules: Readonly<Record<string, Rule>>,
): void {
  const mistake = (option: string, problem: string): Error =>
    new KommanderError(`option ${option} of ${owner} ${problem}`, {
      code: 'INVALID_OPTION',
      details: { option },
    });
  if (typeof given !== 'object' || given === null)
    throw mistake(String(given), 'must be in an object of options');
  for (const [option, value] of Object.entries(given)) {
    const rule = Object.hasOwn(rules, option) ? rules[option] : undefined;
    if (rule === undefined)
      throw mistake(option, `is unknown; the options are ${Object.keys(rules).join(', ')}`);
    if (value !== undefined && !v.is(rule[0], value)) throw mistake(option, `must be ${rule[1]}`);
  }
}
