// The functions of a child process are written a second time, and must agree with those of a node.

import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { compileFunction } from 'node:vm';
import { functionsProgram, replaceFunctions } from './functions.ts';

const expressions = [
  ...['date', 'time', 'datetime', 'julianday', 'unixepoch'].flatMap((name) =>
    ['', "'now'", "'NOW', '+1 day'", "'subsec'", "x'6e6f7700'", "0, 'unixepoch'", 'NULL']
      .concat("'now', 'localtime'", "'now', 'UTC'")
      .map((given) => `${name}(${given})`),
  ),
  ...["strftime('%f')", "strftime('%s', 'subsecond')", "timediff('subsec', '2020-01-01')"],
  ...['current_date', 'current_time', 'current_timestamp', 'random()'],
  ...['0', '5.5', "'x'", '1048577'].map((length) => `randomblob(${length})`),
];

function valuesWith(replace: typeof replaceFunctions): unknown[] {
  const database = new DatabaseSync(':memory:');
  let drawn = 0;
  replace(database, () => ({ timeMs: 1_700_000_000_123, random: () => ++drawn / 1_000 }));
  return expressions.map((expression) => {
    try {
      return database.prepare(`SELECT quote(${expression}) AS value`).get()?.value;
    } catch (error) {
      return String(error);
    }
  });
}

test('a child process gets the same times, numbers and errors from SQL as a node', () => {
  const parameters = ['DatabaseSync', 'require'];
  const load = compileFunction(`return ${functionsProgram.trim()}`, parameters) as (
    ...given: unknown[]
  ) => typeof replaceFunctions;
  const values = valuesWith(load(DatabaseSync, createRequire(import.meta.url)));
  assert.equal(values[0], "'2023-11-14'");
  assert.deepEqual(values, valuesWith(replaceFunctions));
});
