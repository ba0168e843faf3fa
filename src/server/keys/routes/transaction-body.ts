// Checks the JSON of a transaction. An unknown field is refused, because it may be a misspelt
// condition, and every error names the place of its cause.

import { invalidArgument, isKommanderError } from '../../../base/errors.ts';
import type { Rule } from '../../../base/option-table.ts';
import { isObject } from '../../../base/plain-object.ts';
import type { Fields } from '../../../client/protocol/answers.ts';
import { lifetimeRules } from '../../../client/protocol/lifetimes.ts';
import { keyValueLimits } from '../../../client/protocol/limits.ts';
import { checkFields } from '../../../http/fields.ts';
import {
  type Comparison,
  type Condition,
  comparisons,
  keysOf,
  type Step,
  type Transaction,
  transactionItemsMax,
} from '../store/extended-command.ts';
import { aKey, bytesOf, valueRules } from './batch-operations.ts';
import { lifetimeOf } from './parameters.ts';

const aList: Rule = {
  expected: `a list of at most ${transactionItemsMax} objects`,
  accepts: (list) =>
    Array.isArray(list) && list.length <= transactionItemsMax && list.every(isObject),
};

const bodyRules = rulesOf({ conditions: aList, success: aList, failure: aList });
const conditionRules = rulesOf({
  key: aKey,
  index: { min: 0, max: Number.MAX_SAFE_INTEGER },
  exists: { expected: 'true or false', accepts: (value) => typeof value === 'boolean' },
  ...valueRules,
  is: { choices: comparisons },
});
const keyRules = rulesOf({ op: { choices: ['get', 'put', 'delete'] }, key: aKey });
const putRules = new Map([...keyRules, ...rulesOf({ ...valueRules, ...lifetimeRules })]);

/** @throws INVALID_ARGUMENT, BODY_TOO_LARGE */
export function parseTransaction(body: unknown): Transaction {
  if (!isObject(body) || Array.isArray(body))
    throw invalidArgument('body', 'the body must be a JSON object: {conditions, success, failure}');
  checkFields(body, bodyRules);
  const transaction: Transaction = {
    kind: 'transaction',
    conditions: itemsOf(body, 'conditions', conditionOf),
    success: itemsOf(body, 'success', stepOf),
    failure: itemsOf(body, 'failure', stepOf),
  };
  if (keysOf(transaction).length > 0) return transaction;
  throw invalidArgument('body', 'a transaction needs a condition or a step');
}

function rulesOf(rules: Readonly<Record<string, Rule>>): ReadonlyMap<string, Rule> {
  return new Map(Object.entries(rules));
}

function itemsOf<Item>(body: Fields, name: string, itemOf: (fields: Fields) => Item): Item[] {
  return ((body[name] ?? []) as readonly Fields[]).map((fields, at) => {
    try {
      if (fields.key === undefined) throw invalidArgument('key', '"key" is missing');
      return itemOf(fields);
    } catch (error) {
      if (!isKommanderError(error, 'INVALID_ARGUMENT')) throw error;
      const place = `${name}[${at}]`;
      throw invalidArgument(`${place}.${error.details.argument}`, `${place}: ${error.message}`);
    }
  });
}

function conditionOf(fields: Fields): Condition {
  checkFields(fields, conditionRules);
  const { key, index, exists, is } = fields as Fields & { key: string; is?: Comparison };
  if (['index', 'exists', 'value', 'valueBase64'].filter((name) => name in fields).length !== 1) {
    const message = 'a condition needs one of "index", "exists", "value" and "valueBase64"';
    throw invalidArgument('index', message);
  }
  if (exists !== undefined) {
    if (is !== undefined) throw invalidArgument('is', '"is" does not go with "exists"');
    return { kind: 'index', key, is: exists ? 'greater' : 'equal', index: 0 };
  }
  if (typeof index === 'number') return { kind: 'index', key, is: is ?? 'equal', index };
  const value = bytesOf(fields, keyValueLimits.valueBytesMax);
  return { kind: 'value', key, is: is ?? 'equal', value };
}

function stepOf(fields: Fields): Step {
  const { op: kind, key } = fields as Fields & { op?: Step['kind']; key: string };
  if (kind === undefined) throw invalidArgument('op', '"op" must be get, put or delete');
  checkFields(fields, kind === 'put' ? putRules : keyRules);
  if (kind !== 'put') return { kind, key };
  const value = bytesOf(fields, keyValueLimits.valueBytesMax);
  return { kind, key, value, lifetime: lifetimeOf(fields) };
}
