// The pool of piece buffers: reuse and its size limit.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { SnapshotReader } from '../../../ports/snapshot-store.ts';
import { type ReadPiece, readPiece, returnBuffer } from './piece-buffers.ts';

const reader: SnapshotReader = {
  async read(offset, byteLengthMax, buffer) {
    assert.ok(buffer !== undefined && buffer.byteLength > byteLengthMax);
    return buffer.subarray(0, byteLengthMax).fill(offset);
  },
  async close() {},
};

test('a piece is read into the buffer of a piece that was sent', async () => {
  const idle: Uint8Array[] = [];
  const first = await readPiece(idle, reader, 1);
  const second = await readPiece(idle, reader, 2);
  assert.notEqual(second.buffer, first.buffer);
  returnBuffer(idle, first.buffer);
  const third = await readPiece(idle, reader, 3);
  assert.equal(third.buffer, first.buffer);
  assert.equal(second.bytes[0], 2);
  assert.equal(third.bytes[0], 3);
});

test('the pool keeps no more buffers than one peer can use', async () => {
  const idle: Uint8Array[] = [];
  const pieces: ReadPiece[] = [];
  for (let offset = 0; offset < 20; offset++) pieces.push(await readPiece(idle, reader, offset));
  for (const { buffer } of pieces) returnBuffer(idle, buffer);
  assert.equal(idle.length, 4);
});
