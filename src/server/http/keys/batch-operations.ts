// Checks the body of a batch. An operation that is not valid fails alone. As with query parameters,
// an unknown field is refused: it may be a misspelt condition.

import { invalidArgument } from '../../../base/errors.ts';
import { expectedText, isValid, type Rule, timerMsMax } from '../../../base/option-table.ts';
import { shownJson } from '../../../base/shown-json.ts';
import { batchLimits, consistencies, type Operation } from '../../../client/protocol/batch.ts';
import { bodyTooLarge, jsonOf } from '../../../net/index.ts';
import { isValidKey, keyValueLimits } from '../../store/command.ts';

const aCount = { min: 0, max: Number.MAX_SAFE_INTEGER };

const writeRules: Readonly<Record<string, Rule>> = {
  ifIndex: { min: 0, max: Number.MAX_SAFE_INTEGER - 1 },
  idempotencyKey: {
    expected: '1 to 255 characters of printable ASCII',
    accepts: (value) => typeof value === 'string' && /^[ -~]{1,255}$/.test(value),
  },
  sequence: aCount,
  ageMs: aCount,
};

const rulesByOp: ReadonlyMap<unknown, ReadonlyMap<string, Rule>> = new Map(
  Object.entries<Record<string, Rule>>({
    get: { consistency: { choices: consistencies }, maxStalenessMs: { min: 0, max: timerMsMax } },
    put: {
      value: {
        expected: 'text without lone surrogates',
        accepts: (value) => typeof value === 'string' && value.isWellFormed(),
      },
      valueBase64: { expected: 'base64 with padding', accepts: isBase64 },
      ...writeRules,
    },
    delete: writeRules,
  }).map(([op, rules]) => [op, new Map(Object.entries(rules))]),
);

/** The operations, still unchecked. @throws INVALID_ARGUMENT */
export function parseBatch(body: Uint8Array): readonly unknown[] {
  const list = jsonOf(body);
  const { operationsMax } = batchLimits;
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
  if (rules === undefined) throw invalidArgument('op', '"op" must be get, put or delete');
  if (typeof fields.key !== 'string' || !isValidKey(fields.key))
    throw invalidArgument('key', `"key" must be 1 to ${keyValueLimits.keyBytesMax} bytes of UTF-8`);
  for (const name in fields) {
    if (name === 'op' || name === 'key') continue;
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
  const operation = given as Operation;
  if (
    operation.idempotencyKey === undefined &&
    (operation.sequence ?? operation.ageMs) !== undefined
  )
    throw invalidArgument('idempotencyKey', '"sequence" and "ageMs" need "idempotencyKey"');
  return operation;
}

/** The value of a put. @throws INVALID_ARGUMENT, BODY_TOO_LARGE */
export function parseValue({ value, valueBase64 }: Operation): Uint8Array {
  const text = value ?? valueBase64;
  if (text === undefined || (value !== undefined && valueBase64 !== undefined))
    throw invalidArgument('value', 'a put needs either "value" or "valueBase64"');
  const bytes = Buffer.from(text, value === undefined ? 'base64' : 'utf8');
  if (bytes.byteLength > batchLimits.valueBytesMax) throw bodyTooLarge(batchLimits.valueBytesMax);
  return bytes;
}

/** `Buffer.from` would silently skip characters that are not base64. */
function isBase64(value: unknown): boolean {
  return typeof value === 'string' && value.length % 4 === 0 && /^[A-Za-z\d+/]*={0,2}$/.test(value);
}
