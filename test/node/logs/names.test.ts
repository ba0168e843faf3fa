// Named logs in the partition map: one partition for a name, without a state machine on any node.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine } from '../../../src/index.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { opened } from '../../support/backups.ts';
import { journal } from '../../support/journal.ts';
import { nodeCluster } from '../../support/node-cluster.ts';
import {
  namedLog,
  numbersFrom,
  publish,
  reviewsMs,
  span,
  statusOn,
} from '../../support/plain-logs.ts';

const offsets = defineMachine({ initial: () => ({}), commands: { idle() {} } });

test('callers on all nodes who ask for one name get one partition', async () => {
  await using cluster = await opened();
  const keep = { bytes: 1_000, ms: 60_000 };
  const asking = ['a', 'a', 'b', 'b', 'c', 'c'].map((id) =>
    cluster.node(id).createPartition({ name: 'orders', keep }),
  );
  const changes = await cluster.drive(Promise.all(asking));
  assert.deepEqual(
    changes.map(({ partitionId }) => partitionId),
    [2, 2, 2, 2, 2, 2],
  );
  const info = { partitionId: 2, name: 'orders', keep, range: undefined, rangeVersion: 0 };
  assert.deepEqual(changes[0]?.partitions, [{ ...info, replicationFactor: undefined, labels: [] }]);
  for (const node of ['a', 'b', 'c'].map((id) => cluster.node(id))) {
    assert.deepEqual(node.partitionIds(), [0, 1, 2]);
    assert.deepEqual(
      [node.partitionNamed('orders'), node.partitionNamed('Orders')],
      [2, undefined],
    );
  }
});

test('whenever the leader of partition 0 crashes, the callers still get one partition (slow)', async () => {
  for (let delayMs = 0; delayMs < 24; delayMs += 2) {
    await using cluster = await opened({ seed: 1 + delayMs });
    await cluster.makeLeader('a', 0);
    for (const seat of cluster.seats.values()) seat.disk.latencyMs = 4;
    const asking = ['b', 'c'].map((id) => cluster.node(id).createPartition({ name: 'orders' }));
    await cluster.run(delayMs);
    await cluster.crash('a');
    const changes = await cluster.drive(Promise.all(asking));
    assert.deepEqual(
      changes.map(({ partitionId }) => partitionId),
      [2, 2],
      `after ${delayMs} ms`,
    );
    assert.deepEqual(cluster.node('b').partitionIds(), [0, 1, 2]);
  }
});

