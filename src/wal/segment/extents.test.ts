// A large index has extents in place of runs. It gives the same entries, whatever happens to the
// runs of an extent, to its footer or to its segment.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import {
  assertEntries,
  churnParts,
  compactionPart,
  runPart,
  writeToBoth,
} from '../../../test/support/lasting-logs.ts';
import { must } from '../../base/assert.ts';
import { seededRandom } from '../../base/random.ts';
import type { PartitionWrite } from '../../ports/wal.ts';
import { contentsOf, emptyModel } from '../../testing/contracts/wal/model.ts';
import {
  type FileStep,
  simulatedFiles,
} from '../../testing/simulation/platform/simulated-files.ts';
import { segmentWal } from '../segment.ts';
import { segmentName } from './names.ts';
import { findStore } from './open.ts';
import { freeBytesMin } from './room.ts';
import { readTrailer, trailerBytes } from './summary.ts';

const segmentBytes = 65_536;
/** Partition 9 has so many runs. Each has its own term, so they keep the index large. */
const plainCount = 1_100;

/** A store with a large index. Partition 1 begins in a sealed segment, with `runCount` runs. */
async function openLog(runCount = 150) {
  const files = simulatedFiles(seededRandom(1));
  const disk = {
    isDead: false,
    async beforeStep(_step: FileStep, _growthBytes: number) {},
    async afterStep() {},
  };
  const wal = segmentWal({ path: 'simulated', segmentBytes, files: files.attach(disk) });
  wal._allowLastingLogs?.();
  const damagedIds: number[] = [];
  await wal.open({ damaged: (id) => void damagedIds.push(id) });
  let nextId = 100;
  const log = {
    ...{ files, disk, wal, damagedIds, model: emptyModel(), name: '' },
    async write(writes: readonly PartitionWrite[]) {
      log.model = await writeToBoth(wal, log.model, { writes, meta: new Map(), sync: true });
      await setImmediate();
    },
    /** Writes runs of two entries. */
    async append(id: number, count: number) {
      for (let done = 0; done < count; done += 50) {
        const runOf = (_: unknown, at: number) =>
          runPart(id, { index: 1 + 2 * (done + at), count: 2 });
        await log.write(Array.from({ length: Math.min(50, count - done) }, runOf));
      }
    },
    /** Fills a segment, of which half stays. */
    async dilute() {
      await log.write([
        runPart(nextId++, { index: 1, payloadBytes: 30_000 }),
        ...churnParts(log.model, 30_000),
      ]);
    },
    /** Makes the cleaner free the segment of partition 1, if it can. */
    async clean() {
      for (let count = 0; count < 40 && files.contents().has(log.name); count++) await log.dilute();
    },
    async restart() {
      await assertEntries(wal, log.model);
      await wal.close();
      assert.deepEqual(await wal.open(), contentsOf(log.model));
      await assertEntries(wal, log.model);
    },
    /** Flips a bit in every run of partition 1 in the footer. */
    damageFooter() {
      const bytes = must(files.contents().get(log.name), 'it is there');
      const trailer = readTrailer(bytes.slice(-trailerBytes), Number.parseInt(log.name, 10));
      const { offset, byteLength } = must(trailer, 'it is sealed');
      // The offset of a run, which then is that of no record.
      const at = Buffer.from(bytes).indexOf(Uint8Array.of(3, 1, 2), offset) + 3;
      assert.ok(at > offset && at < offset + byteLength);
      files.flipBit({ name: log.name, offset: at, bit: 3 });
    },
  };
  for (let done = 0; done < plainCount; done += 50) {
    const terms = Array.from({ length: 50 }, (_, at) => done + at + 1);
    await log.write(terms.map((term) => runPart(9, { index: term, term })));
  }
  await log.write(churnParts(log.model, 60_000));
  await log.write(churnParts(log.model, 10_000));
  await log.append(1, runCount);
  await log.dilute();
  const { runs } = await indexOf(log, 1);
  log.name = segmentName(must(runs.columns.segmentNumber[0], 'it has runs'));
  return log;
}

/** The index of a partition if the store were opened now. */
async function indexOf({ files }: { files: ReturnType<typeof simulatedFiles> }, id: number) {
  const copy = simulatedFiles(seededRandom(1));
  copy.restore(files.contents());
  const owner = { isDead: false, async beforeStep() {}, async afterStep() {} };
  const { partitions } = await findStore(copy.attach(owner));
  return must(
    partitions.find(({ stored }) => stored.partitionId === id),
    'it is stored',
  );
}

function rangeOf(fromIndex: number, endIndex: number, bytesMax = Number.POSITIVE_INFINITY) {
  return { partitionId: 1, fromIndex, endIndex, bytesMax };
}

