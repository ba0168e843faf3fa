// A continuous backup of a running cluster: what it can be restored to, what it does while its
// store is away or damaged, and whom it refuses.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { recordLimits } from '../../../src/backup/records.ts';
import { KommanderError } from '../../../src/base/errors.ts';
import type { BackupOptions } from '../../../src/index.ts';
import { memoryLimits } from '../../../src/node-backup/memory.ts';
import { checkBackup, listBackup } from '../../../src/offline/backup/restorable-times.ts';
import { restoreBackup } from '../../../src/offline/backup/restore.ts';
import { systemClock } from '../../../src/time/system-clock.ts';
import { backedUp, membersOf, opened, textsOf, write } from '../../support/backups.ts';
import {
  backupOf,
  countsAt,
  dateOf,
  fickleStore,
  restoredAt,
  settingsFor,
  textsAt,
} from '../../support/continuous-backups.ts';
import { type CounterCluster, counterCluster, keys } from '../../support/counter-cluster.ts';
import { memoryStore } from '../../support/memory-store.ts';
import { codeOf, nodeCluster, text } from '../../support/node-cluster.ts';
import { nodeDisk } from '../../support/node-disk.ts';

test('a backup is restored to a time, ships nothing while idle, and is complete after a close (slow)', async () => {
  const store = memoryStore();
  await using cluster = await opened({ nodes: 1, settings: settingsFor(store) });
  const tooEarly = dateOf(cluster);
  await write(cluster, 'good');
  await cluster.run(2_000);
  const [before, count] = [dateOf(cluster), store.objects.size];
  await cluster.run(7_000);
  assert.equal(store.objects.size, count);
  assert.ok((backupOf(cluster)?.ageMs ?? Infinity) <= 1_000);
  const idle = dateOf(cluster);
  await cluster.run(1);
  await write(cluster, 'mistake');
  await cluster.close('a');
  for (const at of [before, idle]) assert.deepEqual(await textsAt(store, at), ['good']);
  assert.deepEqual(await textsAt(store), ['good', 'mistake']);
  assert.equal((await listBackup({ from: store })).periods.length, 1);
  await assert.rejects(textsAt(store, tooEarly), {
    code: 'INVALID_OPTION',
    message: /before the first recovery point of the backup; choose 20/,
  });
});

test('the progress of a restore rises to 1, from a continuous backup and from a single one (slow)', async (t) => {
  const store = memoryStore();
  await using cluster = await opened({ nodes: 1, settings: settingsFor(store) });
  await write(cluster, 'x');
  await cluster.run(2_000);
  for (const from of [store, (await backedUp(t, cluster, 'a')).directory]) {
    const shares: number[] = [];
    const onProgress = (share: number): void => void shares.push(share);
    const wal = nodeDisk().attach(systemClock);
    await restoreBackup({ from, wal, nodeId: 'a', members: membersOf(cluster), onProgress });
    assert.deepEqual(
      shares,
      shares.toSorted((a, b) => a - b),
    );
    assert.ok(shares.some((share) => share > 0 && share < 1));
    assert.equal(shares.at(-1), 1);
  }
});

test('a backup follows a lost leader, a split, a merge and an outage of its store without a gap (slow)', async () => {
  const store = fickleStore();
  const settings = { ...settingsFor(store), checkpointEntries: 10, trailingEntries: 0 };
  await using cluster = await counterCluster({ partitions: 2, settings });
  await cluster.makeLeader('c', 0);
  const node = cluster.node('a');
  const times: Date[] = [];
  for (const event of [
    () => {},
    () => cluster.crash('c'),
    () => cluster.open('c'),
    () => cluster.drive(node.splitPartition(1)),
    () => Object.assign(store, { isAway: true }),
    () => cluster.drive(node.mergePartitions(3, 2)),
    () => {},
    () => Object.assign(store, { isAway: false }),
  ]) {
    await Promise.resolve<unknown>(event());
    await cluster.run(1_500);
    await cluster.countAll('a');
    await cluster.run(2_500);
    times.push(dateOf(cluster));
  }
  for (const [at, time] of times.entries())
    assert.deepEqual(
      await countsAt(store, time),
      keys.map(() => at + 1),
    );
  const { periods, problems } = await checkBackup({ from: store });
  assert.deepEqual([periods.length, problems], [1, []]);
  for (const nodeId of cluster.nodeIds) assert.equal(backupOf(cluster, nodeId)?.failure, undefined);
  await cluster.check();
});

