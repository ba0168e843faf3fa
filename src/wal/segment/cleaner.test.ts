// The files of a segment store follow its live log: under any load, when idle, and on a full disk.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { compactionPart } from '../../../test/support/lasting-logs.ts';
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
async function openLog(isLasting = false) {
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
  if (isLasting) wal._allowLastingLogs?.();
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
    /** Removes the first entries of a log. */
    async trim(id: number, count: number) {
      const { compacted, last } = logOf(id);
      await write(id, [compactionPart(id, compacted + count)]);
      logs.set(id, { compacted: compacted + count, last });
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

/** Runs a test without and with lasting logs, which change the choice of the segment to free. */
function testBothWays(name: string, run: (isLasting: boolean) => Promise<void>): void {
  test(name, () => run(false));
  test(`with lasting logs, ${name}`, () => run(true));
}

/** A log whose oldest segments are wholly live, followed by `deadCount` that are about to die. */
async function behindQuietPartition(liveCount: number, deadCount: number, isLasting = false) {
  const log = await openLog(isLasting);
  for (let count = 0; count < 4 * liveCount; count++) await log.append(2, 4);
  for (let count = 0; count < 4 * deadCount; count++) await log.append(1, 4);
  return log;
}

for (const seed of seedsOf(4, 200)) {
  testBothWays(
    `large batches beside quiet partitions fit on a disk of the documented size (seed ${seed}) (slow)`,
    async (isLasting) => {
      const random = seededRandom(seed);
      const log = await openLog(isLasting);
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
    },
  );
}

testBothWays('a compaction frees the space although no batch follows it', async (isLasting) => {
  const log = await behindQuietPartition(2, 20, isLasting);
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

testBothWays('batches leave the cleaner the room to copy a segment', async (isLasting) => {
  const log = await behindQuietPartition(2, 2, isLasting);
  await log.rest();
  log.files.capacityBytes = log.files.usedBytes() + freeBytesMin + segmentBytes - 1;
  await assert.rejects(log.append(1, 1), { code: 'DISK_FULL' });
  await log.checkAfterRestart();
});

testBothWays(
  'a store that has filled its disk frees itself, if the disk has room for one segment',
  async (isLasting) => {
    const log = await behindQuietPartition(3, 20, isLasting);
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
  },
);

testBothWays(
  'an idle store comes to rest although copying cannot free its dead space',
  async (isLasting) => {
    const log = await openLog(isLasting);
    // Metadata counts as dead, and must be copied again and again.
    for (let count = 0; count < 24; count++) {
      const meta = new Map([[`key ${count}`, new Uint8Array(10_000)]]);
      await log.wal.write({ writes: [], meta, sync: true });
    }
    await log.rest();
    await log.wal.close();
    assert.equal((await log.wal.open()).meta.size, 24);
    await log.wal.close();
  },
);

/** Too little of it is dead for a disk with ample space. */
async function withFewDeadFiles(isLasting = false) {
  const log = await behindQuietPartition(12, 6, isLasting);
  await log.compact(1);
  await log.rest();
  assert.ok(log.files.contents().has('0000000001.segment'));
  return log;
}

testBothWays('dead files are freed before the disk refuses a batch (slow)', async (isLasting) => {
  const log = await withFewDeadFiles(isLasting);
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

testBothWays(
  'a batch that is too large for the disk has the dead files freed',
  async (isLasting) => {
    const log = await withFewDeadFiles(isLasting);
    log.leaveRoom(3 * segmentBytes);
    await assert.rejects(log.append(1, 64), { code: 'DISK_FULL' });
    await log.rest();
    await log.append(1, 64);
    await log.checkAfterRestart();
  },
);

testBothWays(
  'a snapshot that is too large for the disk has the dead files freed',
  async (isLasting) => {
    const log = await withFewDeadFiles(isLasting);
    log.leaveRoom(3 * segmentBytes);
    await assert.rejects(log.storeSnapshot(2 * smallSnapshotBytes), { code: 'DISK_FULL' });
    await log.append(1, 1);
    await log.rest();
    await log.storeSnapshot(2 * smallSnapshotBytes);
  },
);

testBothWays(
  'a disk that refuses entries takes a small snapshot and its base',
  async (isLasting) => {
    const log = await behindQuietPartition(0, 6, isLasting);
    await log.rest();
    log.leaveRoom(-2 * segmentBytes);
    await assert.rejects(log.append(1, 1), { code: 'DISK_FULL' });
    await assert.rejects(log.storeSnapshot(smallSnapshotBytes), { code: 'DISK_FULL' });
    await log.storeSnapshot(smallSnapshotBytes / 2);
    await log.compact(1, new Uint8Array(100));
    await log.rest();
    await log.append(1, 1);
    await log.checkAfterRestart();
  },
);

testBothWays(
  'a store that refuses batches comes to rest although copying cannot free its dead space',
  async (isLasting) => {
    const log = await openLog(isLasting);
    for (let count = 0; count < 24; count++) {
      const meta = new Map([[`key ${count}`, new Uint8Array(10_000)]]);
      await log.wal.write({ writes: [], meta, sync: true });
    }
    await log.rest();
    log.leaveRoom(-8 * segmentBytes);
    await assertRefusalsAreFree(log);
  },
);

testBothWays('a full store without a dead file copies nothing', async (isLasting) => {
  const log = await behindQuietPartition(6, 0, isLasting);
  await log.rest();
  log.leaveRoom(-2 * segmentBytes);
  const { stepCount } = log.disk;
  await assert.rejects(log.append(1, 1), { code: 'DISK_FULL' });
  await log.rest();
  assert.equal(log.disk.stepCount, stepCount);
  await log.wal.close();
});

testBothWays('a store does not try again and again to copy what cannot fit', async (isLasting) => {
  const log = await withFewDeadFiles(isLasting);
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

testBothWays(
  'after a sync of the cleaner has failed, nothing is synced any more',
  async (isLasting) => {
    const log = await behindQuietPartition(0, 10, isLasting);
    await log.compact(1);
    const { syncCount } = log.disk;
    log.disk.failingStep = 'sync';
    await assert.rejects(log.append(1, 1), { code: 'WAL_FAILED' });
    await log.wal.close();
    assert.equal(log.disk.syncCount, syncCount + 1);
  },
);

/** What a lasting log does for every twelve short-lived entries, and how often it may be copied. */
const lastingLoads = {
  rests: { appendedCount: 0, trimmedCount: 0, copiesMax: 0.1 },
  'grows among short-lived entries': { appendedCount: 1, trimmedCount: 0, copiesMax: 3 },
  'is trimmed as it grows': { appendedCount: 1, trimmedCount: 1, copiesMax: 3 },
};
for (const [what, { appendedCount, trimmedCount, copiesMax }] of Object.entries(lastingLoads)) {
  test(`a lasting log that ${what} is seldom copied, and the files keep their bound (slow)`, async () => {
    const log = await behindQuietPartition(20, 0, true);
    const [keptCount, roundCount] = [20 * 16, 600];
    for (let round = 0; round < roundCount; round++) {
      for (let count = 0; count < 3; count++) await log.append(1, 4);
      if (appendedCount > 0) await log.append(2, appendedCount);
      if (trimmedCount > 0) await log.trim(2, trimmedCount);
      assert.ok(log.files.usedBytes() <= boundFor(log.liveBytes()), `round ${round}`);
      await log.compact(1);
    }
    const lastingCount = keptCount + roundCount * appendedCount;
    const copiedCount = log.wal.stats().bytesWritten / entryBytes - log.wal.stats().entryCount;
    assert.ok(copiedCount <= copiesMax * lastingCount, `${copiedCount / lastingCount} times`);
    await log.checkAfterRestart();
  });
}

test('a sweep leaves the full segments of a lasting log where they are (slow)', async () => {
  const log = await openLog(true);
  // Each segment ends with the unused space of an entry.
  for (let count = 0; count < 200; count++) await log.append(2, 3);
  for (let count = 0; count < 24; count++) await log.append(1, 4);
  await log.rest();
  log.leaveRoom(segmentBytes);
  const { bytesWritten } = log.wal.stats();
  await log.compact(1);
  await log.rest();
  await log.append(1, 1);
  assert.ok(log.wal.stats().bytesWritten - bytesWritten < 2 * segmentBytes);
  await log.checkAfterRestart();
});

test('segments full of metadata do not keep a store with lasting logs from freeing others (slow)', async () => {
  const log = await openLog(true);
  for (let count = 0; count < 100; count++) {
    const meta = new Map([[`key ${count}`, new Uint8Array(3_000)]]);
    await log.wal.write({ writes: [], meta, sync: true });
  }
  for (let round = 0; round < 100; round++) {
    await log.append(2, 1);
    await log.append(1, 12);
    await log.compact(1);
  }
  await log.rest();
  assert.ok(log.files.contents().has('0000000002.segment'));
  assert.ok(log.files.usedBytes() <= boundFor(log.liveBytes() + 100 * 3_000));
  await log.checkAfterRestart();
});
