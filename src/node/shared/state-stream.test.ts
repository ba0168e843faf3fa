// Who owns the pieces of a stored snapshot.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { SnapshotReader } from '../../ports/snapshot-store.ts';
import { pieceBytesMax, storedData } from './state-stream.ts';

/** Each byte is the number of its piece. */
const reader: SnapshotReader = {
  async read(offset, byteLengthMax, buffer = new Uint8Array(byteLengthMax)) {
    return buffer.subarray(0, byteLengthMax).fill(offset / pieceBytesMax);
  },
  async close() {},
};
const range = { offset: pieceBytesMax, byteLength: 2 * pieceBytesMax + 5 };
const expected = [
  [1, pieceBytesMax],
  [2, pieceBytesMax],
  [3, 5],
];

test('a state machine may keep the pieces that it iterates over', async () => {
  const pieces: Uint8Array[] = [];
  for await (const piece of storedData(reader, range)) pieces.push(piece);
  assert.deepEqual(
    pieces.map((piece) => [piece[0], piece.byteLength]),
    expected,
  );
});

test('borrowed pieces share one buffer', async () => {
  const buffers = new Set<ArrayBufferLike>();
  const seen = [];
  for await (const piece of storedData(reader, range)._borrowPieces?.() ?? []) {
    buffers.add(piece.buffer);
    seen.push([piece[0], piece.byteLength]);
  }
  assert.deepEqual(seen, expected);
  assert.equal(buffers.size, 1);
});
