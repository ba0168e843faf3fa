// The texts in which packed runs and remembered ids have their values.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import { canonicalText, valueIn, valueText } from './value-text.ts';

test('any plain data comes back from its text as it was', async () => {
  const key = fc.constantFrom('a', 'b', '$', '__proto__');
  const data = fc.anything({ key, withBigInt: true, withMap: true, withSet: true, maxDepth: 2 });
  const examples: [unknown][] = [
    [[Buffer.of(1), Uint8Array.of(2), new Date(3), -0, Number.NaN, undefined, '\ud800']],
    [{ $: ['undefined', 0], text: '{"$":' }],
  ];
  await fc.assert(
    fc.property(data, (value) => {
      assert.deepEqual(valueIn(valueText(value, 10_000) ?? ''), value);
    }),
    { seed: 1, numRuns: 200, examples },
  );
});

test('the form of the text stays', () => {
  assert.equal(
    valueText({ at: new Date(1), all: new Map([[2n, Buffer.of(3)]]) }, 100),
    '{"at":{"$":["Date",1]},"all":{"$":["Map",[[{"$":["bigint","2"]},{"$":["Buffer","Aw=="]}]]]}}',
  );
});

test('a cycle, an instance of a class and a value of too many parts have no text', () => {
  const cycle: unknown[] = [];
  cycle.push(cycle);
  for (const value of [cycle, new URL('nats://a'), Object.create(null), Array(1_000).fill(0)])
    assert.equal(valueText(value, 1_000), undefined);
});

test('equal inputs have one canonical text, whatever their order', () => {
  const one = { a: 1, b: new Set([1, 2]), c: Buffer.of(1) };
  assert.equal(
    canonicalText(one),
    canonicalText({ c: Uint8Array.of(1), b: new Set([2, 1]), a: 1 }),
  );
  assert.notEqual(canonicalText([1, 2]), canonicalText([2, 1]));
  assert.notEqual(canonicalText(one), canonicalText({ ...one, a: '1' }));
});
