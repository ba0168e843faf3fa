// A record that can grow is read by releases that know fewer or more of its fields.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MalformedBytesError } from './bytes.ts';
import { decode, encode, extensible, list, text, whole } from './codec.ts';

const earlier = list(extensible({ count: whole }, { count: 0 }), 2);
const later = list(extensible({ count: whole, name: text }, { count: 0, name: 'none' }), 2);

test('an extensible record is its length and its fields', () => {
  assert.deepEqual([...encode(later, [{ count: 7, name: 'a' }])], [1, 3, 7, 1, 97]);
});

test('its reader skips unknown fields, and fills in missing ones', () => {
  const named = [1, 2].map((count) => ({ count, name: 'x' }));
  assert.deepEqual(decode(earlier, encode(later, named)), [{ count: 1 }, { count: 2 }]);
  assert.deepEqual(decode(later, encode(earlier, [{ count: 1 }])), [{ count: 1, name: 'none' }]);
});

test('a field that is cut short is malformed', () => {
  assert.throws(() => decode(later, Uint8Array.of(1, 3, 7, 2, 97)), MalformedBytesError);
});
