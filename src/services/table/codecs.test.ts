// The default encodings of typed machines give back what they were given, or refuse it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';
import * as fc from 'fast-check';
import '../../../test/support/property-seed.ts';
import { MalformedBytesError, utf8Bytes, utf8Text } from '../../base/bytes.ts';
import { failureOf, outcomeCodec } from '../commands/outcome.ts';
import { copyOf } from '../data/copy.ts';
import { jsonCodec } from '../data/json-codec.ts';
import { NotDataError } from '../data/rows.ts';
import { dataCodec } from './data-codec.ts';
import { smallSizeMax, smallTableOf, tableOf } from './writer.ts';

const around = <Value>(value: Value) => dataCodec.decode(dataCodec.encode(value)) as Value;
class Account {}

test('data has its golden bytes', () => {
  const shared = { a: 1 };
  const value = [
    new Map([['k', shared]]),
    new Set([shared, null, true]),
    [undefined, Number.NaN, -0, Number.NEGATIVE_INFINITY, -5n, '\ud800'],
    new Date(7),
    Uint8Array.of(0, 1, 2).subarray(1),
    Buffer.from('a'),
    Object.assign(new Array(3), { 1: 'x' }),
    Object.create(null),
  ];
  const golden = String.raw`[1,[0],["Array",[1],[2],[3],[4],[5],[6],[7],[8]],["Map","k",[9]],["Set",[9],null,true],["Array",["undefined"],["NaN"],["-0"],["-Infinity"],["-5n"],"\ud800"],["Date",7],["Uint8Array","AQI="],["Buffer","YQ=="],["Sparse",3,"1","x"],["Derived",null],["Object","a",1]]`;
  assert.equal(utf8Text(dataCodec.encode(value)), golden);
  assert.deepEqual(dataCodec.decode(utf8Bytes(golden)), value);
  assert.throws(() => dataCodec.decode(utf8Bytes('[2,0]')), MalformedBytesError);
});

test('outcomes have their golden bytes', () => {
  const codec = outcomeCodec(dataCodec);
  for (const [outcome, golden] of [
    [5, '\x00[1,5]'],
    [
      failureOf('a', 'b'),
      '\x01{"code":"COMMAND_FAILED","message":"a: b","details":{"reason":"b"},"cause":"b"}',
    ],
  ] as const) {
    assert.equal(utf8Text(codec.encode(outcome)), golden);
    assert.deepEqual(codec.decode(utf8Bytes(golden)), outcome);
  }
});

test('a small value has the same bytes by the short way (slow)', async () => {
  const hasSameBytes = (value: unknown): void =>
    assert.deepEqual(Buffer.from(smallTableOf(value) ?? []), Buffer.concat([...tableOf(value)]));
  const small = fc.anything({ withBigInt: true, stringUnit: 'binary', maxDepth: 2, maxKeys: 5 });
  await fc.assert(fc.property(small, hasSameBytes));
  const shared: unknown[] = [{}];
  shared.push(shared, { again: shared[0] });
  hasSameBytes(shared);
  hasSameBytes('x'.repeat(smallSizeMax - 4));
  const others = [new Map(), Object.freeze({}), new Array(1), { a: () => 1 }, Symbol()];
  for (const other of [...others, 'x'.repeat(smallSizeMax - 7)])
    assert.equal(smallTableOf([other]), undefined);
});

test('any data comes back equal, and gives the same bytes again', async () => {
  const kinds = {
    withBigInt: true,
    withMap: true,
    withSet: true,
    withNullPrototype: true,
    withSparseArray: true,
  };
  await fc.assert(
    fc.property(fc.anything({ ...kinds, maxDepth: 3 }), (value) => {
      assert.deepEqual(around(value), value);
      assert.deepEqual(dataCodec.encode(copyOf(value)), dataCodec.encode(value));
    }),
  );
});

test('a large value is written in lines', () => {
  const long = 'x'.repeat(65_536);
  const value = [long, ['\n']];
  assert.equal(
    utf8Text(dataCodec.encode(value)),
    `[1,[0],["Array","${long}",[1]]]\n[["Array","\\n"]]`,
  );
  assert.deepEqual(around(value), value);
});

test('a ring longer than the stack keeps its references (slow)', () => {
  const last: { next?: object } = {};
  let first = last;
  for (let count = 0; count < 20_000; count++) first = { next: first };
  last.next = first;
  const copy = around({ first, last });
  assert.equal(copy.last.next, copy.first);
});

test('the key __proto__ is kept, as a property and as the prototype that assigning to it sets', () => {
  const own: unknown = JSON.parse('{"__proto__":{"isAdmin":true},"constructor":1}');
  assert.deepEqual(around(own), own);
  assert.deepEqual(jsonCodec.decode(jsonCodec.encode(own)), own);
  for (const value of [own, { a: 1 }, [1], new Map([[1, 2]]), new Date(1), null]) {
    const users = { ada: 1 };
    Reflect.set(users, '__proto__', value);
    assert.deepEqual(Object.getPrototypeOf(around(users)), value);
    assert.deepEqual(Object.entries(around(users)), [['ada', 1]]);
  }
});

test('what could not be changed cannot be changed afterwards', () => {
  const value = [Object.freeze({ a: 1 }), Object.seal([1]), Object.preventExtensions({ a: 1 })];
  assert.equal(
    utf8Text(dataCodec.encode(around(value))),
    '[1,[0],["Array",[1],[2],[3]],["frozen","Object","a",1],["sealed","Array",1],["closed","Object","a",1]]',
  );
});

test('values of another realm are data', () => {
  assert.deepEqual(around(runInNewContext('({ a: [new Map()] })')), { a: [new Map()] });
  assert.equal(utf8Text(jsonCodec.encode(runInNewContext('({ a: [] })'))), '{"a":[]}');
});

test('what would come back changed is not data', () => {
  for (const value of [
    new Account(),
    new (class extends Map {})(),
    new (class extends Array {})(),
    Object.assign(new Set(), { extra: 1 }),
    Object.defineProperty({}, 'now', { get: () => 1, enumerable: true }),
    Object.defineProperty({}, 'hidden', { value: 1 }),
    { [Symbol()]: 1 },
    () => {},
    /a/,
    new Float64Array(1),
    new WeakMap(),
    new Map().keys(),
    Promise.resolve(),
  ])
    assert.throws(() => dataCodec.encode({ value }), NotDataError);
});

test('a command that JSON would change is refused, with the place', () => {
  const cycle: unknown[] = [];
  cycle.push(cycle);
  const changed = [
    undefined,
    Number.NaN,
    1n,
    new Date(0),
    new Map(),
    new Account(),
    new Uint8Array(1),
    new Array(1),
    cycle,
  ];
  for (const value of [
    ...changed,
    { toJSON: () => 1 },
    { [Symbol()]: 1 },
    Object.assign([], { a: 1 }),
  ])
    assert.throws(
      () => jsonCodec.encode({ list: [value] }),
      /JSON cannot keep .* at \$\.list\[0\]/,
    );
  assert.equal(utf8Text(jsonCodec.encode({ a: undefined, b: -0 })), '{"b":0}');
});

test('a command has at most 100 levels, whoever has written it', () => {
  const nested = (depth: number) => utf8Bytes('['.repeat(depth) + ']'.repeat(depth));
  assert.deepEqual(jsonCodec.encode(jsonCodec.decode(nested(100))), nested(100));
  assert.throws(() => jsonCodec.decode(nested(101)), MalformedBytesError);
});
