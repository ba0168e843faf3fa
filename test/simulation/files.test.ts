// The simulated files themselves: what a power loss may take, when several syncs are under way at a
// time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../src/base/random.ts';
import {
  type FilesOwner,
  simulatedFiles,
} from '../../src/testing/simulation/platform/simulated-files.ts';

/** Lets each sync end when the test says so, in whatever order. */
function openFiles() {
  const syncs: (() => void)[] = [];
  const owner: FilesOwner = {
    isDead: false,
    beforeStep: (step) =>
      step === 'sync' ? new Promise((resolve) => syncs.push(resolve)) : Promise.resolve(),
    afterStep: async () => {},
  };
  const disk = simulatedFiles(seededRandom(1), 'lost');
  return { disk, files: disk.attach(owner), endSync: (number: number) => syncs[number]?.() };
}

test('names that a later sync covers stay, though an earlier one ends after it', async () => {
  const { disk, files, endSync } = openFiles();
  await files.open('one', { create: true });
  const first = files.syncNames();
  await files.open('two', { create: true });
  const second = files.syncNames();
  endSync(1);
  await second;
  await files.open('three', { create: true });
  endSync(0);
  await first;
  disk.losePower();
  assert.deepEqual([...disk.contents().keys()], ['one', 'two']);
});

test('a sync covers what was written before it, however many others end meanwhile', async () => {
  const { disk, files, endSync } = openFiles();
  const file = await files.open('one', { create: true });
  const names = files.syncNames();
  endSync(0);
  await names;
  const write = (byte: number): Promise<void> => file.write([new Uint8Array([byte])], byte);
  await write(0);
  const first = file.sync();
  await write(1);
  const second = file.sync();
  endSync(1);
  await first;
  await write(2);
  endSync(2);
  await second;
  disk.losePower();
  assert.deepEqual([...(disk.contents().get('one') ?? [])], [0, 1]);
});
