// The size of a frame on a simulated link, compared with the real encoder.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { FrameItem } from '../../../ports/transport.ts';
import { FrameEncoder } from '../../../transport/frames/frame-encoder.ts';
import { checksumPaddingOf } from './checksum-padding.ts';

function paddedSizeOf(checksum: number): number {
  const common = { partitionId: 1, snapshot: { index: 9, byteLength: 300, checksum } };
  const items: FrameItem[] = [
    { ...common, kind: 'snapshotPiece', offset: 0, checksum, bytes: new Uint8Array(300) },
    { ...common, kind: 'snapshotPieceRequest', offset: 0, to: 'b' },
    { ...common, kind: 'snapshotProgress', receivedBytes: 300, isBroken: false },
  ];
  const encoder = new FrameEncoder({
    frameBytesMax: 65_536,
    frameBytesTarget: 65_536,
    headroomBytes: 0,
  });
  const [frame] = encoder.encode({ timestamp: 1, items }).frames;
  return (frame?.byteLength ?? Number.NaN) + checksumPaddingOf(items);
}

test('with its padding, a frame has the same size whatever its checksums are', () => {
  const longest = paddedSizeOf(0xffff_ffff);
  assert.ok(longest > 300);
  for (let bits = 0; bits < 32; bits++)
    for (const checksum of [2 ** bits - 1, 2 ** bits])
      assert.equal(paddedSizeOf(checksum), longest, String(checksum));
});
