// What a table of options accepts, fills in and refuses.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { aFlag, aPath, checkGiven, type OptionTable, settingsOf } from './option-table.ts';

const table: OptionTable<{
  path: string;
  least: number;
  most: number;
  token?: string;
  sync?: boolean;
}> = {
  path: { ...aPath('a path'), isRequired: true },
  least: { min: 1, max: 9, byDefault: 2, allowsNull: true },
  most: {
    min: 2,
    max: 99,
    atLeast: { option: 'least', times: 2 },
    deriveDefault: ({ least }) => 5 * least,
  },
  token: {
    expected: 'three letters',
    accepts: (token) => /^[a-z]{3}$/.test(String(token)),
    isSecret: true,
  },
  sync: aFlag,
};

test('defaults are filled in, also from earlier rows, and null is absent only where the row says so', () => {
  const filled = { path: 'p', least: 2, most: 10, token: undefined, sync: undefined };
  assert.deepEqual(settingsOf(table, { path: 'p', least: null, most: undefined }), filled);
  assert.equal(settingsOf(table, { path: 'p', least: 9 }).most, 45);
  assert.throws(() => settingsOf(table, { path: 'p', most: null }), /most is null/);
});

test('a refusal names the option and the valid values, and shows neither a secret nor an object', () => {
  const refusals: readonly (readonly [string, unknown, string])[] = [
    ['path', undefined, 'is missing; expected a path'],
    ['path', { password: 'x' }, 'is not valid; expected a path'],
    ['least', '3', 'is "3"; expected an integer from 1 to 9'],
    ['most', 3, 'is 3; expected at least 2 × least, which is 4'],
    ['token', 'hunter2', 'is not valid; expected three letters'],
    ['sync', 1, 'is 1; expected true or false'],
    [
      'tokne',
      1,
      'is not known; the options are least, most, path, sync, token. Did you mean token?',
    ],
    ['toString', 1, 'is not known; the options are least, most, path, sync, token'],
  ];
  for (const [name, value, what] of refusals) {
    assert.throws(
      () => settingsOf(table, { path: 'p', [name]: value }, { prefix: 'wal.', owner: 'a store' }),
      {
        code: 'INVALID_OPTION',
        message: `option wal.${name} of a store ${what}`,
        details: { option: `wal.${name}` },
      },
    );
  }
});

test('the check of a call looks only at what is given', () => {
  checkGiven(table, { sync: undefined, least: 9 });
  assert.throws(() => checkGiven(table, { least: 10 }), { details: { option: 'least' } });
  assert.throws(() => checkGiven(table, { last: undefined }), { details: { option: 'last' } });
});
