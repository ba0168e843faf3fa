// A shipper continues a backup only with a proof that it is this cluster's, and begins one only in
// a destination that the cluster has never used.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { begun, type Drafting, drafting } from '../../test/support/drafted-backup.ts';
import { must } from '../base/assert.ts';
import { errorCodeOf } from '../base/thrown.ts';
import { proposedEntry } from '../raft/types.ts';
import { timestampAt } from '../time/timestamp.ts';
import { recordName } from './format.ts';
import type { Mark } from './memory.ts';
import { checkMayBegin, checkOwnership } from './ownership.ts';

/** A mark of no record that a test writes. */
function markAt(sequence: number, more: Partial<Mark> = {}): Mark {
  return { place: 'the store', sequence, timeMs: 0, digests: [0], isLarge: false, ...more };
}

/** The cluster remembers only these marks, and no cut. */
function forget({ origin: { localState } }: Drafting, ...marks: Mark[]): void {
  localState.updateSummary({ marks });
  localState.cuts = () => [];
}

/** No log reaches back to the backup. */
function compact({ origin }: Drafting): void {
  origin.entries = async function* () {};
}

/** @param indexes where the cluster is now */
async function verdictOn(rig: Drafting, indexes = [20, 20]): Promise<string | undefined> {
  const chain = await rig.reload();
  const map = must(chain.map ?? rig.cuts.newestCut?.map, 'it has had a cut');
  const cut = { map, indexes: new Map(indexes.map((index, at) => [at + 1, index])), timestamp: 0 };
  return await checkOwnership(chain, must(chain.head, 'it has records'), cut).then(
    (kept) => (kept === undefined ? 'own' : `own, cut ${kept.stamp.count}`),
    errorCodeOf,
  );
}

test('a backup begins only in a new place that all nodes name, if a majority says so', async () => {
  const rig = await drafting();
  const begin = (places: string[], isMajority = true): void =>
    checkMayBegin(rig.chain, {
      destinations: new Map(places.map((it, at) => [`n${at}`, it])),
      isMajority,
    });
  begin(['elsewhere']);
  assert.throws(() => begin([], false), { code: 'NO_LEADER', details: { partitionId: 0 } });
  const former = markAt(7, { place: 'elsewhere' });
  forget(rig, former);
  begin(['the store']);
  const empty = { code: 'BACKUP_CORRUPT', details: { reason: 'is empty' } };
  assert.throws(() => begin(['the store', 'elsewhere']), empty);
  forget(rig, former, markAt(3));
  assert.throws(() => begin(['the store']), empty);
});

test('a marked record is ours, also in another place, unless the cluster lacks entries', async () => {
  const rig = await begun();
  const { marks } = rig.origin.localState.summary();
  compact(rig);
  forget(rig, ...marks);
  assert.equal(await verdictOn(rig), 'own');
  forget(rig, markAt(9, { place: 'other' }), ...marks.map((it) => ({ ...it, place: 'moved' })));
  assert.equal(await verdictOn(rig), 'own');
  assert.equal(await verdictOn(rig, [20, 2]), 'WRONG_CLUSTER');
  Object.assign(rig.origin, { clusterId: 'another' });
  assert.equal(await verdictOn(rig), 'WRONG_CLUSTER');
});

test('equal logs do not excuse a record that the cluster remembers otherwise', async () => {
  const rig = await begun();
  const verdicts = [];
  for (const sequence of [1, 2, 3]) {
    forget(rig, markAt(sequence));
    verdicts.push(await verdictOn(rig));
  }
  assert.deepEqual(verdicts, ['own', 'WRONG_CLUSTER', 'BACKUP_CORRUPT']);
});

test('a record that was not remembered is ours if it adds no cut to a marked one', async () => {
  const rig = await begun();
  const { timeMs } = await rig.ship();
  compact(rig);
  forget(rig, markAt(2, { timeMs }), markAt(9, { place: 'other' }));
  assert.equal(await verdictOn(rig), 'own');
  forget(rig, markAt(2, { timeMs: timeMs - 1 }), markAt(3, { place: 'other', timeMs }));
  assert.equal(await verdictOn(rig), 'WRONG_CLUSTER');
});

test('a record that was not remembered is ours if its last cut was', async () => {
  const rig = await begun();
  rig.cut([4, 4]);
  rig.cut([5, 5]);
  const cut = rig.cut([6, 7]);
  await rig.ship();
  const entries = rig.origin.entries.bind(rig.origin);
  const verdictWith = async (kept: typeof cut): Promise<string | undefined> => {
    compact(rig);
    forget(rig);
    rig.origin.localState.cuts = () => [kept];
    return await verdictOn(rig);
  };
  assert.equal(await verdictWith(cut), 'own, cut 5');
  assert.equal(await verdictWith({ ...cut, timestamp: cut.timestamp + 1 }), 'WRONG_CLUSTER');
  const indexes = new Map(cut.indexes).set(2, 8);
  assert.equal(await verdictWith({ ...cut, indexes }), 'WRONG_CLUSTER');
  rig.origin.entries = entries;
  await rig.ship();
  assert.equal(await verdictWith(cut), 'own, cut 5', 'the last record has no cut');
});

