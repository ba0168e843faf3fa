// The files of a segment store follow its live log: under any load, when idle, and on a full disk.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { seedsOf } from '../../../test/support/test-size.ts';
import { isKommanderError } from '../../base/errors.ts';
import { seededRandom } from '../../base/random.ts';
import type { PartitionWrite } from '../../ports/wal.ts';
import { EntryKind } from '../../raft/types.ts';
import { laidOut, membersOf, numbered } from '../../testing/contracts/wal/model.ts';
import {
  type FileStep,
  simulatedFiles,
} from '../../testing/simulation/platform/simulated-files.ts';
import { segmentWal } from '../segment.ts';
import { freeBytesMin, smallSnapshotBytes } from './room.ts';

const segmentBytes = 65_536;
/** An entry with its headers takes a sixteenth of a segment. */
const entryBytes = 4_096;
const payload = { kind: EntryKind.normal, bytes: new Uint8Array(entryBytes - 160).fill(1) };

/** The bound of the manual. */
function boundFor(liveBytes: number): number {
  return 2 * liveBytes + 8 * segmentBytes;
}

/** A store on a disk whose every step takes a turn of the event loop. */
async function openLog() {
  const disk = {
    isDead: false,
    stepCount: 0,
    syncCount: 0,
    failingStep: undefined as FileStep | undefined,
    async beforeStep(step: FileStep) {
      disk.stepCount += 1;
      await setImmediate();
      if (step === 'sync') disk.syncCount += 1;
      if (step === disk.failingStep) throw new Error('the disk is broken');
    },
    async afterStep() {},
  };
  const files = simulatedFiles(seededRandom(1));
  const snapshotFiles = simulatedFiles(seededRandom(1)).attach(disk);
  const options = { path: 'simulated', segmentBytes, snapshotFiles };
  const wal = segmentWal({ ...options, files: files.attach(disk) });
  await wal.open();
  const logs = new Map<number, { compacted: number; last: number }>();
  const logOf = (id: number) => logs.get(id) ?? { compacted: 0, last: 0 };
  const nothing = { hardState: undefined, base: undefined, compactThroughIndex: undefined };
  const write = (partitionId: number, parts: readonly Partial<PartitionWrite>[]) => {
    const writes = parts.map((part) => ({
      ...nothing,
      partitionId,
      resetLog: false,
      entries: [],
      ...part,
    }));
    return wal.write({ writes, meta: new Map(), sync: true });
  };
  return {
    disk,
    files,
    wal,
    liveBytes: () =>
      entryBytes * [...logs.values()].reduce((sum, log) => sum + log.last - log.compacted, 0),
    /** Writes one batch, with a run for each entry. */
    async append(id: number, count: number) {
      const { compacted, last } = logOf(id);
      const runOf = (_: unknown, at: number) => ({
        entries: numbered(laidOut([payload]), { index: last + at + 1, term: 1 }),
      });
      await write(id, Array.from({ length: count }, runOf));
      logs.set(id, { compacted, last: last + count });
    },
    async compact(id: number, data?: Uint8Array) {
      const { last: index } = logOf(id);
      const base = { index, term: 1, confState: membersOf([1]), data };
      await write(id, [{ base, compactThroughIndex: index }]);
      logs.set(id, { compacted: index, last: index });
    },
    async storeSnapshot(byteCount: number) {
      const writer = await wal.snapshots.create('state');
      await writer.append(new Uint8Array(byteCount));
      await writer.finish();
    },
    /** Leaves the disk so much more than the store keeps free. */
    leaveRoom(bytes: number) {
      files.capacityBytes = files.usedBytes() + freeBytesMin + segmentBytes + bytes;
    },
    /** Waits until the store has stopped using the disk. */
    async rest() {
      const lastStep = disk.stepCount + 20_000;
      for (let before = -1; before !== disk.stepCount;) {
        assert.ok(disk.stepCount < lastStep, 'an idle store comes to rest');
        before = disk.stepCount;
        for (let turn = 0; turn < 3; turn++) await setImmediate();
      }
    },
    async checkAfterRestart() {
      await wal.close();
      await wal.open();
      for (const [partitionId, { compacted, last }] of logs) {
        if (last === compacted) continue;
        const range = {
          partitionId,
          fromIndex: compacted + 1,
          endIndex: last + 1,
          bytesMax: Infinity,
        };
        assert.equal((await wal.read(range)).length, last - compacted);
      }
      await wal.close();
    },
  };
}

