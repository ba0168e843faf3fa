// The files of a store in a real directory.

import assert from 'node:assert/strict';
import { nextTick } from 'node:process';
import { test } from 'node:test';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { directoryFiles } from './node-files.ts';

test('the writer of a long file gives way to others after a mebibyte', async (t) => {
  const path = temporaryDirectory(t);
  const files = directoryFiles(path, 'snapshots');
  await files.claim();
  const file = await files.open('long', { create: true });
  const block = new Uint8Array(262_144);
  let count = 0;
  const countAtBreak = new Promise((resolve) => nextTick(() => resolve(count)));
  for (; count < 8; count++) await file.write([block], count * block.byteLength);
  await file.close();
  assert.equal(await countAtBreak, 4);
  assert.deepEqual(await files.list(), [{ name: 'long', byteLength: 2_097_152 }]);
});