test('a backup that nobody remembers is ours if its logs end with our entries', async () => {
  const rig = await begun();
  forget(rig);
  rig.origin.isForeignName = () => true;
  assert.equal(await verdictOn(rig), 'own');
  const entries = rig.origin.entries.bind(rig.origin);
  rig.origin.entries = (range, signal) =>
    entries(range.partitionId === 2 ? { ...range, throughIndex: 0 } : range, signal);
  assert.equal(await verdictOn(rig), 'WRONG_CLUSTER', 'one log is compacted');
  assert.equal(await verdictOn(rig, [20]), 'own', 'its partition was merged away');
  rig.origin.entries = entries;
  rig.script.entryBytes = 100;
  assert.equal(await verdictOn(rig), 'WRONG_CLUSTER');
  rig.script.entryBytes = 0;
  rig.store.objects.delete(rig.chain.head?.layout ?? '');
  assert.equal(await verdictOn(rig), 'WRONG_CLUSTER', 'nothing says which logs it has');
});

test('a backup with none of our partitions is ours only if it has the marked record', async () => {
  const rig = await begun();
  const { marks } = rig.origin.localState.summary();
  rig.cut([4, 4]);
  await rig.ship();
  forget(rig, ...marks);
  assert.equal(await verdictOn(rig, []), 'own');
  forget(rig, markAt(2));
  assert.equal(await verdictOn(rig, []), 'WRONG_CLUSTER');
  forget(rig, markAt(1));
  rig.store.objects.set(recordName(1), new Uint8Array(1));
  assert.equal(await verdictOn(rig, []), 'WRONG_CLUSTER');
});

test('an empty entry proves nothing, because any cluster may have it', async () => {
  const rig = await drafting();
  const entries = rig.origin.entries.bind(rig.origin);
  rig.origin.entries = async function* (range, signal) {
    for await (const page of entries(range, signal))
      yield page.map((entry) => ({ ...entry, ...proposedEntry(entry.kind, new Uint8Array()) }));
  };
  for (const index of [1, 3]) {
    rig.cut([index, index]);
    await rig.ship();
  }
  forget(rig);
  assert.equal(await verdictOn(rig), 'own');
  rig.origin.isForeignName = () => true;
  assert.equal(await verdictOn(rig), 'WRONG_CLUSTER');
});

test('a backup of bases alone is ours if our logs stood there at its time', async () => {
  const rig = await drafting();
  rig.cut([10, 10]);
  const { timeMs } = await rig.ship();
  forget(rig);
  /** Only one entry is a write, made so long after the cut. */
  const verdictWith = (writtenIndex: number, afterMs: number): Promise<string | undefined> => {
    rig.origin.timestampOf = ({ index }) =>
      index === writtenIndex ? timestampAt(timeMs + afterMs) : undefined;
    return verdictOn(rig);
  };
  const cases = [
    [10, 0, 'own'],
    [10, 1, 'WRONG_CLUSTER'],
    [3, 1, 'WRONG_CLUSTER'],
    [2, 1, 'own'],
    [11, -1_000, 'own'],
    [11, -1_001, 'WRONG_CLUSTER'],
    [18, -1_001, 'WRONG_CLUSTER'],
    [19, -1_001, 'own'],
  ] as const;
  for (const [index, afterMs, verdict] of cases)
    assert.equal(await verdictWith(index, afterMs), verdict, `entry ${index} at ${afterMs}`);
  compact(rig);
  assert.equal(await verdictOn(rig), 'WRONG_CLUSTER');
  assert.equal(await verdictOn(rig, [10, 10]), 'own', 'nothing was written since');
  rig.origin.isForeignName = () => true;
  assert.equal(await verdictOn(rig, [10, 10]), 'WRONG_CLUSTER');
});

test('a record that lacks what it needs is continued only beside a record of its own chain', async () => {
  for (const lag of [1, 2, 3, undefined])
    for (const kept of ['nothing', 'an older copy', 'the marked record', 'the record before']) {
      const rig = await begun();
      const marks = [];
      for (const index of [4, 5, 6, 7]) {
        marks.unshift(rig.origin.localState.summary().marks);
        const cut = rig.cut([index, index]);
        await rig.ship();
        rig.origin.localState.cuts = () => [cut];
      }
      const { sequence } = must(rig.chain.head, 'it has records');
      const distance = { 'an older copy': 4, 'the marked record': lag, 'the record before': 1 }[
        kept
      ];
      const names = [sequence, sequence - (distance ?? 0)].map(recordName);
      for (const name of rig.store.objects.keys())
        if (!names.includes(name)) rig.store.objects.delete(name);
      rig.origin.localState.updateSummary({ marks: marks[(lag ?? 0) - 1] ?? [] });
      const isOwn = distance !== undefined && distance < 4;
      const expected = isOwn ? /^own/ : /^BACKUP_STORE_FAILED/;
      assert.match(String(await verdictOn(rig)), expected, `${kept}, and the mark lags by ${lag}`);
    }
});
