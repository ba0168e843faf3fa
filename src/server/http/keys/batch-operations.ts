// Checks the body of a batch. An operation that is not valid fails alone. As with query parameters,
// an unknown field is refused: it may be a misspelt condition.

import { invalidArgument } from '../../../base/errors.ts';
import { expectedText, isValid, type Rule, timerMsMax } from '../../../base/option-table.ts';
import { isObject } from '../../../base/plain-object.ts';
import { shownJson } from '../../../base/shown-json.ts';
import {
  batchLimits,
  consistencies,
  type Group,
  type Operation,
  type ValueFields,
} from '../../../client/protocol/batch.ts';
import { lifetimeRules } from '../../../client/protocol/lifetimes.ts';
import { isBase64 } from '../../../client/protocol/limits.ts';
import { bodyTooLarge, jsonOf } from '../../../net/index.ts';
import { isValidKey, type KeyValueCommand, keyValueLimits } from '../../store/command.ts';
import { checkNumbers } from '../recipes/numbers.ts';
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

export const onceRules: Readonly<Record<string, Rule>> = {
  idempotencyKey: {
    expected: '1 to 255 characters of printable ASCII',
    accepts: (value) => typeof value === 'string' && /^[ -~]{1,255}$/.test(value),
  },
  sequence: aCount,
  ageMs: aCount,
};

const writeRules = { ifIndex: { min: 0, max: Number.MAX_SAFE_INTEGER - 1 }, ...onceRules };
const groupRules = new Map(Object.entries<Rule>({ rangeVersion: aCount, ...onceRules }));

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

/** The operations, still unchecked. @throws INVALID_ARGUMENT */
export function parseBatch(body: Uint8Array): readonly unknown[] {
  const list = jsonOf(body);
  const { operationsMax } = batchLimits;
  const isRecipe = (each: unknown): boolean => (each as { op?: unknown } | null)?.op === 'recipe';
  if (Array.isArray(list) && list.some(isRecipe)) checkNumbers(body);
  if (Array.isArray(list) && list.length > 0 && list.length <= operationsMax) return list;
  throw invalidArgument(
    'body',
    `the body must be a JSON array of 1 to ${operationsMax} operations`,
  );
}

/** @throws INVALID_ARGUMENT */
export function parseOperation(given: unknown): Operation {
  const fields = Object(given) as Readonly<Record<string, unknown>>;
  const rules = rulesByOp.get(fields.op);
  if (rules === undefined)
    throw invalidArgument('op', '"op" must be get, put, delete, group or recipe');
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

export function isGroup(given: unknown): given is Readonly<Record<string, unknown>> {
  return isObject(given) && given.op === 'group';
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

/** A lease that ends between two attempts would hide that the first one has taken effect. */
function mayBeGrouped(operation: Operation): boolean {
  return (
    operation.op !== 'get' && !('idempotencyKey' in operation) && operation.lease === undefined
  );
}

/**
 * @param checkedName a field that the caller checks, as it then does `op`
 * @throws INVALID_ARGUMENT
 */
export function checkFields(
  fields: Readonly<Record<string, unknown>>,
  rules: ReadonlyMap<string, Rule>,
  checkedName?: string,
): void {
  for (const name in fields) {
    if (checkedName !== undefined && (name === 'op' || name === checkedName)) continue;
    const rule = rules.get(name);
    if (rule === undefined) {
      const valid = [...rules.keys()].join(', ');
      throw invalidArgument(
        name.slice(0, 64),
        `unknown field ${shownJson(name, 64)}; valid: ${valid}`,
      );
    }
    if (!isValid(rule, fields[name], name))
      throw invalidArgument(name, `"${name}" must be ${expectedText(rule)}`);
  }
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
