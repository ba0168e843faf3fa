// Checks of what callers give the client. Limits of the store are left to the server; this file
// checks only what would not reach the server as it was meant, such as a misspelt condition.

import { invalidArgument, invalidOption } from '../../base/errors.ts';
import {
  aFlag,
  aFunction,
  checkGiven,
  type OptionRow,
  type OptionTable,
  type TestRule,
  timerMsMax,
  type WithDefaults,
} from '../../base/option-table.ts';
import type {
  CallOptions,
  ClientOptions,
  GetOptions,
  TransactionOptions,
  WriteOptions,
} from '../api.ts';
import { consistencies } from '../protocol/batch.ts';
import { tab } from './runtime.ts';

type ClientSettings = WithDefaults<ClientOptions, 'token' | 'fetch' | 'owner'>;
export type SharedSettings = Omit<ClientSettings, 'owner' | 'batch'>;

const aDuration = { min: 1, max: timerMsMax };
export const aText: TestRule = { expected: 'a string without lone surrogates', accepts: isText };

/** The options that every kind of client has. */
export const sharedOptionTable: OptionTable<SharedSettings> = {
  urls: { expected: 'a list of URLs', accepts: Array.isArray, isRequired: true, isSecret: true },
  token: {
    expected: 'printable ASCII without spaces or line ends, or a function',
    accepts: (value) => typeof value === 'function' || isToken(value),
    isSecret: true,
  },
  timeoutMs: { ...aDuration, byDefault: 30_000 },
  // A server gives up after five seconds, and says why.
  attemptMs: { ...aDuration, byDefault: 6_000 },
  fetch: aFunction,
};

export const clientOptionTable: OptionTable<ClientSettings> = {
  ...sharedOptionTable,
  owner: {
    expected: '1 to 256 characters',
    accepts: (value) => typeof value === 'string' && /^.{1,256}$/s.test(value),
  },
  batch: { ...aFlag, deriveDefault: ({ fetch }) => fetch === undefined },
};

export const callRules: OptionTable<CallOptions> = {
  signal: { expected: 'an AbortSignal', accepts: (value) => value instanceof AbortSignal },
  timeoutMs: aDuration,
};

export const getRules: OptionTable<GetOptions> = {
  ...callRules,
  consistency: { choices: consistencies },
  maxStalenessMs: { min: 0, max: timerMsMax },
};

export const transactionRules: OptionTable<TransactionOptions> = {
  ...callRules,
  idempotencyKey: {
    expected: '1 to 255 characters of printable ASCII',
    accepts: (value) => typeof value === 'string' && /^[ -~]{1,255}$/.test(value),
    isSecret: true,
  },
};

export const writeRules: OptionTable<WriteOptions> = {
  ...transactionRules,
  ifIndex: { min: 0, max: Number.MAX_SAFE_INTEGER - 1 },
};

/** @throws INVALID_OPTION, INVALID_ARGUMENT */
export function checkOptions(options: object, table: Readonly<Record<string, OptionRow>>): void {
  if (typeof options !== 'object' || options === null)
    throw invalidArgument('options', 'the options must be an object');
  checkGiven(table, options);
}

/**
 * The URLs without a slash at their ends. Outside a web page a path stays as it is, because
 * server-side rendering runs the modules of a page too.
 *
 * @throws INVALID_OPTION
 */
export function checkedUrls(urls: readonly string[]): readonly string[] {
  if (urls.length === 0) throw invalidOption('urls', 'must name a server');
  return urls.map((given, at) => {
    const page = tab.location()?.href;
    const base = isPath(given) ? (page ?? 'http://localhost') : undefined;
    const url = URL.canParse(given, base) ? new URL(given, base) : undefined;
    if (url && /^https?:$/.test(url.protocol) && url.href === url.origin + url.pathname)
      return base !== undefined && page === undefined ? given : url.href.replace(/\/$/, '');
    const expected =
      'a URL such as http://127.0.0.1:7101, or in a web page a path, without password or query';
    throw invalidOption('urls', `must have at position ${at} ${expected}`);
  });
}

export function isPath(url: string): boolean {
  return /^\.{0,2}\//.test(url);
}

/** @throws INVALID_ARGUMENT */
export function checkKey(key: string): void {
  if (!isText(key) || key === '')
    throw invalidArgument('key', `the key must be ${aText.expected}, not empty`);
}

/** A copy, so that all attempts send the same. @throws INVALID_ARGUMENT */
export function checkedValue(value: string | Uint8Array): string | Uint8Array<ArrayBuffer> {
  if (value instanceof Uint8Array) return new Uint8Array(value);
  if (isText(value)) return value;
  const expected =
    typeof value === 'string'
      ? aText.expected
      : 'a string; to store other data, use JSON.stringify';
  throw invalidArgument('value', `the value must be a Uint8Array or ${expected}`);
}

function isText(value: unknown): boolean {
  return typeof value === 'string' && value.isWellFormed();
}

export function isToken(value: unknown): boolean {
  return typeof value === 'string' && /^[!-~]+$/.test(value);
}
