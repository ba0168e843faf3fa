// The file that makes room for opening a store on a full disk.

import assert from 'node:assert/strict';
import { readdir, stat, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { bytesToOpen, fillReserve, freeReserveIfNeeded, reserveBytesFor } from './reserve.ts';

const mebibyte = 1_048_576;

test('the reserve suffices for the logs, and has a bound', () => {
  for (const loggedBytes of [0, 1, 5 * mebibyte, 20 * mebibyte, 64 * mebibyte])
    assert.ok(reserveBytesFor(loggedBytes) >= bytesToOpen(loggedBytes));
  assert.equal(reserveBytesFor(0), 8 * mebibyte);
  assert.equal(reserveBytesFor(10_000 * mebibyte), 96 * mebibyte);
});

test('the reserve is freed only if the store could not be opened without it', async (t) => {
  const path = temporaryDirectory(t);
  await writeFile(join(path, '000004.log'), new Uint8Array(mebibyte));
  const room = { wantedBytes: 2 * mebibyte, freeBytes: 100 * mebibyte };
  assert.equal(await fillReserve(path, room), 2 * mebibyte);
  assert.equal(await freeReserveIfNeeded(path, bytesToOpen(mebibyte)), false);
  assert.equal((await stat(join(path, 'RESERVE'))).size, 2 * mebibyte);
  assert.equal(await freeReserveIfNeeded(path, bytesToOpen(mebibyte) - 1), true);
  assert.deepEqual(await readdir(path), ['000004.log']);
});

test('the reserve grows to its intended size, and leaves some space on a nearly full disk', async (t) => {
  const path = temporaryDirectory(t);
  const wantedBytes = 4 * mebibyte;
  assert.equal(await fillReserve(path, { wantedBytes, freeBytes: 3 * mebibyte }), 2 * mebibyte);
  assert.equal(await fillReserve(path, { wantedBytes, freeBytes: 0 }), 2 * mebibyte);
  assert.equal(await fillReserve(path, { wantedBytes, freeBytes: 50 * mebibyte }), wantedBytes);
  assert.equal((await stat(join(path, 'RESERVE'))).size, wantedBytes);
});
