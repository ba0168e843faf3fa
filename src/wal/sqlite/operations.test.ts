// Operations come out of their packed form as they went in, in buffers of their own.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  operationNames,
  packOperations,
  type SqliteOperation,
  unpackOperations,
} from './operations.ts';

test('every kind of operation survives packing, at the limits of its numbers', () => {
  const bytes = Uint8Array.of(1, 2, 3, 4, 5);
  const max = Number.MAX_SAFE_INTEGER;
  const operations: SqliteOperation[] = [
    ['putRun', max, 0x7fff_ffff, max, bytes.subarray(1, 4)],
    ['cutRun', 7, max],
    ['deleteRun', max],
    ['putPartition', 0, max, null, bytes],
    ['putPartition', 5, 0, bytes, null],
    ['putBase', 3, bytes],
    ['deleteMetadata', ''],
    ['putMetadata', 'Grüße', bytes],
    ['putMetadata', '\uFEFFmark', bytes],
    ['putMark', bytes],
  ];
  assert.deepEqual(
    [...new Set(operations.map(([name]) => name))].sort(),
    operationNames.toSorted(),
  );
  const packed = packOperations(operations);
  assert.notEqual(packed.bytes.buffer, bytes.buffer);
  assert.deepEqual([...unpackOperations(packed)], operations);
});