test('the index of a long log has few elements, while it is written and when it is opened', async () => {
  const log = await openLog(5_000);
  assert.ok((await indexOf(log, 1)).runs.columns.firstIndex.length < 5_000 / 10);
  let readCount = 0;
  await log.wal.read(rangeOf(1, 2));
  log.disk.beforeStep = async () => {
    readCount += 1;
  };
  await log.wal.read(rangeOf(1, 2));
  assert.equal(readCount, 2, 'the footer and the run');
  await log.restart();
});

test('a read may begin and end anywhere in an extent', async () => {
  const log = await openLog();
  for (let from = 1; from <= 300; from += 7) {
    for (const [count, bytesMax] of [
      [1, 1_000],
      [90, 1_000],
      [90, 0],
      [90, 100],
    ] as const) {
      const end = Math.min(301, from + count);
      const length = Math.min(end - from, Math.max(1, Math.floor(bytesMax / 8)));
      const entries = await log.wal.read(rangeOf(from, end, bytesMax));
      assert.deepEqual(
        entries.map(({ index }) => index),
        Array.from({ length }, (_, at) => from + at),
      );
    }
  }
});

const changes: Record<string, readonly PartitionWrite[]> = {
  'stays whole': [],
  'is compacted inside a run': [compactionPart(1, 101)],
  'is compacted between two runs': [compactionPart(1, 102)],
  'is overwritten inside a run': [runPart(1, { index: 102, payloadBytes: 9 })],
  'is overwritten between two runs': [runPart(1, { index: 103, term: 2 })],
};
for (const [what, writes] of Object.entries(changes)) {
  test(`an extent that ${what} is read, copied and opened`, async () => {
    for (const isRestarted of [false, true]) {
      const log = await openLog();
      await log.write(writes);
      await (isRestarted ? log.restart() : assertEntries(log.wal, log.model));
      await log.clean();
      assert.ok(!log.files.contents().has(log.name));
      await log.restart();
    }
  });
}

test('a store opens in which the cleaner has copied only a part of an extent', async () => {
  const log = await openLog();
  await log.write([runPart(1, { index: 290, payloadBytes: 9 })]);
  const bytes = must(log.files.contents().get(log.name), 'it is there');
  // The cleaner stops at this run, in the middle of an extent.
  const payload = new Uint8Array(8).fill(102);
  const flip = { name: log.name, offset: Buffer.from(bytes).indexOf(payload), bit: 0 };
  log.files.flipBit(flip);
  await log.clean();
  assert.deepEqual(log.damagedIds, [1]);
  log.files.flipBit(flip);
  await log.restart();
  await log.clean();
  assert.ok(!log.files.contents().has(log.name));
  await log.restart();
});

test('damage to the footer of an open store loses nothing', async () => {
  const log = await openLog();
  log.damageFooter();
  await assertEntries(log.wal, log.model);
  await log.clean();
  assert.ok(!log.files.contents().has(log.name));
  await log.restart();
});

test('damage to the footer and a record is reported, and the segment stays', async () => {
  const log = await openLog();
  log.damageFooter();
  const bytes = must(log.files.contents().get(log.name), 'it is there');
  const offset = Buffer.from(bytes).indexOf(new Uint8Array(8).fill(200));
  log.files.flipBit({ name: log.name, offset, bit: 0 });
  await assert.rejects(log.wal.read(rangeOf(1, 2)), { code: 'WAL_CORRUPT' });
  await log.clean();
  assert.ok(log.files.contents().has(log.name));
  assert.deepEqual(log.damagedIds, [1]);
});

test('a segment is not removed between the read of its footer and that of the runs', async () => {
  const log = await openLog();
  await log.wal.read(rangeOf(1, 2));
  const { promise, resolve } = Promise.withResolvers<void>();
  log.disk.beforeStep = () => promise;
  const reading = log.wal.read(rangeOf(1, 301));
  log.disk.beforeStep = async (step) => (step === 'read' ? setImmediate() : undefined);
  // On a disk that is nearly full, no dead segment is left to wait.
  log.files.capacityBytes = log.files.usedBytes() + freeBytesMin + 2 * segmentBytes;
  await log.write([compactionPart(1, 300), compactionPart(9, plainCount, plainCount)]);
  resolve();
  assert.equal((await reading).length, 300);
  await setImmediate();
  assert.ok(!log.files.contents().has(log.name));
});

test('a long read that a compaction overtakes gives its first entries, and reports no damage', async () => {
  const log = await openLog();
  const reading = log.wal.read({ ...rangeOf(1, plainCount + 1), partitionId: 9 });
  const { promise, resolve } = Promise.withResolvers<void>();
  log.disk.beforeStep = async (step) => (step === 'read' ? promise : undefined);
  await log.write([compactionPart(9, plainCount, plainCount)]);
  resolve();
  assert.ok((await reading).length < plainCount);
});
