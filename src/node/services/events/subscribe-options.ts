// Checks the options of a subscription, and those that exclude each other.

import { invalidOption } from '../../../base/errors.ts';
import { piecesOf } from '../../../base/hash-spans.ts';
import { aFlag, aName, settingsOf, timerMsMax } from '../../../base/option-table.ts';
import { isObject } from '../../../base/plain-object.ts';
import { parsed } from '../../../typed/commands/schema.ts';
import { refusedArgument, sameSince } from '../../../typed/service/calls.ts';
import { leaseMsMax } from '../../../typed/service/consumers.ts';
import { deliveryLimits } from '../../../typed/service/deliveries.ts';
import type { Call } from '../../../typed/service/formats.ts';
import { type Beginning, beginnings } from '../../../typed/service/pages.ts';
import type { Versions } from '../../../typed/service/versions.ts';
import type { ConsumeOptions, SubscribeOptions } from '../../shared/index.ts';
import { checkedOptions } from '../../shared/index.ts';
import { type Cursor, emptyCursor, parseCursor } from './cursor.ts';

const defaultTimeoutMs = 60_000;
const defaultLeaseMs = 30_000;

export interface SubscriptionSettings {
  readonly cursor: Cursor;
  readonly from: Beginning;
  /** The query whose answers come first. */
  readonly state: Call | undefined;
  readonly refusals: boolean;
  readonly consumer: string | undefined;
  readonly hold: string | undefined;
  readonly leaseMs: number;
  readonly whenFull: SubscribeOptions['whenFull'];
  readonly limits: { readonly timeoutMs: number; readonly signal?: AbortSignal };
}

export interface WorkSettings {
  readonly concurrency: number;
  readonly attempts: number;
  readonly backoffMs: number;
  readonly onError: ((error: unknown, item?: object) => unknown) | undefined;
}

export interface ConsumeSettings {
  readonly name: string;
  readonly reading: SubscriptionSettings;
  readonly working: WorkSettings;
}

const table = {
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
  timeoutMs: { min: 1, max: timerMsMax },
  signal: { expected: 'an AbortSignal', accepts: isObject, allowsNull: true },
};

const { after: _after, hold: _hold, ...readingTable } = table;

/** The bounds and defaults are those of the worker of a queue. */
const consumeTable = {
  ...readingTable,
  consumer: { ...aName, isRequired: true },
  from: { choices: beginnings },
  concurrency: { min: 1, max: 10_000, byDefault: 1 },
  attempts: { min: 1, max: 1_000_000, byDefault: 10 },
  backoffMs: { min: 0, max: deliveryLimits.backoffMsMax, byDefault: 1_000 },
  onError: { expected: 'a function', accepts: (it: unknown) => typeof it === 'function' },
};

/** @throws INVALID_OPTION, INVALID_ARGUMENT */
export async function consumeSettings(
  versions: Versions,
  given: ConsumeOptions | undefined,
): Promise<ConsumeSettings> {
  const { concurrency, attempts, backoffMs, onError, ...reading } = settingsOf<
    WorkSettings & SubscribeOptions & { readonly consumer: string }
  >(consumeTable as never, checkedOptions(given), { owner: 'consume' });
  return {
    name: reading.consumer,
    reading: await subscriptionSettings(versions, reading),
    working: { concurrency, attempts, backoffMs, onError },
  };
}

/** @throws INVALID_OPTION, INVALID_ARGUMENT */
export async function subscriptionSettings(
  versions: Versions,
  given: SubscribeOptions | undefined,
): Promise<SubscriptionSettings> {
  const scope = { owner: 'a subscription' };
  const options = settingsOf<SubscribeOptions>(table as never, checkedOptions(given), scope);
  const after = options.after ?? undefined;
  const { from = 'first', refusals = false, consumer, hold, leaseMs, whenFull, signal } = options;
  const isFromState = typeof from !== 'string';
  if (consumer !== undefined && (hold !== undefined || isFromState || 'after' in Object(given)))
    throw invalidOption(
      'consumer',
      'keeps the position in the cluster, and cannot be given with after, hold or a query; if you store the cursor, use hold',
    );
  if (consumer === undefined && leaseMs !== undefined)
    throw invalidOption('leaseMs', 'needs consumer');
  if ((consumer ?? hold) === undefined && whenFull !== undefined)
    throw invalidOption('whenFull', 'needs consumer or hold');
  const cursor = after === undefined ? emptyCursor() : parseCursor(after);
  if (after !== undefined && !isFromState && piecesOf(cursor.positions).some((it) => !it.value))
    throw invalidOption('from', 'must name the query, because the cursor is amid its answers');
  return {
    cursor,
    from: isFromState ? 'now' : from,
    state: isFromState ? await stateCall(versions, from) : undefined,
    refusals,
    consumer,
    hold,
    whenFull,
    leaseMs: leaseMs ?? defaultLeaseMs,
    limits: { timeoutMs: options.timeoutMs ?? defaultTimeoutMs, ...(signal && { signal }) },
  };
}

async function stateCall(
  versions: Versions,
  { query: name, input }: { readonly query: string; readonly input?: unknown },
): Promise<Call> {
  const { queries, number: lastVersion } = versions.newest;
  const query = queries.get(name);
  if (query === undefined || query.options?.key !== undefined)
    throw invalidOption('from', 'must name a query of the machine that has no key');
  try {
    const { value } = await parsed(query.options?.input, input);
    const firstVersion = sameSince(versions, 'queries', name);
    return { name, key: '', firstVersion, lastVersion, inputs: [value] };
  } catch (cause) {
    throw refusedArgument('input', cause);
  }
}
