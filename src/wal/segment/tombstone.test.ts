// Segments are removed from between others: nothing that they replaced comes back, and the loss of
// a file or a batch still shows, to `open` and to `wal verify` alike.

import assert from 'node:assert/strict';
import { readdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { crc32 } from 'node:zlib';
import {
  assertEntries,
  churnParts,
  compactionPart,
  lastingBatch,
  runPart,
  writeToBoth,
} from '../../../test/support/lasting-logs.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { seedsOf } from '../../../test/support/test-size.ts';
import { must } from '../../base/assert.ts';
import { writeUint32 } from '../../base/bytes.ts';
import { seededRandom } from '../../base/random.ts';
import { withClosedStore } from '../../offline/stores/engines.ts';
import { type PartitionWrite, partitionWrite, type Wal, type WalBatch } from '../../ports/wal.ts';
import { contentsOf, emptyModel, type WalModel } from '../../testing/contracts/wal/model.ts';
import {
  type FileStep,
  simulatedFiles,
} from '../../testing/simulation/platform/simulated-files.ts';
import { copyStore } from '../closed/store-copy.ts';
import { surveyStore } from '../closed/store-survey.ts';
import { claimStoreDirectory } from '../directory/store-directory.ts';
import { durableWal } from '../durable.ts';
import { lazyWal } from '../lazy-wal.ts';
import { memoryWal } from '../memory.ts';
import { segmentWal } from '../segment.ts';
import { segmentName, segmentNumberOf, tombstoneName, tombstoneRangeOf } from './names.ts';
import { readSegmentStore } from './reader.ts';
import { tryReadRecord } from './record.ts';
import { decodeTombstone, encodeTombstone, type Tombstone } from './tombstone.ts';

const segmentBytes = 65_536;

type Contents = Map<string, Uint8Array>;

/** An open store with lasting logs, and its model. */
async function openLog(contents: Contents = new Map()) {
  const files = simulatedFiles(seededRandom(1), 'lost');
  files.restore(contents);
  const disk = {
    isDead: false,
    onStep(_step: FileStep, _growthBytes: number): void {},
    beforeStep: async (step: FileStep, growthBytes: number) => disk.onStep(step, growthBytes),
    async afterStep() {},
  };
  const wal = segmentWal({ path: 'simulated', segmentBytes, files: files.attach(disk) });
  wal._allowLastingLogs?.();
  await wal.open();
  const log = {
    files,
    disk,
    wal,
    model: emptyModel(),
    /** No step of this disk takes a turn of the event loop, so the cleaner rests afterwards. */
    async writeBatch(batch: WalBatch) {
      log.model = await writeToBoth(wal, log.model, batch);
      await setImmediate();
    },
    write: (writes: readonly PartitionWrite[], meta: WalBatch['meta'] = new Map()) =>
      log.writeBatch({ writes, meta, sync: true }),
    /** Fills most of a segment with an entry that stays. */
    keep: (partitionId: number) =>
      log.write([runPart(partitionId, { index: 1, payloadBytes: 50_000 })]),
    async churn(segmentCount: number) {
      for (let count = 0; count < 3 * segmentCount; count++)
        await log.write(churnParts(log.model, 18_000));
    },
    async restart() {
      await wal.close();
      assert.deepEqual(await wal.open(), contentsOf(log.model));
      await assertEntries(wal, log.model);
    },
    contents: (): Contents =>
      new Map([...files.contents()].map(([name, bytes]) => [name, bytes.slice()])),
  };
  return log;
}

type Log = Awaited<ReturnType<typeof openLog>>;

function tombstonesIn(contents: Contents): Tombstone[] {
  return [...contents].flatMap(([name, bytes]) => {
    const range = tombstoneRangeOf(name);
    return range === undefined ? [] : [decodeTombstone(bytes, range)];
  });
}

async function readerOf(t: TestContext, contents: Contents) {
  const path = temporaryDirectory(t);
  for (const [name, bytes] of contents) await writeFile(join(path, name), bytes);
  return readSegmentStore(path);
}

async function assertReaderFinds(t: TestContext, contents: Contents, model: WalModel) {
  const copy = memoryWal();
  await copy.open();
  await copyStore((await readerOf(t, contents)).items(), copy);
  await copy.close();
  assert.deepEqual(await copy.open(), contentsOf(model));
  await assertEntries(copy, model);
}

/** Opening refuses the store and changes nothing, and the reader names the same file. */
async function assertDamaged(t: TestContext, contents: Contents, file: string): Promise<void> {
  const files = simulatedFiles(seededRandom(1));
  files.restore(contents);
  const owner = { isDead: false, async beforeStep() {}, async afterStep() {} };
  const wal = segmentWal({ path: 'simulated', segmentBytes, files: files.attach(owner) });
  await assert.rejects(wal.open(), { code: 'WAL_CORRUPT', message: new RegExp(`file ${file}`) });
  assert.deepEqual(files.contents(), contents);
  const { damages } = await surveyStore((await readerOf(t, contents)).items(), { digest: false });
  assert.ok(
    damages.some((damage) => damage.file === file),
    JSON.stringify(damages),
  );
}

test('a tombstone has these bytes', () => {
  const tombstone: Tombstone = {
    ...{ firstNumber: 2, lastNumber: 5, previousCrc: 0x1122_3344, lastCrc: 0x5566_7788 },
    ...{ lastBatch: 30, syncedBatch: 41, cuts: new Map([[7, 300]]), removedNames: ['stops'] },
  };
  const golden = [
    '8e628c8c 01000000 02000000 05000000 44332211 88776655',
    '1e00000000000000 2900000000000000 01 07 ac02 01 05 73746f7073',
  ];
  const bytes = new Uint8Array(Buffer.from(golden.join('').replaceAll(' ', ''), 'hex'));
  assert.deepEqual(encodeTombstone(tombstone), bytes);
  assert.deepEqual(decodeTombstone(bytes, tombstone), tombstone);
  const withoutCopies = encodeTombstone({ ...tombstone, syncedBatch: 30 });
  assert.throws(() => decodeTombstone(withoutCopies, tombstone), /no batch follows/);
  const later = bytes.with(4, 2);
  writeUint32(later, 0, crc32(later.subarray(4)));
  assert.throws(() => decodeTombstone(later, tombstone), /version 2/);
  assert.equal(tombstoneName(tombstone), '0000000002-0000000005.tombstone');
});

const value = new Uint8Array([1]);
/** Each undoes something of the first segment, and leaves no record that needs to be copied. */
const changes: Record<string, (log: Log) => Promise<void>> = {
  'replaced runs': (log) => log.write([runPart(1, { index: 1 }), compactionPart(1, 1)]),
  'the replaced end of a run': (log) => log.write([runPart(1, { index: 5 }), compactionPart(1, 5)]),
  'a dropped log': (log) => log.write([{ ...compactionPart(1, 0, 0), resetLog: true }]),
  'removed metadata': (log) => log.write([], new Map([['key', undefined]])),
  'an older vote': (log) =>
    log.write([partitionWrite(1, { hardState: { term: 2, votedFor: 2, commitIndex: 0 } })]),
};
for (const [what, change] of Object.entries(changes)) {
  for (const isRestarted of [false, true]) {
    const when = isRestarted ? 'after a restart' : 'by the same process';
    test(`a segment that is removed ${when} does not bring back ${what}`, async (t) => {
      const log = await openLog();
      const vote = partitionWrite(1, { hardState: { term: 1, votedFor: 1, commitIndex: 0 } });
      const runs = [1, 11].map((index) => runPart(1, { index, count: 10 }));
      await log.write([vote, ...runs], new Map([['key', value]]));
      await log.keep(2);
      await log.churn(1);
      await change(log);
      if (isRestarted) await log.restart();
      await log.churn(12);
      const [tombstone, ...others] = tombstonesIn(log.contents());
      assert.ok(tombstone?.firstNumber === 2 && tombstone.lastNumber > 5 && others.length === 0);
      await log.restart();
      await assertReaderFinds(t, log.contents(), log.model);
    });
  }
}

test('the copy of a run that stays does not bring back its replaced end', async () => {
  const log = await openLog();
  await log.write([runPart(1, { index: 1, count: 10, payloadBytes: 1_000 })]);
  await log.churn(1);
  await log.write([runPart(1, { index: 5 }), runPart(3, { index: 1, payloadBytes: 55_000 })]);
  // Sparse segments make the cleaner copy, and the entries that follow keep the copy's segment.
  for (let id = 10; log.contents().has(segmentName(1)); id++) {
    await log.write([runPart(id, { index: 1, payloadBytes: 12_000 })]);
    await log.churn(1);
  }
  for (let id = 100; id < 120; id++)
    await log.write([runPart(id, { index: 1, payloadBytes: 4_000 })]);
  await log.write([compactionPart(1, 5), compactionPart(3, 1)]);
  for (let count = 0; count < 12; count++) {
    await log.churn(1);
    await log.restart();
  }
});

test('a tombstone does not grow with appends, or with metadata that comes and goes', async () => {
  const log = await openLog();
  await log.keep(2);
  await log.churn(1);
  for (let count = 0; count < 30; count++) {
    const meta = new Map([
      [`key ${count}`, value],
      [`key ${count - 1}`, undefined],
    ]);
    await log.write([], meta);
    await log.churn(1);
  }
  const found = tombstonesIn(log.contents());
  assert.deepEqual(
    found.map(({ cuts, removedNames }) => [cuts.size, removedNames]),
    [[0, []]],
  );
  await log.restart();
});

test('the tombstone goes with the last segment before it', async () => {
  const log = await openLog();
  await log.keep(2);
  await log.churn(8);
  const before = log.contents();
  const name = tombstoneName(must(tombstonesIn(before)[0], 'there is one'));
  await log.write([compactionPart(2, 1)]);
  await log.churn(8);
  assert.deepEqual(tombstonesIn(log.contents()), []);
  await log.restart();
  // A crash has kept it from being removed.
  const reopened = await openLog(log.contents().set(name, must(before.get(name), 'it was there')));
  assert.deepEqual(tombstonesIn(reopened.contents()), []);
});

/** The files of a store just before and after its first tombstone, without a clean close. */
async function aroundFirstTombstone() {
  const log = await openLog();
  await log.keep(2);
  let before = log.contents();
  while (tombstonesIn(log.contents()).length === 0) {
    before = log.contents();
    await log.write(churnParts(log.model, 18_000));
  }
  const contents = log.contents();
  const tombstone = must(tombstonesIn(contents)[0], 'there is one');
  return { before, contents, tombstone, name: tombstoneName(tombstone), model: log.model };
}

test('a segment that its tombstone stands for is ignored, and removed after a sync', async (t) => {
  const { before, contents, model } = await aroundFirstTombstone();
  const name = segmentName(2);
  contents.set(name, must(before.get(name), 'it was there'));
  await assertReaderFinds(t, contents, model);
  const log = await openLog();
  await log.wal.close();
  log.files.restore(contents);
  const steps: FileStep[] = [];
  log.disk.onStep = (step) => void steps.push(step);
  assert.deepEqual(await log.wal.open(), contentsOf(model));
  assert.ok(!log.contents().has(name));
  // The first sync is that of the last segment, and the second that of the tombstone's name.
  assert.deepEqual(steps.filter((step) => step !== 'read').slice(0, 4), [
    'write',
    'sync',
    'sync',
    'names',
  ]);
});

test('an obsolete tombstone is removed after the segment that it stands for', async () => {
  const { before, contents, name } = await aroundFirstTombstone();
  const log = await openLog(contents);
  await log.wal.write({ writes: [compactionPart(2, 1)], meta: new Map(), sync: true });
  for (let index = 1; log.contents().has(name); index++)
    await log.write([runPart(5, { index, payloadBytes: 18_000 }), compactionPart(5, index)]);
  await log.wal.close();
  const left = log.contents().set(name, must(contents.get(name), 'it was there'));
  log.files.restore(left.set(segmentName(2), must(before.get(segmentName(2)), 'it was there')));
  log.disk.onStep = () => {
    const names = log.files.contents();
    assert.ok(names.has(name) || !names.has(segmentName(2)));
  };
  await log.wal.open();
  assert.ok(!log.contents().has(name));
});

test('a lost, damaged or misnamed tombstone is found', async (t) => {
  const { contents, name } = await aroundFirstTombstone();
  const bytes = must(contents.get(name), 'it is there');
  const without = (lost: string): Contents =>
    new Map([...contents].filter(([each]) => each !== lost));
  await assertDamaged(t, without(name), segmentName(2));
  for (const at of [0, 16, 32, bytes.byteLength - 1])
    await assertDamaged(
      t,
      without(name).set(name, bytes.with(at, (bytes[at] as number) ^ 1)),
      name,
    );
  await assertDamaged(t, without(name).set(name, new Uint8Array(0)), name);
  const wider = tombstoneName({ firstNumber: 2, lastNumber: 3 });
  await assertDamaged(t, without(name).set(wider, bytes), wider);
});

test('the loss of the segments before or after a tombstone is found', async (t) => {
  const { contents } = await aroundFirstTombstone();
  const only = (isKept: (number: number) => boolean): Contents =>
    new Map(
      [...contents].filter(
        ([name]) => !name.endsWith('.segment') || isKept(segmentNumberOf(name) ?? 0),
      ),
    );
  await assertDamaged(
    t,
    only((number) => number > 1),
    segmentName(1),
  );
  await assertDamaged(
    t,
    only((number) => number === 1),
    segmentName(3),
  );
});

test('a damaged footer before a tombstone is harmless', async (t) => {
  const { contents, model } = await aroundFirstTombstone();
  must(contents.get(segmentName(1)), 'it is there').fill(0, -8);
  await assertReaderFinds(t, contents, model);
  const log = await openLog(contents);
  log.model = model;
  await log.restart();
});

test('an older copy of the segment before a tombstone is found', async (t) => {
  const log = await openLog();
  await log.keep(2);
  const older = must(log.contents().get(segmentName(1)), 'it is there');
  await log.write([runPart(3, { index: 1 })]);
  await log.churn(8);
  await assertDamaged(t, log.contents().set(segmentName(1), older), segmentName(1));
});

test('damage to the last batch is no torn end if a segment was removed after its sync', async (t) => {
  const { contents, tombstone } = await aroundFirstTombstone();
  for (const [name, bytes] of contents) {
    const number = segmentNumberOf(name) ?? 0;
    let record = tryReadRecord(bytes, 0, number);
    while (record !== undefined && record.batchNumber !== tombstone.syncedBatch)
      record = tryReadRecord(bytes, record.endOffset, number);
    if (record === undefined) continue;
    bytes.fill(0, record.bodyOffset);
    return assertDamaged(t, contents, name);
  }
  assert.fail('the batch is stored');
});

test('a power cut at any step of a removal loses nothing', async () => {
  const first = await openLog();
  await first.keep(2);
  await first.write([runPart(1, { index: 1, payloadBytes: 30_000 })]);
  // The second segment has the only record of this vote.
  await first.write([partitionWrite(3, { hardState: { term: 2, votedFor: 2, commitIndex: 0 } })]);
  for (const index of [2, 3]) await first.write([runPart(1, { index, payloadBytes: 40_000 })]);
  await first.wal.close();
  for (let lastStep = 1, isCut = true; isCut; lastStep++) {
    const log = await openLog(first.contents());
    const batch = { writes: [compactionPart(1, 3)], meta: new Map(), sync: true };
    const model = await writeToBoth(log.wal, first.model, batch);
    let stepCount = 0;
    log.disk.beforeStep = () =>
      ++stepCount < lastStep ? Promise.resolve() : new Promise(() => {});
    await setImmediate();
    isCut = stepCount >= lastStep;
    assert.ok(isCut || tombstonesIn(log.contents()).length > 0);
    // A removal may reach the disk without the unsynced names before it.
    const names = [...log.contents().keys()];
    log.files.losePower();
    const synced = log.contents();
    const removed = new Map([...synced].filter(([name]) => names.includes(name)));
    for (const contents of [synced, removed]) {
      const reopened = await openLog(contents);
      reopened.model = model;
      await reopened.restart();
    }
  }
});

test('without a block for a tombstone, the oldest segment frees the disk', async () => {
  const log = await openLog();
  await log.write([runPart(2, { index: 1 })]);
  for (let index = 1; index <= 48; index++)
    await log.write([runPart(1, { index, payloadBytes: 15_000 })]);
  log.disk.onStep = (_, growthBytes) => {
    if (growthBytes > 0 && growthBytes < 100)
      throw Object.assign(new Error('no space left'), { code: 'ENOSPC' });
  };
  await log.write([compactionPart(1, 48)]);
  assert.ok(!log.contents().has(segmentName(2)));
  assert.deepEqual(tombstonesIn(log.contents()), []);
  await log.restart();
});

test('a damaged record keeps only its own segment from being freed', async () => {
  const log = await openLog();
  await log.write([runPart(1, { index: 1, payloadBytes: 2_000 })]);
  log.files.flipBit({ name: segmentName(1), offset: 1_000, bit: 0 });
  for (let id = 10; id < 40; id++) {
    await log.write([runPart(id, { index: 1, payloadBytes: 3_000 })]);
    await log.churn(1);
  }
  assert.ok(log.contents().has(segmentName(1)));
  assert.ok(log.files.usedBytes() < 12 * segmentBytes, `${log.files.usedBytes()} bytes`);
});

for (const seed of seedsOf(3, 300)) {
  test(`random batches beside lasting logs are found after every restart (seed ${seed}) (slow)`, async (t) => {
    const random = seededRandom(seed);
    const log = await openLog();
    for (let number = 0; number < 300; number++) {
      await log.writeBatch(lastingBatch(random, log.model, number));
      if (random.below(30) > 0) continue;
      await assertEntries(log.wal, log.model);
      await log.restart();
    }
    await log.restart();
    await assertReaderFinds(t, log.contents(), log.model);
  });
}

test('only the first tombstone raises the version of a store, which earlier releases refuse (slow)', async (t) => {
  const path = temporaryDirectory(t);
  let model = emptyModel();
  const fill = async (wal: Wal, id: number, payloadBytes: number): Promise<void> => {
    await wal.open();
    const kept = [runPart(id, { index: 1, payloadBytes: 50_000 })];
    for (let count = 0; count < 30; count++) {
      const writes = count % 15 === 0 && count > 0 ? kept : churnParts(model, payloadBytes);
      model = await writeToBoth(wal, model, { writes, meta: new Map(), sync: true });
    }
    await wal.close();
  };
  const isRaised = async (): Promise<boolean> => {
    const hasTombstone = (await readdir(path)).some((name) => name.endsWith('.tombstone'));
    assert.match(await readFile(join(path, 'KOMMANDER'), 'utf8'), hasTombstone ? /2\n$/ : /1\n$/);
    return hasTombstone;
  };
  await fill(segmentWal({ path, segmentBytes }), 1, 50_000);
  assert.equal(await isRaised(), false);
  const wal = segmentWal({ path, segmentBytes });
  wal._allowLastingLogs?.();
  await fill(wal, 2, 50_000);
  assert.equal(await isRaised(), true);
  const earlierFormat = { engine: 'segment', version: 1 };
  await assert.rejects(claimStoreDirectory(path, earlierFormat), { code: 'WAL_VERSION' });
  await withClosedStore(path, async (store) => {
    assert.deepEqual(store.engine.format, { engine: 'segment', version: 2 });
    assert.equal((await surveyStore(store.items(), { digest: false })).damageCount, 0);
  });
  const reopened = durableWal({ path });
  assert.deepEqual(await reopened.open(), contentsOf(model));
  await reopened.close();
  await writeFile(join(path, 'KOMMANDER'), 'kommander log store\nengine segment\nversion 3\n');
  await assert.rejects(reopened.open(), { code: 'WAL_VERSION' });
});

test('a store that chooses its engine passes on that it has lasting logs', async () => {
  let callCount = 0;
  const wal = lazyWal('simulated', async () => ({
    ...memoryWal(),
    _allowLastingLogs() {
      callCount += 1;
    },
  }));
  wal._allowLastingLogs?.();
  await wal.open();
  wal._allowLastingLogs?.();
  assert.equal(callCount, 2);
});
