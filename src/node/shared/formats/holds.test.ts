// The bytes of the stored holds, which later releases must read.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeHolds, storedHolds } from './holds.ts';

test('the holds of the members keep their stored form', () => {
  const holds = new Map([['c', 7]]);
  const golden = Buffer.from('0101016307', 'hex');
  assert.deepEqual(Buffer.from(encodeHolds(holds)), golden);
  assert.deepEqual(storedHolds(new Map([['member-holds', golden]])), holds);
});
