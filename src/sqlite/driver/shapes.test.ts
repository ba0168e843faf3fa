// The statements that a driver remembers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { objectsOf, type Shapes, shapeFor, shapeLimits } from './shapes.ts';

const isWrite = (...given: Parameters<typeof shapeFor>): boolean => shapeFor(...given).isWrite;

test('a remembered statement still needs all its values at each call', () => {
  const shapes: Shapes = new Map();
  const sql = 'INSERT INTO t VALUES (?, ?)';
  assert.equal(isWrite({ sql, parameters: [1, 2] }, shapes), true);
  assert.throws(() => isWrite({ sql, parameters: [1] }, shapes), /needs 2, but has 1/);
  assert.equal(isWrite({ sql, parameters: [1, 2] }, shapes), true);
});

test('a statement is read once, and a refused one is refused each time', () => {
  const shapes: Shapes = new Map([['no SQL at all', { isWrite: true, parameterCount: 0 }]]);
  assert.equal(isWrite({ sql: 'no SQL at all', parameters: [] }, shapes), true);
  for (const _ of ['first', 'second'])
    assert.throws(() => isWrite({ sql: 'DROP TABLE t', parameters: [] }, shapes), /its schema/);
  assert.equal(shapes.size, 1);
});

test('a driver keeps the latest 512 texts, and no long one', () => {
  const shapes: Shapes = new Map();
  const texts = Array.from({ length: shapeLimits.countMax + 2 }, (_, at) => `SELECT ${at}`);
  for (const sql of [...texts, 'SELECT 0'.padEnd(shapeLimits.lengthMax + 1)])
    assert.equal(isWrite({ sql, parameters: [] }, shapes), false);
  assert.deepEqual([...shapes.keys()], texts.slice(2));
});

test('the rows of a remembered statement follow a change of its columns', () => {
  const shape = shapeFor({ sql: 'SELECT * FROM t', parameters: [] }, new Map());
  assert.deepEqual(objectsOf({ columns: ['a'], rows: [[1]] }, shape), [{ a: 1 }]);
  assert.deepEqual(objectsOf({ columns: ['b'], rows: [[1]] }, shape), [{ b: 1 }]);
  assert.deepEqual(objectsOf({ columns: ['b', 'c'], rows: [[1, 2]] }, shape), [{ b: 1, c: 2 }]);
});