test('large partitions leave a gap only if the shipper is lost in their upload (slow)', async () => {
  let slow: 'upload' | 'snapshot' | 'range' | undefined;
  const delay = (what: string): Promise<void> | undefined =>
    slow === what ? new Promise((resolve) => cluster.time.setTimer(8_000, resolve)) : undefined;
  async function* slowly(what: string, bytes: unknown): AsyncGenerator<Uint8Array> {
    yield (bytes as Uint8Array).subarray(0, 1);
    await delay(what);
    yield (bytes as Uint8Array).subarray(1);
  }
  const store = memoryStore((call, moment, name) =>
    call === 'putIfAbsent' && moment === 'before' && /-p\d/.test(name)
      ? delay('upload')
      : undefined,
  );
  await using cluster: CounterCluster = await counterCluster(
    { partitions: 2, settings: settingsFor(store) },
    (machine, _, partitionId) => ({
      ...machine,
      concurrentSnapshots: true,
      snapshot: () => slowly(partitionId === 1 ? 'snapshot' : 'none', machine.snapshot?.()),
      snapshotRange: (range) => slowly('range', machine.snapshotRange?.(range)),
    }),
  );
  await cluster.makeLeader('c', 0);
  await cluster.run(2_000);
  const node = cluster.node('a');
  const patient = { timeoutMs: 60_000 };
  let periodCount = 1;
  /** The seconds of the gap that a change leaves, while all keys are written. */
  const gapOf = async (what: typeof slow, change: () => Promise<unknown>): Promise<number> => {
    slow = what;
    let isChanged = false;
    const changing = change().finally(() => (isChanged = true));
    const writes: Promise<unknown>[] = [];
    for (let restCount = 70; restCount > 0; restCount -= Number(isChanged)) {
      // One key of each range.
      for (const key of new Map(keys.map((key) => [node.partitionOf(key), key])).values())
        writes.push(node.route(key).replicate('count', text(key), { ...patient, retry: true }));
      await cluster.run(300);
    }
    await cluster.drive(Promise.all([changing, ...writes]));
    const { periods } = await listBackup({ from: store });
    const [before, after] = periods.slice(periodCount - 1);
    periodCount = periods.length;
    return before && after ? Math.round((after.fromMs - before.untilMs) / 1_000) : 0;
  };
  assert.equal(await gapOf('upload', () => node.splitPartition(1, patient)), 0);
  // Only the target's snapshot is slow: writes would wait for that of the source.
  assert.equal(await gapOf('snapshot', () => node.mergePartitions(1, 3, patient)), 0);
  assert.equal(await gapOf('range', () => node.splitPartition(1, patient)), 0);
  const lostGap = await gapOf('upload', async () => {
    await node.splitPartition(2, patient);
    await new Promise<void>((resolve) => cluster.time.setTimer(6_000, resolve));
    await node.transferLeadership(0, 'b');
  });
  assert.ok(lostGap >= 6 && lostGap <= 7, String(lostGap));
  assert.deepEqual((await checkBackup({ from: store })).problems, []);
  const counts = keys.map(
    (key) => cluster.machine('a', node.partitionOf(key)).counts.get(key) ?? 0,
  );
  slow = undefined;
  await cluster.run(1_500);
  assert.deepEqual(await countsAt(store, dateOf(cluster)), counts);
});

