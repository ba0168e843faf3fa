// Validates the operations on keys in a batch. An operation that is not valid fails alone.

import { invalidArgument } from '../../../base/errors.ts';
import { type Rule, timerMsMax } from '../../../base/option-table.ts';
import {
  batchLimits,
  consistencies,
  type Group,
  type Operation,
  type ValueFields,
} from '../../../client/protocol/batch.ts';
import { lifetimeRules } from '../../../client/protocol/lifetimes.ts';
import { isBase64 } from '../../../client/protocol/limits.ts';
import { checkFields, idempotencyRules } from '../../../http/fields.ts';
import { bodyTooLarge } from '../../../net/index.ts';
import { isValidKey, type KeyValueCommand, keyValueLimits } from '../store/command.ts';
import { lifetimeOf } from './parameters.ts';

const aCount = { min: 0, max: Number.MAX_SAFE_INTEGER };

export const aKey: Rule = {
  expected: `1 to ${keyValueLimits.keyBytesMax} bytes of UTF-8`,
  accepts: (key) => typeof key === 'string' && isValidKey(key),
};

export const valueRules: Readonly<Record<keyof ValueFields, Rule>> = {
  value: {
    expected: 'text without lone surrogates',
    accepts: (value) => typeof value === 'string' && value.isWellFormed(),
  },
  valueBase64: { expected: 'base64 with padding', accepts: isBase64 },
};

const writeRules = { ifIndex: { min: 0, max: Number.MAX_SAFE_INTEGER - 1 }, ...idempotencyRules };
const groupRules = new Map(Object.entries<Rule>({ rangeVersion: aCount, ...idempotencyRules }));

const rulesByOp: ReadonlyMap<unknown, ReadonlyMap<string, Rule>> = new Map(
  Object.entries<Record<string, Rule>>({
    get: { consistency: { choices: consistencies }, maxStalenessMs: { min: 0, max: timerMsMax } },
    put: {
      ...valueRules,
      ...lifetimeRules,
      ...writeRules,
    },
    delete: writeRules,
  }).map(([op, rules]) => [op, new Map(Object.entries(rules))]),
);

/** @throws INVALID_ARGUMENT */
export function parseOperation(given: unknown): Operation {
  const fields = Object(given) as Readonly<Record<string, unknown>>;
  const rules = rulesByOp.get(fields.op);
  if (rules === undefined) throw invalidArgument('op', '"op" must be get, put or delete');
  if (typeof fields.key !== 'string' || !isValidKey(fields.key))
    throw invalidArgument('key', `"key" must be 1 to ${keyValueLimits.keyBytesMax} bytes of UTF-8`);
  checkFields(fields, rules, 'key');
  const operation = given as Operation;
  if (
    operation.idempotencyKey === undefined &&
    (operation.sequence ?? operation.ageMs) !== undefined
  )
    throw invalidArgument('idempotencyKey', '"sequence" and "ageMs" need "idempotencyKey"');
  return operation;
}

/** @throws INVALID_ARGUMENT */
export function parseGroup(fields: Readonly<Record<string, unknown>>): Group {
  checkFields(fields, groupRules, 'writes');
  const { writes } = fields;
  const { operationsMax } = batchLimits;
  for (const name of ['rangeVersion', 'idempotencyKey'])
    if (fields[name] === undefined) throw invalidArgument(name, `a group needs "${name}"`);
  const isValidList =
    Array.isArray(writes) &&
    writes.length > 0 &&
    writes.length <= operationsMax &&
    writes.map(parseOperation).every(mayBeGrouped);
  if (isValidList) return fields as object as Group;
  throw invalidArgument(
    'writes',
    `"writes" must be 1 to ${operationsMax} puts and deletes without idempotency keys or leases`,
  );
}

/**
 * Puts with a lease are excluded: if the lease ended between two attempts, the retry would fail
 * although the first attempt took effect.
 */
function mayBeGrouped(operation: Operation): boolean {
  return (
    operation.op !== 'get' && !('idempotencyKey' in operation) && operation.lease === undefined
  );
}

/** The command of a put or delete. @throws INVALID_ARGUMENT, BODY_TOO_LARGE */
export function commandOf(operation: Operation): KeyValueCommand {
  const { op, key, ifIndex } = operation;
  return op === 'put'
    ? {
        operation: 'put',
        key,
        value: bytesOf(operation, batchLimits.valueBytesMax),
        ifIndex,
        lifetime: lifetimeOf(operation),
      }
    : { operation: 'delete', key, ifIndex };
}

/** Of fields that follow `valueRules`. @throws INVALID_ARGUMENT, BODY_TOO_LARGE */
export function bytesOf({ value, valueBase64 }: ValueFields, bytesMax: number): Uint8Array {
  const text = value ?? valueBase64;
  if (text === undefined || (value !== undefined && valueBase64 !== undefined))
    throw invalidArgument('value', 'a put needs either "value" or "valueBase64"');
  const bytes = Buffer.from(text, value === undefined ? 'base64' : 'utf8');
  if (bytes.byteLength > bytesMax) throw bodyTooLarge(bytesMax, 'value');
  return bytes;
}
