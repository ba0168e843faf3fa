// Checks the options of workflows, steps and workers, for callers in JavaScript too.

import * as v from 'valibot';
import { KommanderError } from '../index.ts';

const unitsMs = { ms: 1, s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 } as const;
const durationMsMax = 100 * 365 * unitsMs.d;

/** Whole milliseconds; NaN for what is no duration. */
export function msOf(duration: unknown): number {
  const [, count, unit = 'ms'] = /^(\d+(?:\.\d+)?)(ms|[smhd])$/.exec(String(duration)) ?? [];
  const ms =
    typeof duration === 'number' ? duration : Number(count) * unitsMs[unit as keyof typeof unitsMs];
  return ms <= durationMsMax ? Math.max(0, Math.ceil(ms)) : Number.NaN;
}

/** The values that an option takes, and their description. */
export type Rule = readonly [schema: v.GenericSchema, expected: string];

export const aDuration: Rule = [
  v.custom((given) => !Number.isNaN(msOf(given))),
  "milliseconds, or a text such as '30s', '5m', '1h' or '14d'",
];
export const aFunction: Rule = [v.function(), 'a function'];
export const aFlag: Rule = [v.boolean(), 'true or false'];

export function whole(min: number, max: number): Rule {
  const schema = v.pipe(v.number(), v.integer(), v.minValue(min), v.maxValue(max));
  return [schema, `a whole number from ${min} to ${max}`];
}

/** @throws INVALID_OPTION */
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
