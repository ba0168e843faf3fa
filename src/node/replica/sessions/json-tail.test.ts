// Which data counts as the same JSON.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type JsonTail, jsonDepthMax, jsonTail } from './json-tail.ts';

const tailOf = (text: string): JsonTail | undefined => jsonTail(Buffer.from(text));

test('the order of properties, white space and what comes before make no difference, in any release', () => {
  const hash = 1319256057;
  assert.deepEqual(tailOf('{"a":[{"x":"\\\\","y":"\\"}, é"}],"b":null}'), { start: 0, hash });
  const other = '\x01{"key{ "b": null,\n"a": [{"y":"\\"}, é", "x":"\\\\"}] }\n';
  assert.deepEqual(tailOf(other), { start: 6, hash });
});

test('other values, places and nestings make one', () => {
  const texts = [
    '{}',
    '[]',
    '[[]]',
    '[{}]',
    '[1,2]',
    '[2,1]',
    '[12]',
    '[[1],2]',
    '[[1,2]]',
    '[1,[2]]',
  ];
  texts.push(
    '{"a":1,"b":2}',
    '{"a":2,"b":1}',
    '{"a":{"b":2}}',
    '{"b":{"a":2}}',
    '["a b"]',
    '["ab"]',
  );
  texts.push(
    '{"a":{"x":1},"b":{"x":2}}',
    '{"a":{"x":2},"b":{"x":1}}',
    '[{"a":1},{}]',
    '[{},{"a":1}]',
  );
  texts.push('[9007199254740992]', '[9007199254740993]');
  const hashes = new Set(texts.map((text) => tailOf(text)?.hash));
  assert.deepEqual([hashes.size, hashes.has(undefined)], [texts.length, false]);
});

test('what is not JSON, or too deep, has no tail', () => {
  const nested = (depth: number): string => '['.repeat(depth) + ']'.repeat(depth);
  for (const text of [
    '',
    '7',
    '"{}"',
    '{a, b}',
    '[1 2]',
    '{]',
    '"a":1}',
    '{} x',
    nested(jsonDepthMax + 1),
  ])
    assert.equal(tailOf(text), undefined, text);
  assert.equal(tailOf(nested(jsonDepthMax))?.start, 0);
});
