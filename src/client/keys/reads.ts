// Reads of the client: a key, a listing, an export, the status. They may be repeated at will.

import { must } from '../../base/assert.ts';
import { invalidOption } from '../../base/errors.ts';
import type {
  CallOptions,
  Expiry,
  Found,
  GetOptions,
  ListedKey,
  ListedValue,
  ListOptions,
  ServerStatus,
} from '../api.ts';
import { whenAdmitted } from '../core/admission.ts';
import { callRules, checkKey, checkOptions, getRules } from '../core/arguments.ts';
import type { Caller, Request } from '../core/attempts.ts';
import { callServers } from '../core/call-attempts.ts';
import type { Reply } from '../core/request-transport.ts';
import { bytesIn, type Fields, fieldsIn, textOf, withText } from '../protocol/answers.ts';
import type { Operation, ValueFields } from '../protocol/batch.ts';
import { exportLine } from '../protocol/key-lines.ts';
import { expiryIn } from '../protocol/lifetimes.ts';
import { keyPath, pageKeys, type Query, queryOf } from '../protocol/paths.ts';
import { exportRules, listRules } from './options.ts';

/** @throws at once if an argument is not valid; KEY_NOT_FOUND */
export function getValue(caller: Caller, key: string, options: GetOptions): Promise<Found> {
  checkKey(key);
  checkOptions(options, getRules);
  checkConsistency(options);
  const request = new Get(key, options);
  return whenAdmitted(caller, 'reads', options, (limits) => callServers(caller, request, limits));
}

/** A class, so that V8 allocates it in the young generation, although it waits for an answer. */
class Get implements Request<Found> {
  readonly method = 'GET';
  readonly key: string | undefined;
  readonly take = foundIn;
  readonly takeOutcome = foundOf;
  readonly #name: string;
  readonly #consistency: GetOptions['consistency'];
  readonly #maxStalenessMs: number | undefined;

  constructor(name: string, { consistency, maxStalenessMs }: GetOptions) {
    this.key = consistency === 'local' || consistency === 'bounded' ? undefined : name;
    this.#name = name;
    this.#consistency = consistency;
    this.#maxStalenessMs = maxStalenessMs;
  }

  operation(): Operation {
    const consistency = this.#consistency;
    return { op: 'get', key: this.#name, consistency, maxStalenessMs: this.#maxStalenessMs };
  }

  path(): string {
    return keyPath(this.#name, consistencyQuery(this.operation()));
  }
}

async function foundIn(response: Reply): Promise<Found | undefined> {
  const value = new Uint8Array(await response.arrayBuffer());
  const [partition, index, term] = ['partition', 'index', 'term'].map((name) =>
    Number(response.headers.get(`kommander-${name}`)),
  );
  if (!partition || !index || !term) return undefined;
  const expiry = expiryIn((name) => response.headers.get(name));
  return { partition, index, term, ...expiry, ...withText(value) };
}

function foundOf(outcome: Fields): Found | undefined {
  const { partition, index, term, expiresAt, leased } = outcome;
  const value = bytesIn(outcome);
  if (value === undefined) return undefined;
  const expiry = leased ? { leased } : expiresAt ? { expiresAt } : undefined;
  return { partition, index, term, value, text: textOf(value), ...expiry } as Found;
}

type Listed = ListedKey & ValueFields & Expiry;

interface Page {
  readonly keys: readonly Listed[];
  readonly truncated: boolean;
}

export async function* listKeys(
  caller: Caller,
  options: ListOptions & { readonly values?: boolean | undefined },
): AsyncGenerator<ListedKey | ListedValue, void> {
  checkOptions(options, listRules);
  for await (const page of pagesOf(caller, options, options.values === true))
    yield* options.values ? page.map(withValue) : page;
}

export async function* exportKeys(
  caller: Caller,
  options: ListOptions,
): AsyncGenerator<string, void> {
  checkOptions(options, exportRules);
  for await (const page of pagesOf(caller, options, true))
    yield* page.map(exportLine).filter((line) => line !== '');
}

async function* pagesOf(
  caller: Caller,
  options: ListOptions,
  hasValues: boolean,
): AsyncGenerator<Page['keys'], void> {
  const { prefix, from, before, consistency } = options;
  checkConsistency(options);
  const freshness = { ...consistencyQuery(options), consistency: consistency ?? 'linearizable' };
  const values = hasValues ? 'true' : undefined;
  let { after } = options;
  do {
    const selection = { prefix, after, limit: pageKeys, from, before, values };
    const request: Request<Page> = {
      method: 'GET',
      path: () => `/v1/kv${queryOf({ ...selection, ...freshness })}`,
      take: jsonWith('keys'),
    };
    const page = await callServers(caller, request, options);
    yield page.keys;
    after = page.truncated ? page.keys.at(-1)?.key : undefined;
  } while (after !== undefined);
}

function withValue({ value, valueBase64, ...listed }: Listed): ListedValue {
  return {
    ...listed,
    ...withText(must(bytesIn({ value, valueBase64 }), 'a node sends the value')),
  };
}

export async function getStatus(caller: Caller, options: CallOptions): Promise<ServerStatus> {
  checkOptions(options, callRules);
  const take = jsonWith<ServerStatus>('partitions');
  return await callServers(caller, { method: 'GET', path: () => '/v1/status', take }, options);
}

/** @throws INVALID_OPTION */
function checkConsistency({ consistency, maxStalenessMs }: GetOptions): void {
  if ((consistency === 'bounded') !== (maxStalenessMs !== undefined))
    throw invalidOption('maxStalenessMs', "belongs to consistency 'bounded', which requires it");
}

function consistencyQuery({ consistency, maxStalenessMs }: GetOptions): Query {
  return { consistency, 'max-staleness-ms': maxStalenessMs };
}

/** Takes a JSON object that has this list. */
function jsonWith<Json>(list: keyof Json & string): Request<Json>['take'] {
  return async (response) => {
    const fields = fieldsIn(await response.text());
    return Array.isArray(fields[list]) ? (fields as Json) : undefined;
  };
}
