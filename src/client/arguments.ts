// Checks of what callers give the client. Limits of the store are left to the server; checked here is what would not reach it
// as it was meant, such as a misspelt condition.

import { invalidOption } from '../base/errors.ts';
import { badArgument } from '../base/http-errors.ts';
import { consistencies } from './protocol/batch.ts';

/** Whether a value is valid, and the same in words. */
type Rule = readonly [(value: unknown) => boolean, string];
type Rules = Readonly<Record<string, Rule>>;

const duration = wholeNumber(1, 2_147_483_647);
const flag: Rule = [(value) => typeof value === 'boolean', 'true or false'];
const text: Rule = [isText, 'a string without lone surrogates'];

export const clientRules: Rules = {
  urls: [Array.isArray, 'a list of URLs'],
  token: [
    (value) => typeof value === 'function' || isToken(value),
    'printable ASCII without spaces or line ends, or a function',
  ],
  timeoutMs: duration,
  attemptMs: duration,
  batch: flag,
  fetch: [(value) => typeof value === 'function', 'a function'],
};

export const callRules: Rules = {
  signal: [(value) => value instanceof AbortSignal, 'an AbortSignal'],
  timeoutMs: duration,
};

export const getRules: Rules = {
  ...callRules,
  consistency: [
    (value) => consistencies.some((each) => each === value),
    `one of ${consistencies.join(', ')}`,
  ],
  maxStalenessMs: wholeNumber(0, 2_147_483_647),
};

export const listRules: Rules = { ...getRules, prefix: text, after: text };

export const watchRules: Rules = {
  ...callRules,
  prefix: text,
  from: text,
  list: flag,
};

export const writeRules: Rules = {
  ...callRules,
  ifIndex: wholeNumber(0, Number.MAX_SAFE_INTEGER - 1),
  idempotencyKey: [
    (value) => typeof value === 'string' && /^[ -~]{1,255}$/.test(value),
    '1 to 255 characters of printable ASCII',
  ],
};

/** Messages leave out the value, which may be a secret. @throws INVALID_OPTION */
export function checkOptions(options: object, rules: Rules): void {
  if (typeof options !== 'object' || options === null)
    throw badArgument('options', 'the options must be an object');
  for (const name of Object.keys(options)) {
    const value: unknown = Reflect.get(options, name);
    const rule = Object.hasOwn(rules, name) ? rules[name] : undefined;
    if (rule === undefined)
      throw invalidOption(name, `is unknown; the options are ${Object.keys(rules).join(', ')}`);
    const [isValid, expected] = rule;
    if (value !== undefined && !isValid(value)) throw invalidOption(name, `must be ${expected}`);
  }
}

/** Without a slash at their ends. @throws INVALID_OPTION */
export function checkedUrls(urls: readonly string[] = []): readonly string[] {
  if (urls.length === 0) throw invalidOption('urls', 'must name a server');
  return urls.map((given, at) => {
    const url = URL.canParse(given) ? new URL(given) : undefined;
    if (url && /^https?:$/.test(url.protocol) && url.href === url.origin + url.pathname)
      return url.href.replace(/\/$/, '');
    const expected = 'a URL such as http://127.0.0.1:7101, without password or query';
    throw invalidOption('urls', `must have at position ${at} ${expected}`);
  });
}

/** @throws INVALID_OPTION */
export function checkedToken(token: string | (() => string)): string {
  const present = typeof token === 'function' ? token() : token;
  if (isToken(present)) return present;
  throw invalidOption('token', 'must return printable ASCII without spaces or line ends');
}

/** @throws INVALID_ARGUMENT */
export function checkKey(key: string): void {
  if (!isText(key) || key === '') throw badArgument('key', `the key must be ${text[1]}, not empty`);
}

/** A copy, so that all attempts send the same. @throws INVALID_ARGUMENT */
export function checkedValue(value: string | Uint8Array): string | Uint8Array<ArrayBuffer> {
  if (value instanceof Uint8Array) return new Uint8Array(value);
  if (isText(value)) return value;
  throw badArgument('value', `the value must be a Uint8Array or ${text[1]}`);
}

function wholeNumber(min: number, max: number): Rule {
  return [
    (value) => Number.isInteger(value) && Number(value) >= min && Number(value) <= max,
    `a whole number from ${min} to ${max}`,
  ];
}

function isText(value: unknown): boolean {
  return typeof value === 'string' && value.isWellFormed();
}

function isToken(value: unknown): boolean {
  return typeof value === 'string' && /^[!-~]+$/.test(value);
}