test('a shipper that still takes itself for the leader of a partition is not believed (slow)', async () => {
  const store = memoryStore();
  await using cluster = nodeCluster({ settings: settingsFor(store) });
  const patient = cluster.begin('a', { electionTicks: 1_000 });
  await cluster.drive(Promise.all([patient, cluster.begin('b'), cluster.begin('c')]));
  for (const id of [0, 1]) await cluster.makeLeader('a', id);
  await write(cluster, 'old');
  await cluster.run(2_000);
  cluster.network.dropWhen(({ from, to, frame }) => {
    const others = frame.items.filter((item) => item.kind !== 'raft' || item.partitionId !== 1);
    if (from === 'a' || to === 'a') Object.assign(frame, { items: others });
    return false;
  });
  await cluster.run(3_000);
  await cluster.drive(cluster.node('b').replicate(1, 'put', text('new')));
  await cluster.run(1_500);
  const { role, commitIndex } = cluster.node('a').status().partitions[1] ?? {};
  assert.equal(role, 'leader');
  const current = cluster.node('b').status().partitions[1]?.commitIndex;
  assert.notEqual(commitIndex, current);
  await cluster.run(4_000);
  const isMissed = !(await textsAt(store)).includes('new');
  assert.ok(!isMissed || (backupOf(cluster)?.ageMs ?? 0) >= 5_500, 'the backup has it, or is late');
});

test('a replica that has missed its removal is freed, although it holds its log (slow)', async () => {
  await using cluster = await counterCluster({ settings: settingsFor(memoryStore()) });
  for (const id of [0, 1]) await cluster.makeLeader('a', id);
  await cluster.drive(cluster.node('a').splitPartition(1));
  await cluster.countAll('a');
  await cluster.close('c');
  await cluster.drive(cluster.node('a').setMembers({ c: 'none' }, { partitions: [1] }));
  await cluster.open('c');
  await cluster.until(() => cluster.machine('c', 1).counts.size === 0, 'it is freed', 10_000);
  await cluster.run(1_100);
  assert.deepEqual(cluster.node('c').status().partitions[1]?.log.holds, []);
});

test('while the store is away, every node tells, the log is held within its bound, and a gap is stated (slow)', async () => {
  const store = fickleStore();
  const bounded = settingsFor(store, { heldBytesMax: 4_096 });
  await using cluster = await opened({ settings: { ...bounded, trailingEntries: 0 } });
  await write(cluster, 'before');
  await cluster.run(3_000);
  store.isAway = true;
  const long = 'x'.repeat(3_000);
  const firstIndex = (): number => cluster.node('b').status().partitions[1]?.compactedIndex ?? 0;
  const writeAndCompact = async (): Promise<void> => {
    await write(cluster, long);
    await cluster.drive(cluster.node('a').checkpoint(1));
    await cluster.run(8_000);
  };
  await writeAndCompact();
  const heldIndex = firstIndex();
  assert.ok((backupOf(cluster, 'b')?.heldBytes ?? 0) > 3_000);
  await writeAndCompact();
  await writeAndCompact();
  const inGap = dateOf(cluster);
  await writeAndCompact();
  assert.ok(firstIndex() > heldIndex);
  for (const nodeId of cluster.nodeIds) {
    const { findings } = await cluster.drive(cluster.node(nodeId).explain());
    const finding = findings.find(({ cause }) => cause === 'backup-behind');
    assert.match(finding?.evidence[0] ?? '', /connection refused/, nodeId);
    const age = cluster
      .node(nodeId)
      .metrics()
      .find(({ name }) => name === 'kommander.backup.age');
    assert.match(JSON.stringify(age?.points), /"value":3\d/);
  }
  store.isAway = false;
  await cluster.run(5_000);
  assert.ok((backupOf(cluster, 'b')?.ageMs ?? Infinity) < 3_000);
  assert.equal((await listBackup({ from: store })).periods.length, 2);
  await assert.rejects(textsAt(store, inGap), { message: /within a gap .*; choose \S+ or \S+$/ });
  assert.deepEqual(await textsAt(store), ['before', long, long, long, long]);
});

