// Which parts of a value JSON would change, and where they are.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { flawIn } from './json-flaws.ts';

test('a flaw is named with its path, through arrays and objects', () => {
  const cycle: unknown[] = [];
  cycle.push(cycle);
  for (const [value, what, path] of [
    [{ a: [1, { b: Number.NaN }] }, 'NaN', '.a[1].b'],
    [[1, undefined], 'undefined', '[1]'],
    [new Array(1), 'undefined', '[0]'],
    [{ a: Object.assign([1], { b: undefined }) }, 'properties of an array', '.a'],
    [[Object.assign([1], { [Symbol()]: 1 })], 'a symbol as key', '[0]'],
    [cycle, 'a cycle, or more than 100 levels', '[0]'.repeat(100)],
  ])
    assert.deepEqual(flawIn(value, 0), { what, path });
});

test('neither an undefined property nor one that every object inherits is a flaw', (t) => {
  t.after(() => Reflect.deleteProperty(Object.prototype, 'helper'));
  Reflect.set(Object.prototype, 'helper', () => {});
  assert.equal(flawIn({ a: undefined, b: [null, 'text', 1.5, {}] }, 0), undefined);
});
