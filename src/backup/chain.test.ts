// What a new shipper takes over from the store, and what a record says and makes the cluster
// remember.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { begun, drafting, logsOf, mergedMap, rowsOf } from '../../test/support/drafted-backup.ts';
import { sampleLayout } from '../../test/support/sample-backup.ts';
import { isBehind, runMsOf, tryAppend } from './chain.ts';
import { recordName, statesPrefix } from './format.ts';
import { draftRecord } from './records.ts';

test('a new shipper continues the span, with the same bases and the same layout', async () => {
  const rig = await begun();
  const { head } = rig.chain;
  assert.deepEqual((await rig.reload()).head, head);
  rig.cut([4, 3]);
  const record = await rig.ship();
  assert.deepEqual([rowsOf(record), logsOf(rig.chain)], ['1-3', '1-4 1-3']);
  assert.deepEqual([record.layout, record.previousSequence], [head?.layout, 2]);
  assert.equal(record.writtenMs, rig.script.clock.wallMs());
});

test('after a damaged record or layout, a new shipper needs new bases and a new span', async () => {
  for (const damaged of ['record', 'layout']) {
    const rig = await begun();
    const name = damaged === 'record' ? recordName(3) : (rig.chain.head?.layout ?? '');
    rig.store.objects.set(name, Buffer.of());
    await rig.reload();
    rig.cut([5, 5]);
    await rig.ship();
    const rows = damaged === 'record' ? '1-2 4-4' : '1-2 3-3';
    assert.deepEqual([rowsOf(await rig.ship()), logsOf(rig.chain)], [rows, '5 5'], damaged);
  }
});

test('a cut is listed only once its bases are stored, and is lost with their uploads', async () => {
  const rig = await drafting();
  rig.hazard = (call, _, name) =>
    call === 'putIfAbsent' && name.includes('-p2-') ? new Promise(() => {}) : undefined;
  rig.cut([1, 1]);
  await rig.ship();
  rig.cut([1, 1]);
  const record = await rig.ship();
  assert.deepEqual([rowsOf(record), record.neededSequence], ['', 1]);
  assert.equal(rig.chain.storedCut, undefined);
  const { brokenPartitions, isJoined } = await rig.reload();
  assert.deepEqual([[...brokenPartitions], isJoined], [[2], false]);
});

test('a cut does not count as stored if a loss was found while it was written', async () => {
  const rig = await begun();
  const { storedCut, lastCut } = rig.chain;
  assert.ok(storedCut !== undefined && storedCut === lastCut);
  rig.cut([4, 4]);
  rig.hazard = () => void Object.assign(rig.chain, { lastCut: undefined });
  await rig.ship();
  assert.equal(rig.chain.storedCut, storedCut);
});

test('the time without a shipper counts for a tenth of `keep` at most, and never back', async () => {
  const runs = [];
  for (const wallMs of [500, 86_400_000, -500]) {
    const rig = await begun(10_000);
    rig.script.clock.jumpWall(wallMs);
    runs.push(runMsOf(await rig.reload()));
  }
  assert.deepEqual(runs, [2_500, 3_000, 2_000]);
});

test('a cut is behind if it lacks an entry or the map of the chain', async () => {
  const rig = await begun();
  const areBehind = [rig.cut([3, 3]), rig.cut([9, 2])].map((cut) => isBehind(rig.chain, cut));
  assert.deepEqual(areBehind, [false, true]);
  assert.equal(isBehind({ ...rig.chain, map: mergedMap() }, rig.cut([9, 9])), true);
});

test('a shipper that finds a name taken writes no record, and remembers none', async () => {
  for (const prefix of ['records/', statesPrefix]) {
    const rig = await begun();
    const [{ head }, summary] = [rig.chain, rig.origin.localState.summary()];
    rig.cut([4, 4]);
    const draft = await draftRecord(rig.chain, rig.cuts);
    rig.chain.layoutName = undefined;
    rig.hazard = (call, moment, name) => {
      if (call === 'putIfAbsent' && moment === 'before' && name.startsWith(prefix))
        rig.store.objects.set(name, Buffer.of());
    };
    assert.equal(await tryAppend(rig.chain, draft, sampleLayout.map), false);
    assert.deepEqual([rig.chain.head, rig.origin.localState.summary()], [head, summary]);
  }
});

test('the cluster remembers the record and its last cut, and the needs of the same place', async () => {
  const rig = await begun();
  const { localState } = rig.origin;
  localState.updateSummary({ needs: [] });
  rig.cut([4, 4]);
  rig.cut([5, 5]);
  const { stamp } = rig.cut([6, 6]);
  await rig.ship();
  await rig.ship();
  const { marks, storedStamp, needs } = localState.summary();
  assert.deepEqual([marks[0]?.sequence, storedStamp, needs], [4, stamp, []]);
  localState.updateSummary({ marks: marks.map((mark) => ({ ...mark, place: 'another' })) });
  await rig.ship();
  assert.equal(localState.summary().needs, undefined);
});

test('a record gives up the cuts below the floor, and a newer floor waits for the next', async () => {
  const rig = await begun();
  const { chain } = rig;
  const [second, third] = [2, 3].map((sequence) => ({ sequence, timeMs: sequence }));
  chain.retentionFloor = second;
  rig.cut([4, 4]);
  rig.hazard = (call, moment) => {
    if (call === 'putIfAbsent' && moment === 'after') chain.retentionFloor = third;
  };
  assert.deepEqual([rowsOf(await rig.ship()), chain.retentionFloor], ['2-3', third]);
  rig.hazard = () => {};
  await rig.ship();
  assert.deepEqual([chain.retentionFloor, rowsOf(await rig.ship())], [undefined, '3-3']);
});

test('a layout has its bases in ascending order, whichever came last', async () => {
  const rig = await begun();
  const { bases } = rig.chain;
  const first = bases.get(1) ?? assert.fail('it has both');
  bases.delete(1);
  bases.set(1, first);
  await rig.ship();
  assert.deepEqual(rig.chain.head?.bases, [first, bases.get(2)]);
});
