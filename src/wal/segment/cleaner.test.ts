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
import { freeBytesMin } from './room.ts';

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
  const wal = segmentWal({ path: 'simulated', segmentBytes, files: files.attach(disk) });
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
    async compact(id: number) {
      const { last: index } = logOf(id);
      const base = { index, term: 1, confState: membersOf([1]), data: undefined };
      await write(id, [{ base, compactThroughIndex: index }]);
      logs.set(id, { compacted: index, last: index });
    },
    /** Waits until the store has stopped using the disk. */
    async rest() {
      const lastStep = disk.stepCount + 20_000;
      for (let before = -1; before !== disk.stepCount; ) {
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

test('after a sync of the cleaner has failed, nothing is synced any more', async () => {
  const log = await behindQuietPartition(0, 10);
  await log.compact(1);
  const { syncCount } = log.disk;
  log.disk.failingStep = 'sync';
  await assert.rejects(log.append(1, 1), { code: 'WAL_FAILED' });
  await log.wal.close();
  assert.equal(log.disk.syncCount, syncCount + 1);
});
