// The files of a segment store: the reserve for a full disk, files that are used again, and holes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { must } from '../../base/assert.ts';
import { isKommanderError } from '../../base/errors.ts';
import { seededRandom } from '../../base/random.ts';
import type { PartitionWrite, WalBatch } from '../../ports/wal.ts';
import { EntryKind } from '../../raft/types.ts';
import { laidOut, membersOf, numbered } from '../../testing/contracts/wal/model.ts';
import {
  type FileStep,
  simulatedFiles,
} from '../../testing/simulation/platform/simulated-files.ts';
import type { Files } from '../files/files.ts';
import { segmentWal } from '../segment.ts';
import { reserveName, spareName } from './names.ts';
import { readSegmentStore } from './reader.ts';
import { encodeBatchRecords, StreamKind } from './record.ts';
import { freeBytesMin } from './room.ts';

const segmentBytes = 65_536;

function batchOf(part: Partial<PartitionWrite>): WalBatch {
  const nothing = { hardState: undefined, base: undefined, compactThroughIndex: undefined };
  const write = { ...nothing, partitionId: 1, resetLog: false, entries: [], ...part };
  return { writes: [write], meta: new Map(), sync: true };
}

function appending(index: number, bytes: Uint8Array, partitionId = 1): WalBatch {
  const entries = numbered(laidOut([{ kind: EntryKind.normal, bytes }]), { index, term: 1 });
  return batchOf({ partitionId, entries });
}

function compacting(index: number): WalBatch {
  const base = { index, term: 1, confState: membersOf([1]), data: undefined };
  return batchOf({ base, compactThroughIndex: index });
}

function voting(term: number): WalBatch {
  return batchOf({ hardState: { term, votedFor: 1, commitIndex: 0 } });
}

async function openOnCountingDisk(seed = 1) {
  const disk = {
    isDead: false,
    isFull: false,
    refusedCount: 0,
    grownBytes: 0,
    readCount: 0,
    async beforeStep(step: FileStep, growthBytes: number) {
      if (disk.isFull && growthBytes > 0) {
        assert.ok(++disk.refusedCount < 1_000, 'no write is tried without end');
        throw Object.assign(new Error('full'), { code: 'ENOSPC' });
      }
      disk.grownBytes += growthBytes;
      if (step === 'read') disk.readCount += 1;
    },
    async afterStep() {},
  };
  const files = simulatedFiles(seededRandom(seed));
  const wal = segmentWal({ path: 'simulated', segmentBytes, files: files.attach(disk) });
  await wal.open();
  const write = async (batch: WalBatch): Promise<void> => {
    await wal.write(batch);
    await setImmediate();
  };
  return { disk, files, wal, write };
}

test('a store that entries have filled still opens and stores votes', async () => {
  const { disk, wal, write } = await openOnCountingDisk();
  await write(voting(1));
  disk.isFull = true;
  const fill = async (): Promise<void> => {
    for (let index = 1; index < 1_000; index++) await write(appending(index, new Uint8Array(100)));
  };
  await assert.rejects(fill(), { code: 'DISK_FULL' });
  await wal.close();
  await wal.open();
  for (let term = 2; term < 50; term++) await write(voting(term));
  await wal.close();
});

test('a log that is compacted every four segments needs no new files, and a long one gives them back', async () => {
  const { disk, files, wal, write } = await openOnCountingDisk();
  let index = 0;
  const cycle = async (segmentCount: number): Promise<void> => {
    for (let i = 0; i < 8 * segmentCount; i++)
      await write(appending(++index, new Uint8Array(7_800)));
    await write(compacting(index));
  };
  for (let count = 0; count < 3; count++) await cycle(4);
  const { grownBytes } = disk;
  for (let count = 0; count < 3; count++) await cycle(4);
  assert.equal(disk.grownBytes, grownBytes);
  await cycle(16);
  assert.ok(files.contents().size <= 9, `${files.contents().size} files`);
  await wal.close();
});

test('the short runs of a segment that is emptied are read together', async () => {
  const { disk, files, wal, write } = await openOnCountingDisk();
  for (let id = 2; id < 102; id++) await write(appending(1, new Uint8Array(16), id));
  for (let index = 1; index < 20; index++) {
    await write(appending(index, new Uint8Array(20_000)));
    await write(compacting(index));
  }
  assert.ok(!files.contents().has('0000000001.segment'));
  assert.ok(disk.readCount < 30, `${disk.readCount} reads`);
  await wal.close();
});

