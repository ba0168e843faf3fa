// Checks the options of `subscribe` and `consume`, and refuses those that exclude each other. A
// subscription continues `after` a cursor, or begins as `from` says. If `from` names a query, the
// query's answers come first, as `state` items, and the events follow. With `consumer`, the cluster
// stores the position under that name. With `hold`, the subscriber stores its cursor itself, and
// the cluster only retains the events for it.

import { type BackoffOptions, firstPauseMsOf } from '../../base/backoff.ts';
import { aCallerId, isCallerId } from '../../base/caller-id.ts';
import { invalidOption } from '../../base/errors.ts';
import { allHashes, spansWithin } from '../../base/hash-spans.ts';
import { aFlag, aName, type OptionRow, settingsOf, timerMsMax } from '../../base/option-table.ts';
import { isObject } from '../../base/plain-object.ts';
import type { ConsumeOptions, SubscribeOptions } from '../../node/shared/index.ts';
import { checkedOptions } from '../../node/shared/index.ts';
import type { Call } from '../../services/call.ts';
import { parsed } from '../../services/commands/schema.ts';
import {
  buildSpanOf,
  keyOf,
  refusedArgument,
  sameSchemaSince,
  type UnparsedCall,
} from '../../services/service/calls.ts';
import { leaseMsMax } from '../../services/service/consumers.ts';
import { deliveryLimits, hashRange } from '../../services/service/deliveries.ts';
import { isKey, keyLengthMax } from '../../services/service/formats.ts';
import { type Beginning, beginnings } from '../../services/service/pages.ts';
import type { Versions } from '../../services/service/versions.ts';
import type { ServiceAccess } from '../calls/service-access.ts';
import { type Cursor, emptyCursor, parseCursor } from './cursor.ts';

export const defaultTimeoutMs = 60_000;
const defaultLeaseMs = 30_000;

export interface SubscriptionSettings {
  readonly cursor: Cursor;
  readonly key: string | undefined;
  readonly onBegun: InnerOptions['_onBegun'];
  readonly from: Beginning;
  /** The query whose answers come first. */
  readonly state: StateCall | undefined;
  readonly refusals: boolean;
  readonly consumer: string | undefined;
  readonly hold: string | undefined;
  readonly leaseMs: number;
  readonly whenFull: SubscribeOptions['whenFull'];
  readonly limits: { readonly timeoutMs: number; readonly signal?: AbortSignal };
}

/** The options of a subscription with one more that only the HTTP port passes. */
export interface InnerOptions extends SubscribeOptions {
  /**
   * Called once, after any `state` items. Between two turns, `cursorNow` gives a cursor for the
   * items so far. That cursor also lies beyond the records that are not for this subscription.
   */
  readonly _onBegun?: ((cursorNow: () => string) => void) | undefined;
}

export interface WorkSettings {
  readonly concurrency: number;
  readonly attempts: number;
  readonly backoffMs: number;
  readonly onError: ((error: unknown, item?: object) => unknown) | undefined;
}

export interface ConsumeSettings {
  readonly name: string;
  readonly subscription: SubscriptionSettings;
  readonly handling: WorkSettings;
}

export const limitsTable: Readonly<Record<'timeoutMs' | 'signal', OptionRow>> = {
  timeoutMs: { min: 1, max: timerMsMax },
  signal: { expected: 'an AbortSignal', accepts: isObject, allowsNull: true },
};

const table = {
  key: { expected: `a well-formed text of at most ${keyLengthMax} characters`, accepts: isKey },
  after: {
    expected: 'a cursor',
    accepts: (it: unknown) => typeof it === 'string',
    allowsNull: true,
  },
  from: {
    expected: `${beginnings.join(', ')}, or { query, input }`,
    accepts: (it: unknown) => beginnings.includes(it as Beginning) || isObject(it),
  },
  refusals: aFlag,
  consumer: aName,
  leaseMs: { min: 1_000, max: leaseMsMax },
  hold: aName,
  whenFull: { choices: ['drop', 'refuse'] },
  ...limitsTable,
};

const { key: _key, after: _after, hold: _hold, ...readingTable } = table;

/** The bounds and defaults are those of the worker of a queue. */
const consumeTable = {
  ...readingTable,
  consumer: { ...aName, isRequired: true },
  from: { choices: beginnings },
  concurrency: { min: 1, max: 10_000, byDefault: 1 },
  attempts: { min: 1, max: 1_000_000, byDefault: 10 },
  backoff: { expected: 'a duration', accepts: () => true },
  backoffMs: { min: 0, max: deliveryLimits.backoffMsMax, byDefault: 1_000 },
  onError: { expected: 'a function', accepts: (it: unknown) => typeof it === 'function' },
};