/** A log whose oldest segments are wholly live, followed by `deadCount` that are about to die. */
async function behindQuietPartition(liveCount: number, deadCount: number) {
  const log = await openLog();
  for (let count = 0; count < 4 * liveCount; count++) await log.append(2, 4);
  for (let count = 0; count < 4 * deadCount; count++) await log.append(1, 4);
  return log;
}

for (const seed of seedsOf(4, 200)) {
  test(`large batches beside quiet partitions fit on a disk of the documented size (seed ${seed}) (slow)`, async () => {
    const random = seededRandom(seed);
    const log = await openLog();
    for (let count = 20 + random.below(60); count > 0; count--)
      await log.append(2 + random.below(3), 1 + random.below(8));
    const batchCountMax = 4 + random.below(12);
    const liveBytesMax = log.liveBytes() + 4 * batchCountMax * entryBytes;
    log.files.capacityBytes = boundFor(liveBytesMax) + segmentBytes + freeBytesMin;
    for (let count = 1; count <= 200; count++) {
      await log.append(1, 1 + random.below(batchCountMax));
      if (count % 4 === 0) await log.compact(1);
      assert.ok(log.files.usedBytes() <= boundFor(liveBytesMax), `batch ${count}`);
    }
    await log.rest();
    assert.ok(log.files.usedBytes() <= boundFor(log.liveBytes()));
    await log.checkAfterRestart();
  });
}

test('a compaction frees the space although no batch follows it', async () => {
  const log = await behindQuietPartition(2, 20);
  await log.compact(1);
  await log.rest();
  assert.ok(log.files.usedBytes() <= boundFor(log.liveBytes()), `${log.files.usedBytes()} bytes`);
  await log.checkAfterRestart();
});

test('a batch waits for its share of the cleaning, and not for all of it', async () => {
  const log = await behindQuietPartition(12, 24);
  await log.compact(1);
  for (let count = 0; count < 8; count++) await log.append(1, 1);
  assert.ok(log.files.contents().has('0000000004.segment'));
  await log.checkAfterRestart();
});

test('batches leave the cleaner the room to copy a segment', async () => {
  const log = await behindQuietPartition(2, 2);
  await log.rest();
  log.files.capacityBytes = log.files.usedBytes() + freeBytesMin + segmentBytes - 1;
  await assert.rejects(log.append(1, 1), { code: 'DISK_FULL' });
  await log.checkAfterRestart();
});

test('a store that has filled its disk frees itself, if the disk has room for one segment', async () => {
  const log = await behindQuietPartition(3, 20);
  await log.compact(1);
  await log.wal.close();
  log.files.capacityBytes = log.files.usedBytes() + segmentBytes;
  await log.wal.open();
  await assert.rejects(
    log.append(1, 1),
    (error) => isKommanderError(error, 'DISK_FULL') && /needs \d+/.test(error.message),
  );
  await log.rest();
  assert.ok(log.files.usedBytes() <= boundFor(log.liveBytes()), `${log.files.usedBytes()} bytes`);
  await log.checkAfterRestart();
});

test('an idle store comes to rest although copying cannot free its dead space', async () => {
  const log = await openLog();
  // Metadata counts as dead, and must be copied again and again.
  for (let count = 0; count < 24; count++) {
    const meta = new Map([[`key ${count}`, new Uint8Array(10_000)]]);
    await log.wal.write({ writes: [], meta, sync: true });
  }
  await log.rest();
  await log.wal.close();
  assert.equal((await log.wal.open()).meta.size, 24);
  await log.wal.close();
});

/** Too little of it is dead for a disk with ample space. */
async function withFewDeadFiles() {
  const log = await behindQuietPartition(12, 6);
  await log.compact(1);
  await log.rest();
  assert.ok(log.files.contents().has('0000000001.segment'));
  return log;
}

test('dead files are freed before the disk refuses a batch (slow)', async () => {
  const log = await withFewDeadFiles();
  log.leaveRoom(2 * segmentBytes);
  for (let count = 0; count < 200; count++) {
    await log.append(1, 2);
    if (count % 8 === 0) await log.compact(1);
    await log.rest();
  }
  await log.checkAfterRestart();
});

