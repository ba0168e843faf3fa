// The short way to a checksum, compared with zlib.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { crc32 } from 'node:zlib';
import { checksum } from './checksum.ts';

test('the checksum is that of zlib, for every length and with a seed', () => {
  const bytes = Uint8Array.from({ length: 300 }, (_, at) => at * 151);
  for (const seed of [undefined, 1, 0xffff_ffff]) {
    for (let end = 3; end <= bytes.length; end++)
      assert.equal(checksum(bytes, 3, end, seed), crc32(bytes.subarray(3, end), seed));
  }
});
