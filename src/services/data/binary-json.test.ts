// The binary form gives what JSON gives, or leaves the value to JSON.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import '../../../test/support/property-seed.ts';
import { MalformedBytesError } from '../../base/bytes.ts';
import { isJson } from '../../base/json-flaws.ts';
import { binaryLimits, decodeBinary, encodeBinary } from './binary-json.ts';

const again = (value: unknown): unknown => decodeBinary(encodeBinary(value) ?? new Uint8Array());

test('a value comes back as it does from JSON, and no other value is written', async () => {
  const values = fc.oneof(
    fc.jsonValue({ stringUnit: fc.constantFrom('a', '"', '\0', 'é', '😀'), maxDepth: 3 }),
    fc.anything({ withDate: true, withMap: true, withNullPrototype: true, withSparseArray: true }),
    fc.string({ minLength: 20, maxLength: 200, unit: fc.constantFrom('a', 'é', '😀') }),
  );
  let writtenCount = 0;
  await fc.assert(
    fc.property(fc.string(), values, (key, value) => {
      const call = ['put', key, value, { key }];
      const bytes = encodeBinary(call);
      if (bytes === undefined) return;
      writtenCount += 1;
      assert.ok(isJson(call));
      assert.deepEqual(decodeBinary(bytes), JSON.parse(JSON.stringify(call)));
      assert.equal(JSON.stringify(decodeBinary(bytes)), JSON.stringify(call));
    }),
    { seed: 1, numRuns: 400 },
  );
  assert.ok(writtenCount > 200);
});

test('the bytes of a call never change', () => {
  const call = [
    'pay',
    'é',
    1,
    300,
    { to: 'é', sum: -0.5, tags: [true, false, null], no: undefined },
  ];
  assert.equal(
    Buffer.from(encodeBinary(call) ?? []).toString('hex'),
    '01080505037061790602c3a9030103ac020902746f070373756d04000000000000e0bf0474616773080302010000',
  );
});

test('what JSON treats specially, or refuses, is left to it', () => {
  const special = [
    JSON.parse('{"__proto__":1}'),
    { constructor: 1 },
    { '': 1 },
    { toJSON: 1 },
    { [Symbol('hidden')]: 1 },
    Object.assign([1], { more: 2 }),
    [undefined],
    '\ud800',
    Number.NaN,
  ];
  for (const value of special) assert.equal(encodeBinary([value]), undefined);
});

test('a value beyond the limits is left to JSON, and too deep a one is not read', () => {
  const { bytesMax, valuesMax, depthMax } = binaryLimits;
  const nested = (depth: number): unknown => (depth === 0 ? 1 : [nested(depth - 1)]);
  const pairs = [
    ['x'.repeat(bytesMax - 16), 'x'.repeat(bytesMax)],
    ['é'.repeat(bytesMax / 2 - 16), 'é'.repeat(bytesMax / 2)],
    [new Array(valuesMax - 1).fill(0), new Array(valuesMax).fill(0)],
    [nested(depthMax), nested(depthMax + 1)],
  ];
  for (const [within, beyond] of pairs) {
    assert.deepEqual(again(within), within);
    assert.equal(encodeBinary(beyond), undefined);
  }
  const deep = Uint8Array.of(1, ...new Array<number[]>(depthMax + 1).fill([8, 1]).flat(), 0);
  assert.throws(() => decodeBinary(deep), MalformedBytesError);
});

test('a getter that encodes another value does not spoil either', () => {
  let inner: Uint8Array | undefined;
  const outer = {
    first: 'one',
    get second() {
      inner = encodeBinary(['inner']);
      return 'two';
    },
  };
  assert.deepEqual(again(outer), { first: 'one', second: 'two' });
  assert.deepEqual(again(['later']), ['later']);
  assert.deepEqual(decodeBinary(inner ?? new Uint8Array()), ['inner']);
});
