// Which of the waiting cuts a record gets, with which bases and entries, and which are dropped.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  begun,
  type Drafting,
  drafting,
  logsOf,
  mergedMap,
  rowsOf,
} from '../../test/support/drafted-backup.ts';
import { lowerLimits } from '../../test/support/lower-limits.ts';
import { timestampAt } from '../time/timestamp.ts';
import type { BackupRecord } from './format.ts';
import type { HeldBase, WantedBase } from './origin.ts';
import { draftRecord, hasEndedUpload, recordLimits, tryRenewBase } from './records.ts';

function cutsOf({ cuts }: BackupRecord): string[] {
  return cuts.map(({ indexes }) => indexes.join());
}

/** Changes the copies that the cluster gives from now on. @returns what it is asked for */
function changeHolds(
  { origin }: Drafting,
  change: (held: HeldBase, wanted: WantedBase) => HeldBase | undefined = (held) => held,
): string[] {
  const [hold, asked] = [origin.pinCopy.bind(origin), [] as string[]];
  origin.pinCopy = async (wanted, signal) => {
    asked.push(`${wanted.partitionId}@${wanted.index}`);
    const held = await hold(wanted, signal);
    return held && change(held, wanted);
  };
  return asked;
}

function failing(): never {
  throw new Error('the disk is full');
}

test('a record has the waiting cuts, and the entries of the partitions that changed', async () => {
  const rig = await begun();
  rig.cut([4, 3]);
  rig.cut([6, 3]);
  const { logs, tails, ...record } = await rig.ship();
  assert.deepEqual(cutsOf({ ...record, logs, tails }), ['4,3', '6,3']);
  assert.deepEqual(
    logs.map(({ partitionId }) => partitionId),
    [1, 1],
  );
  const byteLength = logs.reduce((sum, { runs }) => sum + runs.byteLength, 0);
  assert.equal(tails[0]?.byteLength, (tails[1]?.byteLength ?? 0) + byteLength);
  assert.deepEqual([record.changedMs, rig.cuts.unwritten], [undefined, []]);
});

test('a record fetches each partition once, all at a time, and takes no cut that comes meanwhile', async () => {
  const rig = await begun();
  const fetch = rig.origin.entries.bind(rig.origin);
  const events: string[] = [];
  rig.origin.entries = async function* (range, signal) {
    events.push(`ask ${range.partitionId}`);
    if (events.length === 1) rig.cut([7, 7]);
    await Promise.resolve();
    events.push(`get ${range.partitionId}`);
    yield* fetch(range, signal);
  };
  for (const index of [4, 5, 6]) rig.cut([index, index]);
  assert.deepEqual(cutsOf(await rig.ship()), ['4,4', '5,5', '6,6']);
  assert.deepEqual(events, ['ask 1', 'ask 2', 'get 1', 'get 2']);
});

test('the partitions that are being fetched share the room of the record', async () => {
  const rig = await begun();
  const fetch = rig.origin.entries.bind(rig.origin);
  const shares: number[] = [];
  rig.origin.entries = async function* (range, signal) {
    const noteShare = () =>
      shares.push(Math.round(recordLimits.bytes / (range.needed?.roomBytes() ?? 0)));
    noteShare();
    if (range.partitionId === 2) await new Promise(setImmediate).then(noteShare);
    yield* fetch(range, signal);
  };
  rig.cut([4, 4]);
  await rig.ship();
  assert.deepEqual(shares, [2, 2, 1]);
});

test('the entries that are fetched for later cuts are bounded', async (t) => {
  const rig = await begun();
  lowerLimits(t, recordLimits, { readAheadBytesMax: 'write 5'.length, bytes: 1, fetchesMax: 2 });
  for (const index of [4, 5]) rig.cut([index, index]);
  await rig.ship();
  const { pages, byteLength } = rig.chain.readAhead;
  assert.deepEqual([[...pages.keys()], byteLength], [[1], 'write 5'.length]);
  while (rig.cuts.unwritten.length > 0) await rig.ship();
  assert.deepEqual([logsOf(rig.chain), rig.chain.readAhead.byteLength], ['1-5 1-5', 0]);
});

