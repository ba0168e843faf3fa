// Parameters of requests for a key: the key itself, in the path or in the query, and conditions.
// What is not valid becomes an error that names it.

import { invalidArgument } from '../../../base/errors.ts';
import {
  aLeaseId,
  isLeaseId,
  keyTtls,
  type LifetimeFields,
} from '../../../client/protocol/lifetimes.ts';
import type { LogIndex } from '../../../index.ts';
import { parseInteger, parseQuery, percentDecoded } from '../../../net/index.ts';
import { isValidKey, keyValueLimits, type Lifetime } from '../store/command.ts';

/**
 * The key of a request and its other parameters. The key is in the path; where that has none, in
 * the parameter `key`: clients and proxies take `.` and `..` out of paths, and leave parameters as
 * they are.
 *
 * @param captured what the path has behind `/v1/kv/`
 * @throws INVALID_ARGUMENT
 */
export function parseKeyed<Name extends string>(
  { captured, query }: { readonly captured: string; readonly query: URLSearchParams | undefined },
  names: readonly Name[],
): { readonly key: string; readonly parameters: Readonly<Partial<Record<Name, string>>> } {
  if (captured !== '') {
    const parameters = parseQuery(query, names);
    return { key: parseKey(captured), parameters };
  }
  const parameters = parseQuery<Name | 'key'>(query, [...names, 'key']);
  return { key: checkedKey(parameters.key), parameters };
}

/**
 * The key in a path, decoded.
 *
 * @throws INVALID_ARGUMENT not valid UTF-8, empty, or too long
 */
export function parseKey(encoded: string): string {
  return checkedKey(percentDecoded(encoded));
}

function checkedKey(key: string | undefined): string {
  if (key !== undefined && isValidKey(key)) return key;
  const { keyBytesMax } = keyValueLimits;
  throw invalidArgument('key', `the key must be 1 to ${keyBytesMax} bytes of UTF-8, URL-encoded`);
}

/** @throws INVALID_ARGUMENT */
export function parseIfIndex(text: string | undefined): LogIndex | undefined {
  return parseInteger('if-index', text, { min: 0, max: Number.MAX_SAFE_INTEGER - 1 });
}

/** The lifetime of a put from the parameters `ttl-ms` and `lease`. @throws INVALID_ARGUMENT */
export function parseLifetime(
  parameters: Readonly<Partial<Record<'ttl-ms' | 'lease', string>>>,
): Lifetime | undefined {
  const ttlMs = parseInteger('ttl-ms', parameters['ttl-ms'], keyTtls);
  return lifetimeOf({ ttlMs, lease: parameters.lease });
}

/** @param ttlMs is checked already @throws INVALID_ARGUMENT */
export function lifetimeOf({ ttlMs, lease }: LifetimeFields): Lifetime | undefined {
  if (lease === undefined) return ttlMs === undefined ? undefined : { kind: 'ttl', ttlMs };
  if (ttlMs === undefined) return { kind: 'lease', lease: parseLeaseId(lease) };
  throw invalidArgument('lease', 'a key has either a time to live or a lease, not both');
}

/** @throws INVALID_ARGUMENT */
export function parseLeaseId(text: string): string {
  if (isLeaseId(text)) return text;
  throw invalidArgument('lease', `"lease" must be ${aLeaseId.expected}`);
}
