// The limits of an input that a caller sends.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { inputLimits, packValue, unpackInput } from './values.ts';

function nested(depth: number, wrap: (inner: unknown) => unknown): unknown {
  let value: unknown = 1n;
  for (let level = 0; level < depth; level++) value = wrap(value);
  return value;
}

test('an input may be as deep and have as many digits as the limits say', () => {
  const deepest = nested(inputLimits.depthMax, (inner) => [inner]);
  const largest = 10n ** BigInt(inputLimits.digitsMax - 1);
  for (const value of [deepest, largest]) assert.deepEqual(unpackInput(packValue(value)), value);
  assert.throws(() => unpackInput(packValue([deepest])), /more than 64 levels/);
  assert.throws(() => unpackInput(packValue(10n * largest)), /more than 1024 digits/);
});

test('an input that would cost much more than its text, or is not data, is refused', () => {
  const refusals: [string, RegExp][] = [
    [packValue(nested(50, (inner) => [inner, inner])), /the same parts too many times/],
    [packValue([1n, ...Array<string>(9_000).fill('x'.repeat(9_000))]), /too many times/],
    ['d[[0]]', /a cycle/],
    ['d[[-7,4294967295]]', /a sparse array/],
    ['d[["RegExp","a"]]', /a RegExp/],
    ['d[["URL","http://localhost/"]]', /an instance of URL/],
    ['d[["Bytes",1],4294967295]', /bytes that are none/],
    [packValue(new Float64Array(1)), /a typed array/],
    ['d[{"__proto__":1},{}]', /__proto__/],
    ['{"a":{"__proto__":{}}}', /__proto__/],
    [`${'['.repeat(100_000)}${']'.repeat(100_000)}`, /levels/],
  ];
  for (const [text, problem] of refusals) assert.throws(() => unpackInput(text), problem);
});

test('only the bytes of a view are sent, not its whole buffer', () => {
  assert.equal(packValue(new Uint8Array(999).subarray(0, 3)), packValue(new Uint8Array(3)));
});