test('a cut that an earlier shipper has passed is dropped, and then another is taken', async () => {
  const rig = await begun();
  rig.cut([2, 3]);
  const known = rig.cut([4, 4]);
  assert.deepEqual([cutsOf(await rig.ship()), rig.cuts.newestCut], [['4,4'], known]);
  rig.cut([3, 4]);
  assert.deepEqual([cutsOf(await rig.ship()), rig.cuts.newestCut], [[], undefined]);
});

test('a record has a bounded number of cuts', async (t) => {
  lowerLimits(t, recordLimits, { cutsMax: 2 });
  const rig = await begun();
  for (const index of [4, 5, 6]) rig.cut([index, 3]);
  assert.deepEqual([cutsOf(await rig.ship()), cutsOf(await rig.ship())], [['4,3', '5,3'], ['6,3']]);
});

test('a cut with too many entries for a record is written with the last of them', async (t) => {
  const rig = await begun();
  lowerLimits(t, recordLimits, { bytes: rig.chain.tails.get(1)?.byteLength ?? 0 });
  rig.cut([5, 5]);
  const first = await rig.ship();
  assert.deepEqual([cutsOf(first), logsOf(rig.chain)], [[], '1-5 1-3']);
  assert.equal(first.changedMs, rig.script.clock.wallMs());
  await rig.ship();
  assert.deepEqual(cutsOf(await rig.ship()), ['5,5']);
});

test('a cut with another map, or after a leap of the clock, begins a record', async () => {
  const rig = await begun();
  const { map = assert.fail(), layoutName } = rig.chain;
  rig.cut([4, 4]);
  rig.script.clock.jumpWall(-3_600_000);
  rig.cut([5, 5]);
  rig.cut([6, 6], { map: { ...map, version: map.version + 1 } });
  const records = [await rig.ship(), await rig.ship(), await rig.ship()];
  assert.deepEqual(records.map(cutsOf), [['4,4'], ['5,5'], ['6,6']]);
  assert.deepEqual(
    records.map(({ layout }) => layout === layoutName),
    [true, true, false],
  );
  assert.equal(logsOf(rig.chain), '1-6 1-6');
});

test('a cut without new entries keeps its own layout too', async () => {
  const rig = await begun();
  rig.cut([3, 3]);
  rig.cut([4], { map: mergedMap() });
  assert.deepEqual(cutsOf(await rig.ship()), ['3,3']);
});

test('no base is renewed between two cuts of one record', async () => {
  const rig = await begun();
  changeHolds(rig, (held) => ({ ...held, index: 5 }));
  tryRenewBase(rig.chain, 1);
  await rig.script.clock.settle();
  for (const index of [4, 6, 7]) rig.cut([index, 3]);
  await rig.ship();
  assert.equal(logsOf(rig.chain), '1-7 1-3');
});

test('a renewal is used only once it is stored, and at most two are under way', async () => {
  const rig = await begun();
  const [holding, sending] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const hold = rig.origin.pinCopy.bind(rig.origin);
  rig.origin.pinCopy = (...given) => holding.promise.then(() => hold(...given));
  rig.hazard = (_call, _moment, name) => (name.includes('-p1-') ? sending.promise : undefined);
  tryRenewBase(rig.chain, 1);
  const logs: string[] = [];
  for (const [at, step] of [holding, sending, sending].entries()) {
    rig.cut([4 + at, 3]);
    await rig.ship();
    logs.push(logsOf(rig.chain));
    step.resolve();
    await rig.script.clock.settle();
  }
  assert.deepEqual(logs, ['1-4 1-3', '1-5 1-3', '3-6 1-3']);
  const upload = tryRenewBase(rig.chain, 1) ?? assert.fail('none is under way');
  rig.chain.awaitedUploads.add({ ...upload });
  assert.equal(tryRenewBase(rig.chain, 2), undefined);
});

test('the upload of a base that was replaced meanwhile does not bring it back', async () => {
  const rig = await drafting();
  const sending = Promise.withResolvers<void>();
  rig.hazard = (_call, _moment, name) => (/0+1-p/.test(name) ? sending.promise : undefined);
  rig.cut([1, 1]);
  await rig.ship();
  rig.cut([5], { map: mergedMap() });
  await rig.ship();
  sending.resolve();
  await rig.script.clock.settle();
  await rig.ship();
  const versions = [...rig.chain.bases.values()].map(({ rangeVersion }) => rangeVersion);
  assert.deepEqual(versions, [mergedMap().version]);
});

