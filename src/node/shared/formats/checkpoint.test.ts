// The golden bytes of a checkpoint entry's data.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { checkpointData, checkpointOf } from './checkpoint.ts';

test('a checkpoint has its index first, as in every release, and then its maker', () => {
  for (const [maker, hex] of [
    [undefined, '0201000000000000'],
    ['program', '020100000000000000'],
    ['library', '020100000000000001'],
  ] as const) {
    const checkpoint = { storedIndex: 258, maker };
    assert.equal(Buffer.from(checkpointData(checkpoint)).toString('hex'), hex);
    assert.deepEqual(checkpointOf(Buffer.from(hex, 'hex')), checkpoint);
  }
  assert.deepEqual(checkpointOf(new Uint8Array(0)), { storedIndex: 0, maker: undefined });
  assert.equal(checkpointOf(Buffer.from('020100000000000002', 'hex')).maker, undefined);
});
