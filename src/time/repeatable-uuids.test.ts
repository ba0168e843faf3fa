// The UUIDs that follow from a seed, and the functions that they stand in for.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isUuidFunction, repeatableUuid } from './repeatable-uuids.ts';

const draw = { seed: new Uint8Array(32), count: 0, timeMs: 0x0123_4567_89ab };

test('the UUIDs of a seed never change', () => {
  assert.equal(repeatableUuid('crypto.randomUUID', draw), 'fdc9dbee-8c9e-4793-aad5-b9a11d0fc7e3');
  assert.equal(repeatableUuid('crypto.randomUUIDv7', draw), '01234567-89ab-7793-aad5-b9a11d0fc7e3');
});

test('another count or seed gives another UUID', () => {
  const draws = [draw, { ...draw, count: 1 }, { ...draw, seed: new Uint8Array(32).fill(1) }];
  assert.equal(new Set(draws.map((each) => repeatableUuid('crypto.randomUUID', each))).size, 3);
});

test('random bytes are no UUID', () => {
  const names = ['crypto.randomUUID', 'crypto.randomUUIDv7', 'crypto.randomBytes'];
  assert.deepEqual(names.map(isUuidFunction), [true, true, false]);
});