/** @throws INVALID_OPTION, INVALID_ARGUMENT */
export async function consumeSettings(
  access: ServiceAccess,
  given: ConsumeOptions | undefined,
): Promise<ConsumeSettings> {
  const { concurrency, attempts, backoff, backoffMs, onError, ...reading } = settingsOf<
    WorkSettings & BackoffOptions & SubscribeOptions & { readonly consumer: string }
  >(consumeTable as never, checkedOptions(given), { owner: 'consume' });
  const firstMs = firstPauseMsOf({ backoff, backoffMs: given?.backoffMs }, (problem) =>
    invalidOption('backoff', `of consume ${problem}`),
  );
  return {
    name: reading.consumer,
    subscription: await subscriptionSettings(access, reading),
    handling: { concurrency, attempts, backoffMs: firstMs ?? backoffMs, onError },
  };
}

/** @throws INVALID_OPTION, INVALID_ARGUMENT */
export async function subscriptionSettings(
  { versions, keys }: ServiceAccess,
  given: InnerOptions | undefined,
): Promise<SubscriptionSettings> {
  const scope = { owner: 'a subscription' };
  const onBegun = given?._onBegun;
  const optionRows = onBegun === undefined ? table : { ...table, _onBegun: consumeTable.onError };
  const options = settingsOf<SubscribeOptions>(
    optionRows as never,
    checkedOptions(given as ConsumeOptions),
    scope,
  );
  const { key } = options;
  const after = options.after ?? undefined;
  const { from = 'first', refusals = false, consumer, hold, leaseMs, whenFull, signal } = options;
  const isFromState = typeof from !== 'string';
  if (consumer !== undefined && (hold !== undefined || isFromState || 'after' in Object(given)))
    throw invalidOption(
      'consumer',
      'keeps the position in the cluster, and cannot be given with after, hold or a query. If you store the cursor yourself, use hold',
    );
  if (consumer === undefined && leaseMs !== undefined)
    throw invalidOption('leaseMs', 'needs consumer');
  if ((consumer ?? hold) === undefined && whenFull !== undefined)
    throw invalidOption('whenFull', 'needs consumer or hold');
  if (key !== undefined && (consumer ?? hold) !== undefined)
    throw invalidOption('key', 'cannot be given with consumer or hold, which stand for all keys');
  const cursor = after === undefined ? emptyCursor() : parseCursor(after);
  const range = key === undefined ? allHashes : hashRange(keys.hashOf(key));
  // A cursor has a position for each range of key hashes. It is 0 where the subscriber has not had
  // the query's answer yet, so such a cursor can be continued only with the query.
  const isPartial = spansWithin(cursor.positions, range).some(({ value }) => value === 0);
  if (after !== undefined && isPartial && !isFromState)
    throw invalidOption(
      'from',
      'must name the query, because the cursor lies between its answers. If there was no query, the cursor belongs to another key',
    );
  return {
    cursor,
    key,
    onBegun,
    from: isFromState ? 'now' : from,
    state: isFromState ? await stateCall(versions, from, key) : undefined,
    refusals,
    consumer,
    hold,
    whenFull,
    leaseMs: leaseMs ?? defaultLeaseMs,
    limits: { timeoutMs: options.timeoutMs ?? defaultTimeoutMs, ...(signal && { signal }) },
  };
}

/**
 * The query whose answers are the subscription's first items. `asked` keeps the raw input, so that
 * the call can be prepared again if a partition runs another build of the service.
 */
export interface StateCall extends Call {
  readonly asked: UnparsedCall;
}

async function stateCall(
  versions: Versions,
  { query: name, input, caller }: Extract<SubscribeOptions['from'], object>,
  key: string | undefined,
): Promise<StateCall> {
  const { queries, number: lastVersion } = versions.newest;
  const query = queries.get(name);
  const keyRequirement = key === undefined ? 'no key' : "the subscription's key";
  const refusal = () =>
    invalidOption('from', `must name a query of the machine that has ${keyRequirement}`);
  if (query === undefined || (query.options?.key === undefined) !== (key === undefined))
    throw refusal();
  if (caller !== undefined && !isCallerId(caller))
    throw invalidOption('from', `must have as its caller ${aCallerId.expected}`);
  try {
    const { value } = await parsed(query.options?.input, input);
    const firstVersion = sameSchemaSince(versions, 'queries', name);
    const span = buildSpanOf(versions.newest) ?? { firstVersion, lastVersion };
    const asked = { name, key: key ?? '', given: input };
    if (keyOf(query, value) === asked.key)
      return { name, key: '', ...span, inputs: [value], caller, asked };
  } catch (cause) {
    throw refusedArgument('input', cause);
  }
  throw refusal();
}
