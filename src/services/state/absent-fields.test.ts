// Which fields of `initial` a state lacks.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { absentFields, objectsMax } from './absent-fields.ts';

test('fields are looked for in nested objects, but the entries of lists and maps are data', () => {
  const initial = { a: 1, b: { c: 2 }, list: [1], map: new Map([[1, 1]]), none: undefined };
  assert.deepEqual(absentFields(initial, { b: {}, list: [], map: new Map() }), [
    { path: ['a'], value: 1 },
    { path: ['b', 'c'], value: 2 },
  ]);
});

test('a cycle ends the search', () => {
  const [initial, state] = [{ added: 0 }, {}];
  for (const each of [initial, state]) Object.assign(each, { self: each });
  assert.equal(absentFields(initial, state).length, objectsMax);
});
