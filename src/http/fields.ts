// Checks the fields of an operation in a body. As with query parameters, an unknown field is
// refused: it may be a misspelt condition, without which the operation must not run.

import { invalidArgument } from '../base/errors.ts';
import { expectedText, isValid, type Rule } from '../base/option-table.ts';
import { shownJson } from '../base/shown-json.ts';

export type Fields = Readonly<Record<string, unknown>>;

const aCount = { min: 0, max: Number.MAX_SAFE_INTEGER };

export const idempotencyRules: Readonly<Record<string, Rule>> = {
  idempotencyKey: {
    expected: '1 to 255 characters of printable ASCII',
    accepts: (value) => typeof value === 'string' && /^[ -~]{1,255}$/.test(value),
  },
  sequence: aCount,
  ageMs: aCount,
};

/**
 * @param checkedName a field that is skipped because the caller checks it; `op` is then skipped too
 * @throws INVALID_ARGUMENT
 */
export function checkFields(
  fields: Fields,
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