test('a change dates from the first entry that is a write', async (t) => {
  const rig = await begun();
  lowerLimits(t, recordLimits, { bytes: 1 });
  const writtenMs = rig.script.clock.wallMs() + 500;
  rig.origin.timestampOf = ({ index }) => (index === 5 ? timestampAt(writtenMs) : undefined);
  rig.cut([6, 3]);
  assert.equal((await rig.ship()).changedMs, writtenMs);
});

test('the first bases include the first cut, and that of a merge may be earlier', async () => {
  const rig = await drafting();
  const asked = changeHolds(rig);
  rig.cut([2, 3]);
  await rig.ship();
  rig.cut([4, 4]);
  rig.cut([9], { map: mergedMap() });
  assert.deepEqual(cutsOf(await rig.ship()), ['4,4']);
  const { tails } = await rig.ship();
  assert.deepEqual([asked, logsOf(rig.chain)], [['1@2', '2@3', '1@4'], '4-9']);
  assert.deepEqual(
    tails.map(({ fromSequence }) => fromSequence),
    [3],
  );
});

test('a cut before one of its bases is dropped, and a later cut uses the same bases', async () => {
  const rig = await drafting();
  const asked = changeHolds(rig, (held, { partitionId }) => ({ ...held, index: 2 * partitionId }));
  rig.cut([2, 3]);
  assert.deepEqual((await draftRecord(rig.chain, rig.cuts)).cuts, []);
  assert.deepEqual([rig.cuts.unwritten, rig.cuts.newestCut], [[], undefined]);
  rig.cut([3, 4]);
  assert.equal((await rig.ship()).cuts.length, 1);
  assert.deepEqual([asked, logsOf(rig.chain)], [['1@2', '2@3'], '2-3 4']);
});

test('a dropped cut leaves a gap from the last time that nothing had changed', async () => {
  const rig = await begun();
  const { clock } = rig.script;
  const [map, sinceMs] = [mergedMap(), clock.wallMs() + 2_000];
  let isGone = true;
  changeHolds(rig, (held) => (isGone ? undefined : held));
  rig.cut([4], { map, sinceMs });
  await rig.ship();
  isGone = false;
  clock.stall(60_000);
  rig.cut([5], { map, sinceMs: clock.wallMs() });
  await rig.ship();
  const record = await rig.ship();
  assert.deepEqual([rowsOf(record), record.spans[0]?.untilMs], ['1-2 4-4', sinceMs]);
});

test('the writes in a new base count as old unless the time before them is known', async () => {
  for (const [isKnown, rows] of [
    [true, '1-3'],
    [false, '1-2 3-3'],
  ] as const) {
    const rig = await begun();
    rig.script.clock.stall(60_000);
    rig.cut([5], { map: mergedMap(), sinceMs: isKnown ? rig.script.clock.wallMs() : undefined });
    await rig.ship();
    assert.equal(rowsOf(await rig.ship()), rows);
  }
});

test('a partition whose entries no node has any more gets a new base for the cut', async () => {
  const rig = await begun();
  const entries = rig.origin.entries.bind(rig.origin);
  rig.origin.entries = (range, signal) =>
    entries({ ...range, throughIndex: range.partitionId === 1 ? 5 : range.throughIndex }, signal);
  rig.cut([9, 4]);
  assert.deepEqual([cutsOf(await rig.ship()), rig.script.told], [[], ['backup-gap']]);
  assert.deepEqual([cutsOf(await rig.ship()), logsOf(rig.chain)], [['4'], '9 1-4']);
});

