// A segment that is being read stays open, and is neither removed nor used again.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import type { PartitionWrite } from '../../ports/wal.ts';
import { EntryKind, payloadOf } from '../../raft/types.ts';
import { laidOut, membersOf, numbered } from '../../testing/contracts/wal/model.ts';
import type { Files } from '../files/files.ts';
import { memoryFiles } from '../files/memory-files.ts';
import { segmentWal } from '../segment.ts';
import { segmentName } from './names.ts';

/** A log with one entry in each segment. Reads of the first segment wait for `release`. */
async function logOf(segmentCount: number) {
  const inner = memoryFiles();
  const openNames = new Set<string>();
  const { promise: released, resolve: release } = Promise.withResolvers<void>();
  const files: Files = {
    ...inner,
    async open(name, options) {
      const file = await inner.open(name, options);
      openNames.add(name);
      return {
        ...file,
        async read(range) {
          if (name === segmentName(1)) await released;
          assert.ok(openNames.has(name), 'a file is open until its read ends');
          return file.read(range);
        },
        close: async () => void openNames.delete(name),
      };
    },
  };
  const wal = segmentWal({ path: 'simulated', segmentBytes: 65_536, files });
  const write = async (part: Partial<PartitionWrite>): Promise<void> => {
    const nothing = { hardState: undefined, base: undefined, compactThroughIndex: undefined };
    const writes = [{ ...nothing, partitionId: 1, resetLog: false, entries: [], ...part }];
    await wal.write({ writes, meta: new Map(), sync: true });
    await setImmediate();
  };
  const firstByteOf = async (index: number): Promise<number | undefined> => {
    const range = { partitionId: 1, fromIndex: index, endIndex: index + 1, bytesMax: 1 };
    const [entry] = await wal.read(range);
    return entry && payloadOf(entry)[0];
  };
  await wal.open();
  for (let index = 1; index <= segmentCount; index++) {
    const payload = { kind: EntryKind.normal, bytes: new Uint8Array(40_000).fill(index) };
    await write({ entries: numbered(laidOut([payload]), { index, term: 1 }) });
  }
  return { wal, files, openNames, release, write, firstByteOf };
}

test('reads of a long log keep 64 files open, and close none that is being read', async () => {
  const { wal, openNames, release, firstByteOf } = await logOf(70);
  const held = firstByteOf(1);
  for (let index = 2; index <= 70; index++) assert.equal(await firstByteOf(index), index);
  assert.equal(openNames.size, 64);
  release();
  assert.deepEqual([await held, await firstByteOf(2)], [1, 2]);
  await wal.close();
});

test('a compacted segment is removed only after its last read has ended', async () => {
  const { wal, files, release, write, firstByteOf } = await logOf(12);
  const isKept = async () => (await files.list()).some(({ name }) => name === segmentName(1));
  const held = firstByteOf(1);
  const base = { index: 12, term: 1, confState: membersOf([1]), data: undefined };
  await write({ base, compactThroughIndex: 12 });
  await write({ hardState: { term: 2, votedFor: 1, commitIndex: 12 } });
  assert.equal(await isKept(), true);
  release();
  assert.equal(await held, 1);
  await setImmediate();
  assert.equal(await isKept(), false);
  await wal.close();
});