test('a sweep takes no room from batches, while it runs or afterwards (slow)', async () => {
  // The last segment is filled to every degree.
  for (let entryCount = 0; entryCount < 16; entryCount++) {
    const log = await withFewDeadFiles();
    for (let count = 0; count < entryCount; count++) await log.append(1, 1);
    await log.rest();
    log.leaveRoom(segmentBytes / 2);
    const meta = new Map([['key', new Uint8Array(1)]]);
    const { stepCount } = log.disk;
    for (let count = 0; count < 6; count++) {
      await log.append(1, 1);
      // The sweep gets on, by a different number of steps each time.
      for (let turn = 0; turn < 4 * count; turn++)
        await log.wal.write({ writes: [], meta, sync: false });
    }
    await log.rest();
    assert.ok(log.disk.stepCount > stepCount && !log.files.contents().has('0000000001.segment'));
    await log.append(1, 1);
    await log.checkAfterRestart();
  }
});

test('a batch that is too large for the disk has the dead files freed', async () => {
  const log = await withFewDeadFiles();
  log.leaveRoom(3 * segmentBytes);
  await assert.rejects(log.append(1, 64), { code: 'DISK_FULL' });
  await log.rest();
  await log.append(1, 64);
  await log.checkAfterRestart();
});

test('a snapshot that is too large for the disk has the dead files freed', async () => {
  const log = await withFewDeadFiles();
  log.leaveRoom(3 * segmentBytes);
  await assert.rejects(log.storeSnapshot(2 * smallSnapshotBytes), { code: 'DISK_FULL' });
  await log.append(1, 1);
  await log.rest();
  await log.storeSnapshot(2 * smallSnapshotBytes);
});

test('a disk that refuses entries takes a small snapshot and its base', async () => {
  const log = await behindQuietPartition(0, 6);
  await log.rest();
  log.leaveRoom(-2 * segmentBytes);
  await assert.rejects(log.append(1, 1), { code: 'DISK_FULL' });
  await assert.rejects(log.storeSnapshot(smallSnapshotBytes), { code: 'DISK_FULL' });
  await log.storeSnapshot(smallSnapshotBytes / 2);
  await log.compact(1, new Uint8Array(100));
  await log.rest();
  await log.append(1, 1);
  await log.checkAfterRestart();
});

test('a store that refuses batches comes to rest although copying cannot free its dead space', async () => {
  const log = await openLog();
  for (let count = 0; count < 24; count++) {
    const meta = new Map([[`key ${count}`, new Uint8Array(10_000)]]);
    await log.wal.write({ writes: [], meta, sync: true });
  }
  await log.rest();
  log.leaveRoom(-8 * segmentBytes);
  await assertRefusalsAreFree(log);
});

test('a full store without a dead file copies nothing', async () => {
  const log = await behindQuietPartition(6, 0);
  await log.rest();
  log.leaveRoom(-2 * segmentBytes);
  const { stepCount } = log.disk;
  await assert.rejects(log.append(1, 1), { code: 'DISK_FULL' });
  await log.rest();
  assert.equal(log.disk.stepCount, stepCount);
  await log.wal.close();
});

test('a store does not try again and again to copy what cannot fit', async () => {
  const log = await withFewDeadFiles();
  await log.wal.close();
  const { files } = log;
  // Only the segments stay, and the last of them is too short for the oldest.
  const isSegment = ([, bytes]: [string, Uint8Array]): boolean => bytes.includes(1);
  files.restore(new Map([...files.contents()].filter(isSegment)));
  await log.wal.open();
  files.capacityBytes = files.usedBytes() + entryBytes;
  await assertRefusalsAreFree(log);
});

/** After the first refused batch, further ones cause no work. */
async function assertRefusalsAreFree(log: Awaited<ReturnType<typeof openLog>>): Promise<void> {
  const stepCounts = new Set<number>();
  for (let count = 0; count < 4; count++) {
    await assert.rejects(log.append(1, 1), { code: 'DISK_FULL' });
    await log.rest();
    stepCounts.add(log.disk.stepCount);
  }
  assert.equal(stepCounts.size, 1);
  await log.checkAfterRestart();
}

test('after a sync of the cleaner has failed, nothing is synced any more', async () => {
  const log = await behindQuietPartition(0, 10);
  await log.compact(1);
  const { syncCount } = log.disk;
  log.disk.failingStep = 'sync';
  await assert.rejects(log.append(1, 1), { code: 'WAL_FAILED' });
  await log.wal.close();
  assert.equal(log.disk.syncCount, syncCount + 1);
});