test('old entries in a reused file are not taken for records, even if they hold those of another store', async (t) => {
  const path = temporaryDirectory(t);
  const record = { kind: StreamKind.closed, partitionId: 0, body: new Uint8Array(0) };
  const payload = new Uint8Array(10_000);
  // Records of the first segments, each at every alignment.
  for (let i = 0; i < 80; i++) {
    const place = { segmentNumber: i >> 3, batchNumber: 101, syncedBatch: 100 };
    payload.set(Buffer.concat(encodeBatchRecords([record], place, 0).parts), 41 * i);
  }
  const wal = segmentWal({ path, segmentBytes });
  await wal.open();
  for (let index = 1; index <= 27; index++) {
    await wal.write(appending(index, payload));
    await wal.write(compacting(index));
  }
  await wal.close();
  for await (const item of (await readSegmentStore(path)).items())
    assert.notEqual(item.kind, 'damage');
  assert.equal((await wal.open()).partitions[0]?.lastIndex, 27);
  await wal.close();
});

test('a store on a full disk gives back the files that it no longer needs', async () => {
  const { disk, files, wal: first } = await openOnCountingDisk();
  await first.close();
  let diskBytes = Number.POSITIVE_INFINITY;
  const usedBytes = (): number =>
    [...files.contents().values()].reduce((sum, bytes) => sum + bytes.byteLength, 0);
  const limited = { ...files.attach(disk), freeBytes: () => diskBytes - usedBytes() };
  const wal = segmentWal({ path: 'simulated', segmentBytes, files: limited });
  await wal.open();
  await wal.write(appending(1, new Uint8Array(16), 2));
  for (let index = 1; index <= 36; index++)
    await wal.write(appending(index, new Uint8Array(7_800)));
  await wal.write(compacting(36));
  // Room for the store, but only without its dead files.
  diskBytes = freeBytesMin + 3.5 * segmentBytes;
  let refusalCount = 0;
  const isWritten = (): Promise<boolean> =>
    wal.write(appending(37, new Uint8Array(10))).then(
      () => true,
      (error: unknown) => {
        assert.ok(isKommanderError(error, 'DISK_FULL'));
        return false;
      },
    );
  for (; !(await isWritten()); await setImmediate()) assert.ok(++refusalCount < 20);
  assert.ok(refusalCount > 0);
  await wal.close();
  const { partitions } = await wal.open();
  assert.deepEqual(
    partitions.map(({ lastIndex }) => lastIndex),
    [37, 1],
  );
  await wal.close();
});

const long = new Uint8Array(7_800).fill(1);
const endingInZeros = new Uint8Array(12_000).fill(1, 0, 100);

test('long batches are written once, and short ones after them go into allocated blocks (slow)', async () => {
  const { disk, files, wal: first } = await openOnCountingDisk();
  await first.close();
  const attached = files.attach(disk);
  let writtenBytes = 0;
  const open: Files['open'] = async (name, options) => {
    const file = await attached.open(name, options);
    const write: typeof file.write = (parts, position) => {
      for (const part of parts) writtenBytes += part.byteLength;
      return file.write(parts, position);
    };
    return { ...file, write };
  };
  const wal = segmentWal({
    path: 'simulated',
    segmentBytes: 2 ** 21,
    files: { ...attached, open },
  });
  await wal.open();
  let index = 0;
  const write = async (count: number, byteLength: number): Promise<number> => {
    let allocatingCount = 0;
    for (let i = 0; i < count; i++) {
      const { grownBytes } = disk;
      await wal.write(appending(++index, new Uint8Array(byteLength)));
      await setImmediate();
      if (disk.grownBytes > grownBytes) allocatingCount += 1;
    }
    return allocatingCount;
  };
  await write(40, 65_536);
  writtenBytes = 0;
  await write(100, 65_536);
  assert.ok(writtenBytes < 1.02 * 100 * 65_536, `${writtenBytes} bytes`);
  await write(30, 2_000);
  // Without zeros ahead of them, every other batch would need a new block.
  assert.ok((await write(100, 2_000)) < 10);
  await wal.close();
});

