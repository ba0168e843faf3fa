// How commands name keys: in URLs, on the command line, and in lists.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { keyPath } from '../../client/protocol/paths.ts';
import { parseTarget } from '../../net/http/request-target.ts';
import { parseKeyed } from '../../server/keys/routes/parameters.ts';
import { keyOf } from './key-arguments.ts';
import { lineOf } from './keys.ts';

const keys = [
  'k',
  'a/b',
  '.',
  '..',
  'a/../b',
  '//',
  ' ',
  '%2E',
  '+&=?#',
  '-k',
  '\0',
  '\uFFFD',
  '🦊',
];

test('what a URL is made of a key, a client that rewrites paths sends, and the node takes for the same key', () => {
  for (const key of keys) {
    const { pathname, search } = new URL(keyPath(key, { 'if-index': '7' }), 'http://h');
    const { path, query } = parseTarget(pathname + search);
    const captured = /^\/v1\/kv\/(.*)$/.exec(path)?.[1];
    assert.ok(captured !== undefined, key);
    const taken = parseKeyed({ captured, query }, ['if-index']);
    assert.deepEqual([taken.key, taken.parameters['if-index']], [key, '7']);
  }
});

test('a line of a list is one key, and steers no terminal; encoded it is what --encoded takes', () => {
  for (const key of keys) {
    assert.equal(keyOf(key, {}), key);
    assert.equal(keyOf(lineOf({ key }, { encoded: true }), { encoded: true }), key);
    assert.deepEqual(JSON.parse(lineOf({ key }, { json: true })), { key });
  }
  for (const [key, line] of [
    ['a/ü b', 'a/ü b'],
    ['two\nlines', '"two\\nlines"'],
    ['\u001b[2J\u009b', '"\\u001b[2J\\u009b"'],
    ['"quoted"', '"\\"quoted\\""'],
    [' ', '" "'],
  ] as const) {
    assert.equal(lineOf({ key }, {}), line);
  }
  for (const bad of ['%ff', '%'])
    assert.throws(() => keyOf(bad, { encoded: true }), {
      code: 'INVALID_OPTION',
      message: `KEY: "${bad}" is not URL-encoded UTF-8`,
    });
  assert.throws(() => keyOf('\uD800', {}), {
    code: 'INVALID_OPTION',
    message: /give it with --enc/,
  });
});