test('old objects are deleted, and every time within keep can still be restored (slow)', async () => {
  const store = memoryStore();
  const settings = settingsFor(store, { keep: '10s' });
  await using cluster = await opened({ nodes: 1, partitions: 2, settings });
  await write(cluster, 'idle from now on', 2);
  const times: Date[] = [];
  for (let count = 0; count < 40; count++) {
    await write(cluster, String(count));
    await cluster.run(1_100);
    times.push(dateOf(cluster));
  }
  for (let count = 31; count <= 40; count += 3) {
    await using fresh = await restoredAt(store, times[count - 1]);
    assert.equal(textsOf(fresh, 'a').length, count);
    assert.deepEqual(textsOf(fresh, 'a', 2), ['idle from now on']);
  }
  await assert.rejects(textsAt(store, times[25]), { message: /before the first recovery point/ });
  assert.ok(store.objects.size < 36, String(store.objects.size));
  await cluster.run(30_000);
  assert.equal((await textsAt(store)).length, 40, 'the newest recovery point stays for ever');
});

test('another cluster, and a copy of this one, write nothing to the place of a backup (slow)', async () => {
  const store = memoryStore();
  await using cluster = await opened({ nodes: 1, settings: settingsFor(store) });
  await write(cluster, 'shared');
  await cluster.run(2_000);
  const goBack = cluster.seat('a').disk.image();
  await write(cluster, 'original');
  await cluster.run(2_000);
  const names = [...store.objects.keys()];

  await using other = await restoredAt(store, undefined, { settings: settingsFor(store) });
  await write(other, 'other');
  await other.run(3_000);
  assert.match(backupOf(other)?.failure ?? '', /is that of cluster \w+, and nothing is written/);

  await cluster.crash('a');
  await goBack();
  await cluster.open('a');
  for (const name of ['copy', 'copy again']) await write(cluster, name);
  await cluster.run(3_000);
  assert.match(backupOf(cluster)?.failure ?? '', /continued by a copy of this cluster/);
  assert.deepEqual([...store.objects.keys()], names);
});

test('every node explains at once a refusal that will not pass, but not an outage (slow)', async () => {
  const used = memoryStore();
  await using first = await opened({ nodes: 1, settings: settingsFor(used) });
  await first.run(2_000);
  const failing = (error: Error) => memoryStore(() => assert.fail(error));
  const details = { reason: 'denied', status: 403 };
  for (const [store, expected] of [
    [used, /has stopped.*a destination of its own/],
    [failing(new KommanderError('denied', { code: 'BACKUP_STORE_FAILED', details })), /denied/],
    [failing(Object.assign(new Error('read-only'), { code: 'EROFS' })), /read-only/],
    [failing(new Error('connection refused')), /^\[\]$/],
  ] as const) {
    await using cluster = await opened({ settings: settingsFor(store) });
    await cluster.run(3_000);
    for (const nodeId of cluster.nodeIds) {
      const { findings } = await cluster.drive(cluster.node(nodeId).explain());
      assert.match(
        JSON.stringify(findings.filter(({ cause }) => cause === 'backup-behind')),
        expected,
      );
    }
  }
});