test('a batch that a full disk refuses in a hole is not stored, and votes still are (slow)', async () => {
  // The disk fills at every place of a segment, and keeps different parts of the refused write.
  for (let count = 9; count < 26; count++) {
    const { disk, files, wal, write } = await openOnCountingDisk(count);
    for (let index = 1; index <= count; index++) await write(appending(index, long));
    disk.isFull = true;
    let lastIndex = count;
    const fill = async (): Promise<void> => {
      // Only the beginning of this batch differs from a hole.
      for (; lastIndex < 100; lastIndex++) await write(appending(lastIndex + 1, endingInZeros));
    };
    await assert.rejects(fill(), { code: 'DISK_FULL' });
    const image = simulatedFiles(seededRandom(1));
    image.restore(files.contents());
    const copy = segmentWal({ path: 'copy', segmentBytes, files: image.attach(disk) });
    const cuts: unknown[] = [];
    const { partitions } = await copy.open({ cut: (end) => cuts.push(end), damaged() {} });
    assert.deepEqual([partitions[0]?.lastIndex, cuts], [lastIndex, []]);
    await wal.close();
    await wal.open();
    for (let term = 1; term < 50; term++) await write(voting(term));
    disk.isFull = false;
    await write(appending(lastIndex + 1, long));
    await wal.close();
    const [stored] = (await wal.open()).partitions;
    assert.deepEqual([stored?.lastIndex, stored?.hardState.term], [lastIndex + 1, 49]);
    assert.ok(files.contents().has(reserveName), 'the reserve is made again');
    await wal.close();
  }
});

test('a cleaner that a refused batch has started writes nothing into a sealed segment', async () => {
  const { files, wal, write } = await openOnCountingDisk();
  let index = 0;
  // With a spare file, the later dead segments wait.
  while (index < 28) await write(appending(++index, long));
  await write(compacting(index));
  const next = '0000000005.segment';
  while (files.contents().get(next)?.[8] !== 5) await write(appending(++index, long));
  await wal.close();
  // A power cut has taken the first batch of the next segment.
  files.restore(new Map([...files.contents(), [next, new Uint8Array(segmentBytes)]]));
  await wal.open();
  files.capacityBytes = files.usedBytes() + segmentBytes;
  await assert.rejects(write(appending(index, long)), { code: 'DISK_FULL' });
  await setImmediate();
  await wal.close();
  assert.ok(!files.contents().has('0000000003.segment'), 'the cleaner has run');
  assert.equal((await wal.open()).partitions[0]?.lastIndex, index - 1);
  await wal.close();
});

test('the cleaner and the votes leave a segment whose hole a full disk has refused (slow)', async () => {
  // The last batch ends at every place near the end of a block.
  for (let byteCount = 100; byteCount < 4_196; byteCount += 24) {
    const { disk, files, wal, write } = await openOnCountingDisk();
    for (let index = 1; index <= 26; index++) await write(appending(index, long));
    await write(appending(27, long.subarray(0, byteCount)));
    await write(compacting(27));
    await wal.close();
    // Without a spare file, the next batch has nowhere to go, and the dead segments wait no longer.
    await files.attach(disk).remove(spareName);
    await wal.open();
    disk.isFull = true;
    await assert.rejects(write(appending(28, long)), { code: 'DISK_FULL' });
    await write(voting(1));
    await wal.close();
    assert.equal((await wal.open()).partitions[0]?.hardState.term, 1);
    await wal.close();
  }
});

test('damage to the last batch is found, although a full disk refused the mark of the close', async () => {
  const { disk, files, wal, write } = await openOnCountingDisk();
  for (let index = 1; index <= 9; index++) await write(appending(index, long));
  const name = '0000000002.segment';
  const usedBytes = (): number =>
    must(files.contents().get(name), 'it is written').subarray(0, 32_768).lastIndexOf(1) + 1;
  // The last batch ends with its block.
  const overheadBytes = usedBytes() - long.byteLength;
  await write(appending(10, long.subarray(0, 12_288 - 8 - usedBytes() - overheadBytes)));
  disk.isFull = true;
  await wal.close();
  assert.ok(usedBytes() > 12_288 - 40 && usedBytes() <= 12_288, `${usedBytes()} bytes`);
  files.flipBit({ name, offset: 12_000, bit: 1 });
  await assert.rejects(wal.open(), { code: 'WAL_CORRUPT' });
});
