// Direct writes to a real file: whatever their size and place, nothing before them changes, and
// readers see them.

import assert from 'node:assert/strict';
import { constants } from 'node:fs';
import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { seededRandom } from '../../base/random.ts';
import { blockBytes, directBytesMax, hasDirectWrites } from './direct-writes.ts';
import { newPace } from './disk-pace.ts';
import { openStoredFile } from './node-file.ts';

const skip = !hasDirectWrites(tmpdir()) && 'the temporary directory is not on ext4 or XFS';
const old = 0xee;

async function openFilled(t: TestContext, byteLength: number, buffers: Uint8Array[] = []) {
  const directory = await mkdtemp(join(tmpdir(), 'kommander-file-'));
  const path = join(directory, 'file');
  await writeFile(path, Buffer.alloc(byteLength, old));
  const disk = { pace: newPace(), buffers };
  const file = await openStoredFile(disk, path, { flags: constants.O_RDWR, isDirect: true });
  t.after(async () => {
    await file.close();
    await rm(directory, { recursive: true });
  });
  return { file, path, disk };
}

test('a direct write keeps what precedes it, and fills its last block', { skip }, async (t) => {
  const { file, path } = await openFilled(t, 3 * blockBytes);
  await file.write([Uint8Array.of(1, 2), Uint8Array.of(3)], blockBytes + 5);
  const expected = Buffer.alloc(3 * blockBytes, old).fill(0, blockBytes + 5, 2 * blockBytes);
  expected.set([1, 2, 3], blockBytes + 5);
  assert.deepEqual(await readFile(path), expected);
});

test('appends of every size are read back, also through the page cache (slow)', {
  skip,
}, async (t) => {
  const random = seededRandom(1);
  const edges = [blockBytes, 1, blockBytes - 1, directBytesMax, 7, directBytesMax + blockBytes];
  const sizes = [...edges, ...Array.from({ length: 100 }, () => 1 + random.below(9_000))];
  const { file, path, disk } = await openFilled(t, 3 * directBytesMax);
  const written: Buffer[] = [];
  let position = 0;
  for (const [count, byteLength] of sizes.entries()) {
    const bytes = Buffer.alloc(byteLength, `write ${count};`);
    const cut = random.below(byteLength);
    // Half of them take the way of a slow disk.
    disk.pace.averageMs = count % 2 === 0 ? 0 : 100;
    await file.write([bytes.subarray(0, cut), bytes.subarray(cut)], position);
    if (count % 3 === 0) await file.sync();
    assert.ok(bytes.equals(await file.read({ position, byteLength })), `write ${count}`);
    written.push(bytes);
    position += byteLength;
  }
  assert.ok(Buffer.concat(written).equals((await readFile(path)).subarray(0, position)));
  assert.equal(disk.buffers.length, 1);
});

test('the zeros of a direct write never make a file longer', { skip }, async (t) => {
  const { file, path } = await openFilled(t, blockBytes + 4);
  await file.write([Uint8Array.of(1)], blockBytes - 1);
  await file.write([Uint8Array.of(2, 3)], blockBytes);
  assert.deepEqual([...(await readFile(path)).subarray(blockBytes - 2)], [old, 1, 2, 3, old, old]);
});

test('a direct write that the system refuses is made through the cache', { skip }, async (t) => {
  const misaligned = new Uint8Array(directBytesMax + 1).subarray(1);
  const { file, path } = await openFilled(t, blockBytes, [misaligned]);
  await file.write([Uint8Array.of(1, 2)], 1);
  await file.write([Uint8Array.of(3)], 3);
  assert.deepEqual([...(await readFile(path)).subarray(0, 5)], [old, 1, 2, 3, old]);
});