test('a base that cannot be held, or not be stored, fails the draft that needs it', async () => {
  const unheld = await drafting();
  changeHolds(unheld, failing);
  unheld.cut([1, 1]);
  await assert.rejects(unheld.ship(), /the disk is full/);

  const unstored = await drafting();
  const upload = Promise.withResolvers<never>();
  changeHolds(unstored, (held, { partitionId }) => ({
    ...held,
    async *chunks() {
      if (partitionId === 2) await upload.promise;
      yield* held.chunks();
    },
  }));
  unstored.cut([1, 1]);
  await unstored.ship();
  assert.equal(hasEndedUpload(unstored.chain), true);
  await unstored.ship();
  assert.equal(hasEndedUpload(unstored.chain), false);
  upload.reject(new Error('the disk is gone'));
  await unstored.script.clock.settle();
  await assert.rejects(unstored.ship(), /the disk is gone/);
});

test('a base is renewed after a quarter of `keep`, and then frees the older records', async () => {
  const rig = await begun(8_000);
  const logs: string[] = [];
  for (const indexes of [
    [4, 3],
    [5, 3],
    [6, 3],
  ]) {
    rig.cut(indexes);
    const { neededSequence } = await rig.ship();
    logs.push(`${logsOf(rig.chain)} from ${neededSequence}`);
  }
  assert.deepEqual(logs, ['1-4 1-3 from 2', '1-5 1-3 from 2', '5-6 3 from 5']);
});

test('a renewed base waits for the entries up to it, and keeps those after it', async () => {
  const rig = await begun();
  changeHolds(rig, (held) => ({ ...held, index: 5 }));
  const upload = tryRenewBase(rig.chain, 1);
  assert.deepEqual([tryRenewBase(rig.chain, 1), tryRenewBase(rig.chain, 7)], [upload, undefined]);
  await rig.script.clock.settle();
  const logs: string[] = [];
  for (const index of [4, 6, 7]) {
    rig.cut([index, 3]);
    const { tails } = await rig.ship();
    logs.push(`${logsOf(rig.chain)} from ${tails[0]?.fromSequence}`);
  }
  assert.deepEqual(logs, ['1-4 1-3 from 2', '1-6 1-3 from 2', '5-7 1-3 from 3']);
});

test('a base is renewed when its entries exceed both a minimum and twice its size', async (t) => {
  const askedWith = async (minShare: number, baseShare: number): Promise<string[]> => {
    const rig = await begun();
    const { bases, tails } = rig.chain;
    const tailBytes = tails.get(1)?.byteLength ?? 0;
    Object.assign(recordLimits, { tailBytesMin: minShare * tailBytes });
    for (const base of bases.values()) Object.assign(base, { byteLength: baseShare * tailBytes });
    const asked = changeHolds(rig);
    rig.cut([4, 3]);
    await rig.ship();
    return asked;
  };
  lowerLimits(t, recordLimits, { tailBytesMin: 0 });
  assert.deepEqual([await askedWith(1.1, 0), await askedWith(1, 0.6)], [[], []]);
  assert.deepEqual(await askedWith(1, 0.5), ['1@4', '2@3']);
});

test('a renewal that fails is logged, costs no cut, and is tried again after a minute', async () => {
  const rig = await begun();
  const asked = changeHolds(rig, failing);
  tryRenewBase(rig.chain, 1);
  await rig.script.clock.settle();
  rig.cut([4, 4]);
  assert.deepEqual([cutsOf(await rig.ship()), rig.script.told], [['4,4'], ['backup-base-failed']]);
  rig.script.clock.stall(59_999);
  assert.equal(tryRenewBase(rig.chain, 1), undefined);
  rig.script.clock.stall(1);
  await tryRenewBase(rig.chain, 1)?.whenPinned;
  assert.deepEqual(asked, ['1@3', '1@4']);
});

test('a renewal from before a merge does not replace the base of the merge', async () => {
  const rig = await begun();
  tryRenewBase(rig.chain, 1);
  await rig.script.clock.settle();
  const map = mergedMap();
  changeHolds(rig, (held) => ({ ...held, index: 4 }));
  Object.assign(rig.chain.uploads.unreferenced.values().next().value ?? {}, { state: 'uploading' });
  for (const index of [5, 6]) {
    rig.cut([index], { map });
    await rig.ship();
    for (const upload of rig.chain.uploads.unreferenced.values()) upload.state = 'stored';
  }
  assert.deepEqual(
    [rig.chain.bases.get(1)?.rangeVersion, rig.chain.uploads.unreferenced.size],
    [map.version, 0],
  );
});