test('other limits are refused until setRetention has replaced the present ones', async () => {
  await using log = await namedLog({ bytes: 1_000, ms: 60_000 });
  const { cluster, id } = log;
  const ask = (more: object) => cluster.node('b').createPartition({ name: 'orders', ...more });
  for (const more of [{}, { keep: { bytes: 1_000 } }, { keep: { bytes: 2_000, ms: 60_000 } }]) {
    const error = await cluster.driveFailure(ask(more));
    assert.equal(error.code, 'PARTITION_REFUSED');
    assert.match(error.message, /\{"bytes":1000,"ms":60000\}.*setRetention\(2, /);
  }
  await cluster.drive(cluster.node('c').setRetention(id, { bytes: 2_000 }));
  assert.deepEqual(statusOn(log, 'c').keep, { bytes: 2_000 });
  assert.equal((await cluster.drive(ask({ keep: { bytes: 2_000 } }))).partitionId, id);
  const misplaced = await cluster.driveFailure(
    ask({ keep: { bytes: 2_000 }, replicationFactor: 1 }),
  );
  assert.match(misplaced.message, /setPlacement/);
});

test('bad names and limits are refused, and a plan changes nothing', async () => {
  await using cluster = await opened({ nodes: 1 });
  const node = cluster.node('a');
  const names = ['', 'a b', 'a\n', 'bücher', 'x'.repeat(129), 7, null, {}];
  const limits = [0, -1, 1.5, Number.NaN, Infinity, 2 ** 53, '1000', 10n, null];
  const keeps = [1e9, '7d', null, [], new Date(), new Map(), { days: 7 }, { Bytes: 1 }];
  const allKeeps = [...keeps, ...limits.flatMap((limit) => [{ bytes: limit }, { ms: limit }])];
  const options = [
    ...names.map((name) => ({ name })),
    ...allKeeps.map((keep) => ({ name: 'orders', keep })),
    { keep: { bytes: 1 } },
    { name: 'orders', bytes: 1e9 },
    { name: 'orders', retention: { bytes: 1e9 } },
  ];
  for (const each of options)
    await assert.rejects(node.createPartition(each as never), { code: 'INVALID_OPTION' });
  for (const keep of [...allKeeps, undefined])
    await assert.rejects(node.setRetention(1, keep as never), { code: 'INVALID_OPTION' });
  await assert.rejects(node.setRetention(1, {}, { plan: true } as never), {
    code: 'INVALID_OPTION',
  });
  assert.throws(() => node.partitionNamed(2 as never), { code: 'INVALID_ARGUMENT' });
  assert.equal((await cluster.driveFailure(node.setRetention(1, {}))).code, 'PARTITION_REFUSED');
  assert.equal((await cluster.driveFailure(node.setRetention(9, {}))).code, 'UNKNOWN_PARTITION');
  const plan = await cluster.drive(node.createPartition({ name: 'x'.repeat(128), plan: true }));
  assert.deepEqual([plan.partitionId, plan.partitions[0]?.name?.length], [2, 128]);
  assert.deepEqual(node.partitionIds(), [0, 1]);
});

test('a named log takes no key, and is neither split nor merged', async () => {
  await using log = await namedLog(undefined, { nodes: 1 });
  const node = log.cluster.node('a');
  await assert.rejects(node.replicate(log.id, 'put', 'x', { key: 'k' }), /has no keys/);
  for (const change of [node.splitPartition(log.id), node.mergePartitions(1, log.id)])
    assert.equal((await log.cluster.driveFailure(change)).code, 'PARTITION_REFUSED');
});

test('beside services, a node joins and gets the log (slow)', async () => {
  const settings = { machines: { offsets } };
  await using log = await namedLog(undefined, { nodes: 4, firstMembers: 3, settings });
  const { cluster } = log;
  await publish(log, 20);
  const node = await cluster.open('d', { join: [cluster.seat('a').endpoint] });
  await cluster.drive(node.waitForReady({ timeoutMs: 30_000 }));
  await cluster.drive(node.service(offsets).idle());
  await cluster.converge(log.id);
  assert.deepEqual([statusOn(log, 'd').name, statusOn(log, 'd').log.bytes], ['orders', 2_000]);
  assert.deepEqual(
    (await cluster.drive(node.explain())).findings.filter(({ severity }) => severity !== 'info'),
    [],
  );
});

test('the option stateMachine gets no log, even after a crash during its removal', async () => {
  const madeFor = new Set<number>();
  const machine = (_: string, id: number) => madeFor.add(id) && journal();
  await using log = await namedLog({ bytes: 500 }, { nodes: 1, machine });
  const { cluster, id } = log;
  await publish(log, 20, { retry: false });
  await cluster.run(reviewsMs);
  await cluster.restart('a');
  assert.deepEqual(await numbersFrom(log, 'a'), span(15, 20));
  cluster.node('a').retain(id, statusOn(log, 'a').log.firstIndex, 'reader');
  const { disk } = cluster.seat('a');
  cluster.node('a').on('partitionsChanged', () => (disk.latencyMs = 1));
  cluster
    .node('a')
    .removePartition(id)
    .catch(() => {});
  const before = () => disk.latencyMs === 1;
  await cluster.until(before, 'the map lacks the log');
  await cluster.run(3);
  await cluster.restart('a');
  assert.equal(cluster.node('a').partitionNamed('orders'), undefined);
  assert.deepEqual([...madeFor], [1]);
  const again = await cluster.drive(cluster.node('a').createPartition({ name: 'orders' }));
  assert.equal(again.partitionId, id + 1);
});

test('the log store may use the format for lasting logs only once a log is named', async () => {
  await using cluster = nodeCluster({ nodes: 1, machine: undefined });
  let isAllowed = false;
  const _allowLastingLogs = (): void => {
    isAllowed = true;
  };
  const node = await cluster.open('a', { wal: { ...memoryWal(), _allowLastingLogs } });
  await cluster.drive(node.createPartition());
  await cluster.drive(node.createPartition({ name: 'orders', plan: true }));
  assert.equal(isAllowed, false);
  await cluster.drive(node.createPartition({ name: 'orders' }));
  assert.equal(isAllowed, true);
});