test('a check finds any damaged object, and the shipper replaces what is missing (slow)', async () => {
  const store = memoryStore();
  await using cluster = await opened({ nodes: 1, settings: settingsFor(store, { keep: '1m' }) });
  for (const name of 'abc') {
    await cluster.run(1_500);
    await write(cluster, name);
  }
  await cluster.run(1_500);
  const { cutCount, problems } = await checkBackup({ from: store });
  assert.ok(cutCount >= 4 && problems.length === 0);
  for (const [name, bytes] of store.objects) {
    const from = memoryStore(undefined, new Map(store.objects));
    from.objects.set(name, bytes.with(-1, (bytes.at(-1) ?? 0) ^ 1));
    assert.match((await checkBackup({ from })).problems[0] ?? '', /checksum/, name);
  }
  for (const name of store.objects.keys()) if (name.includes('-p1-')) store.objects.delete(name);
  await assert.rejects(textsAt(store), { code: 'BACKUP_CORRUPT' });
  await cluster.run(10_000);
  assert.ok(cluster.seat('a').observed.some(({ name }) => name === 'backup-damaged'));
  assert.deepEqual(await textsAt(store), ['a', 'b', 'c']);
});

test('more entries than a record takes, and more cuts than may wait, are shipped after an outage (slow)', async (t) => {
  const store = fickleStore();
  for (const [limits, small] of [
    [recordLimits, { bytes: 1_000, cutsMax: 2, tailBytesMin: 2_000 }],
    [memoryLimits, { cutsMax: 6 }],
  ] as const) {
    const usual = { ...limits };
    Object.assign(limits, small);
    t.after(() => Object.assign(limits, usual));
  }
  const options = { nodes: 1, partitions: 2, machine: undefined };
  await using cluster = await opened({ ...options, settings: settingsFor(store) });
  await cluster.run(2_000);
  for (let count = 0; count < 14; count++) {
    store.isAway = count < 9;
    for (const id of [1, 2]) await write(cluster, 'x'.repeat(count % 3 === 0 ? 1_500 : 1), id);
    await cluster.run(1_000);
  }
  await cluster.close('a');
  const { cutCount, problems } = await checkBackup({ from: store });
  assert.ok(cutCount < 14 && problems.length === 0, `${cutCount} ${problems}`);
  assert.ok([...store.objects.keys()].filter((name) => name.includes('-p1-')).length > 1);
  await using fresh = await restoredAt(store, undefined, options);
  await write(fresh, 'end');
  const countEntries = async (): Promise<number> => {
    let count = 0;
    for await (const { data } of fresh.node('a').entries(1, { from: 1 })) {
      if (data.byteLength === 'end'.length) break;
      count += 1;
    }
    return count;
  };
  assert.equal(await fresh.drive(countEntries()), 14);
});

test('a shipper without the option and a store that hangs are named (slow)', async () => {
  const store = memoryStore(() => new Promise(() => {}));
  await using cluster = nodeCluster({ settings: settingsFor(store, { timeoutMs: 500 }) });
  const lacking = cluster.begin('c', { backup: undefined });
  await cluster.drive(Promise.all([cluster.begin('a'), cluster.begin('b'), lacking]));
  await cluster.makeLeader('c', 0);
  await cluster.run(2_000);
  assert.match(backupOf(cluster)?.failure ?? '', /node c leads .* lacks the option backup/);
  await cluster.makeLeader('b', 0);
  await cluster.run(2_000);
  assert.match(backupOf(cluster)?.failure ?? '', /has not answered within 500 ms/);
  const [event] = cluster.seat('b').observed.filter(({ name }) => name === 'backup-waits');
  assert.equal(codeOf(event?.fields.error), 'BACKUP_STORE_FAILED');
});

test('a wrong option backup is refused before the node opens', async () => {
  for (const [backup, message] of [
    ['/mnt', /backup.* expected an object/],
    [{}, /backup\.to.* is missing/],
    [{ to: 'ftp://user:secret@host' }, /^(?!.*secret).*"ftp"/],
    [{ to: '/mnt', keep: '7' }, /backup\.keep/],
    [{ to: '/mnt', keep: 7 }, /backup\.keep/],
    [{ to: '/mnt', kept: '7d' }, /backup\.kept.* is not known/],
  ] as const) {
    const opening = nodeCluster({ nodes: 1 }).begin('a', { backup: backup as BackupOptions });
    await assert.rejects(opening, { code: 'INVALID_OPTION', message });
  }
});
