// The room on a disk, for figures that file systems give.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type DiskFigures, diskSpaceOf } from './free-bytes.ts';

const ext4 = { type: 0xef53, bsize: 4_096, blocks: 2_000, bavail: 1_000 };
const virtiofs = { type: 0x65735546, bsize: 1_048_576, blocks: 2_000, bavail: 1_000 };

const freeBytesOf = (figures: DiskFigures): number | undefined => diskSpaceOf(figures)?.freeBytes;

test('free blocks are counted in the unit of the file system, not in its preferred write size', () => {
  assert.equal(freeBytesOf({ ...virtiofs, frsize: 4_096 }), 4_096_000);
  assert.equal(freeBytesOf({ ...ext4, frsize: 1_024 }), 1_024_000);
});

test('if Node.js does not report the unit, it is the write size, except for FUSE, where it is the usual one', () => {
  assert.equal(freeBytesOf(ext4), 4_096_000);
  assert.equal(freeBytesOf({ ...ext4, bsize: 65_536 }), 65_536_000);
  assert.equal(freeBytesOf(virtiofs), 4_096_000);
  assert.equal(freeBytesOf({ ...virtiofs, bsize: 512 }), 512_000);
});

test('a disk without blocks is of unknown size, and one without free blocks is full', () => {
  assert.equal(diskSpaceOf({ ...ext4, blocks: 0, bavail: 0 }), undefined);
  assert.equal(diskSpaceOf({ ...virtiofs, bsize: 0, frsize: 0 }), undefined);
  assert.deepEqual(diskSpaceOf({ ...ext4, bavail: 0 }), { freeBytes: 0, totalBytes: 8_192_000 });
});
