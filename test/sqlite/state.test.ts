// States in SQLite on whole nodes: restarts, retries, snapshots, splits, merges, versions and
// comparisons, and databases that do not belong to the node's log.

import assert from 'node:assert/strict';
import { cpSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import {
  command,
  defineMachine,
  type NodeOptions,
  openNode,
  restoreBackup,
  type ServiceHandle,
  saveBackup,
} from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { memoryNetwork } from '../../src/transport/memory.ts';
import { loadSqlite } from '../../src/wal/directory/node-sqlite.ts';
import { durableWal } from '../../src/wal/durable.ts';
import { collected } from '../support/backups.ts';
import { type NodeCluster, nodeCluster } from '../support/node-cluster.ts';
import { recoverInto, storesOf } from '../support/recovered-cluster.ts';
import { laterMs, pricedShows, shows } from '../support/sqlite-shows.ts';

const root = mkdtempSync(join(tmpdir(), 'kommander-states-'));
after(() => rmSync(root, { recursive: true }));

interface Fixture extends NodeCluster {
  directoryOf(nodeId: string): string;
  start(nodeId: string, settings?: Partial<NodeOptions>): Promise<unknown>;
  readonly at: (nodeId: string) => ServiceHandle<typeof shows>;
  readonly drive: <Result>(promise: Promise<Result>) => Promise<Result>;
}

async function opened(nodes: number, settings: Partial<NodeOptions> = {}): Promise<Fixture> {
  const cluster = nodeCluster({ nodes, settings: { stateMachine: shows, ...settings } });
  const directory = mkdtempSync(join(root, 'cluster-'));
  const directoryOf = (nodeId: string): string => join(directory, nodeId);
  const start: Fixture['start'] = (nodeId, own) =>
    cluster.open(nodeId, { stateDirectory: directoryOf(nodeId), ...own });
  for (const nodeId of cluster.nodeIds) await start(nodeId);
  await cluster.leader();
  const at: Fixture['at'] = (nodeId) => cluster.node(nodeId).service(shows);
  return Object.assign(cluster, { directoryOf, start, at });
}

async function assertEqualReplicas(cluster: NodeCluster, partitionId = 1): Promise<void> {
  await cluster.converge(partitionId);
  const { outcome } = await cluster.drive(cluster.node('a').verify(partitionId));
  assert.equal(outcome, 'equal');
}

const names = Array.from({ length: 12 }, (_, at) => `show ${at}`);

async function fill({ drive, at }: Fixture): Promise<void> {
  await drive(Promise.all(names.map((show) => at('a').open(show))));
  for (const seats of [3, 1, 2])
    await drive(Promise.all(names.map((show) => at('a').book({ show, seats }))));
}

for (const tableCount of [1, 30])
  test(`the size for \`splitBytes\` has the rows, but neither results nor ${tableCount} empty tables (slow)`, async () => {
    const tables = Array.from({ length: tableCount }, (_, at) => `t${at} (id TEXT UNIQUE, text)`);
    const texts = defineMachine({
      initial: sqlite({ schema: tables.map((table) => `CREATE TABLE ${table};`).join('') }),
      commands: {
        echo: (_db, length: number) => 'x'.repeat(length),
        keep: (db, length: number) =>
          void db.run('INSERT INTO t0 (text) VALUES (zeroblob(?))', length),
      },
    });
    await using cluster = await opened(1, { stateMachine: texts });
    const node = cluster.node('a');
    for (const [name, expectedBytes] of [
      ['echo', 0],
      ['keep', 500_000],
    ] as const) {
      await cluster.drive(node.service(texts)[name](500_000));
      await cluster.drive(node.checkpoint(1));
      const { stateBytes = Number.NaN } = node.status().partitions[1] ?? {};
      assert.ok(Math.abs(stateBytes - expectedBytes) < 32_768, `${stateBytes} bytes after ${name}`);
    }
  });

test('a backup adds no results to the size for `splitBytes`, and a merge adds its rows at once (slow)', async () => {
  const byId = { key: (id: string) => id };
  const blobs = defineMachine({
    initial: sqlite({ schema: 'CREATE TABLE t (id TEXT PRIMARY KEY, blob)', keys: { t: 'id' } }),
    commands: {
      echo: command(byId, () => 'x'.repeat(500_000)),
      keep: command(byId, (db, id) => void db.run('INSERT INTO t VALUES (?, zeroblob(40000))', id)),
    },
  });
  await using cluster = await opened(1, { stateMachine: blobs });
  const { drive } = cluster;
  const node = cluster.node('a');
  const bytesOf = (id: number): number =>
    cluster.node('a').status().partitions[id]?.stateBytes ?? Number.NaN;
  await drive(node.splitPartition(1));
  await drive(Promise.all(names.map((id) => node.service(blobs).keep(id))));
  await drive(node.service(blobs).echo('any'));
  for (const id of [1, 2]) await drive(node.checkpoint(id));
  const rowBytes = bytesOf(1) + bytesOf(2);
  await drive(collected(node.backup()));
  assert.equal(bytesOf(1) + bytesOf(2), rowBytes);
  await cluster.crash('a');
  await cluster.start('a');
  await cluster.leader();
  assert.equal(bytesOf(1) + bytesOf(2), rowBytes);
  await drive(cluster.node('a').mergePartitions(1, 2));
  assert.ok(bytesOf(1) >= 40_000 * names.length, `${bytesOf(1)} bytes`);
});

test('a database that a start replaces by its snapshot does not keep its former size (slow)', async () => {
  await using cluster = await opened(1);
  const { drive, at } = cluster;
  const [directory, copy] = [cluster.directoryOf('a'), cluster.directoryOf('copy')];
  await drive(at('a').open('hamlet'));
  await drive(cluster.node('a').checkpoint(1));
  cpSync(directory, copy, { recursive: true });
  await drive(Promise.all(names.map((show) => at('a').open(show.padEnd(900)))));
  await drive(collected(cluster.node('a').backup()));
  const bytesOf = (): number => cluster.node('a').status().partitions[1]?.stateBytes ?? 0;
  await cluster.crash('a');
  await cluster.start('a', { stateDirectory: copy });
  await cluster.leader();
  await drive(at('a').show('hamlet'));
  assert.ok(bytesOf() >= 900 * names.length, `${bytesOf()} bytes`);
});

test('without a directory, a test has temporary databases that checkpoints store (slow)', async () => {
  await using cluster = nodeCluster({ nodes: 1, settings: { stateMachine: shows } });
  await cluster.openAll();
  await cluster.drive(cluster.node('a').service(shows).open('hamlet'));
  await cluster.drive(cluster.node('a').checkpoint(1));
  const node = await cluster.restart('a');
  assert.equal((await cluster.drive(node.service(shows).show('hamlet'))).free, 100);
  const { stateBytes: bytesBefore = Number.NaN } = node.status().partitions[1] ?? {};
  for (const letter of 'abcdefghij')
    await cluster.drive(node.service(shows).open(letter.repeat(500)));
  await cluster.drive(node.checkpoint(1));
  assert.ok((node.status().partitions[1]?.stateBytes ?? 0) > bytesBefore, 'the size is renewed');
});

test('a restart applies nothing twice, and a retry gets its result or refusal', async () => {
  await using cluster = await opened(1);
  const { drive, at } = cluster;
  await drive(at('a').open('hamlet'));
  const book = (seats: number) =>
    drive(at('a').book.attempt({ show: 'hamlet', seats }, { idempotencyKey: `${seats}` }));
  const first = [await book(1)];
  await drive(cluster.node('a').checkpoint(1));
  first.push(await book(2), await book(13));
  assert.deepEqual(first, [
    { refusal: undefined, result: { free: 99 } },
    { refusal: undefined, result: { free: 97 } },
    { refusal: 'UNLUCKY', details: { seats: 13 } },
  ]);
  for (const stop of ['crash', 'close'] as const) {
    await cluster[stop]('a');
    await cluster.start('a');
    assert.deepEqual([await book(1), await book(2), await book(13)], first);
    assert.deepEqual((await drive(at('a').show('hamlet'))).seats, [1, 2]);
  }
});

test('a replica that is far behind gets the database, and equals the others (slow)', async () => {
  await using cluster = await opened(3, { trailingEntries: 0 });
  await cluster.makeLeader('a');
  await cluster.close('c');
  await fill(cluster);
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(1_000);
  let restoredCount = 0;
  await cluster.start('c', { listeners: { snapshotRestored: () => restoredCount++ } });
  await cluster.drive(cluster.at('c').book({ show: 'show 1', seats: 1 }));
  await assertEqualReplicas(cluster);
  assert.ok(restoredCount > 0);
  await cluster.close('c');
  await cluster.start('c');
  await assertEqualReplicas(cluster);
});

test('rows and timers follow their keys through a split, a merge and restarts (slow)', async () => {
  await using cluster = await opened(3);
  const { drive, at } = cluster;
  await fill(cluster);
  await drive(Promise.all(names.map((show) => at('a').later({ show, seats: 4 }))));
  const expect = async (seats: readonly number[], partitionIds: number[]): Promise<void> => {
    await cluster.close('b');
    await cluster.start('b');
    const free = seats.reduce((rest, each) => rest - each, 100);
    for (const id of names) assert.deepEqual(await drive(at('b').show(id)), { id, free, seats });
    assert.equal(await drive(at('b').count()), names.length);
    for (const id of partitionIds) await assertEqualReplicas(cluster, id);
  };
  await drive(cluster.node('a').splitPartition(1));
  await expect([3, 1, 2], [1, 2]);
  await drive(Promise.all(names.map((show) => at('c').book({ show, seats: 1 }))));
  await drive(cluster.node('a').mergePartitions(1, 2));
  await expect([3, 1, 2, 1], [1]);
  await cluster.run(laterMs);
  await expect([3, 1, 2, 1, 4], [1]);
  await cluster.close('c');
  assert.deepEqual(readdirSync(cluster.directoryOf('c')), ['partition-1.sqlite']);
});

test('all replicas migrate in a rolling deployment (slow)', async () => {
  await using cluster = await opened(3);
  await fill(cluster);
  for (const nodeId of cluster.nodeIds) {
    await cluster.close(nodeId);
    await cluster.start(nodeId, { stateMachine: pricedShows });
  }
  await cluster.run(1_000);
  const show = await cluster.drive(cluster.node('b').service(pricedShows).show('show 1'));
  assert.deepEqual(show, { id: 'show 1', free: 94, price: 10, seats: [3, 1, 2] });
  await assertEqualReplicas(cluster);
  await cluster.close('c');
  await cluster.start('c');
  const { stopped } = cluster.node('c').status().partitions[1] ?? {};
  assert.match(JSON.stringify(stopped), /deploy the newer code/);
});

test('a comparison names the table that was changed from outside (slow)', async () => {
  await using cluster = await opened(3);
  await fill(cluster);
  await cluster.converge();
  const outside = new (loadSqlite().DatabaseSync)(
    join(cluster.directoryOf('c'), 'partition-1.sqlite'),
  );
  outside.exec('UPDATE bookings SET seats = 7 WHERE rowid = 5');
  outside.close();
  const { outcome, partitions } = await cluster.drive(cluster.node('a').verify(1));
  assert.deepEqual([outcome, partitions[0]?.path], ['different', '$.bookings']);
  await cluster.drive(cluster.node('a').rebuild(1, { nodeId: 'c', from: 'a' }));
  await assertEqualReplicas(cluster);
});

test('a database of another log is refused and left alone, and a lost one is noticed (slow)', async () => {
  await using first = await opened(1);
  await using second = await opened(1, { seed: 77 });
  for (const cluster of [first, second]) {
    await fill(cluster);
    await cluster.drive(cluster.node('a').checkpoint(1));
    await cluster.close('a');
  }
  const refusal = { code: 'APPLY_FAILED', message: /belongs to another log/ };
  await assert.rejects(second.start('a', { stateDirectory: first.directoryOf('a') }), refusal);
  await using wiped = nodeCluster({ nodes: 1, seed: 2, settings: { stateMachine: shows } });
  await assert.rejects(wiped.open('a', { stateDirectory: first.directoryOf('a') }), refusal);

  const moved = `${first.directoryOf('a')}-moved`;
  cpSync(first.directoryOf('a'), moved, { recursive: true });
  await assert.rejects(first.start('a', { stateDirectory: join(root, 'none') }), /store was lost/);
  await first.start('a', { stateDirectory: moved });
  assert.equal(await first.drive(first.at('a').count()), names.length);
});

test('an older copy of a database gets the entries that the log still has (slow)', async () => {
  await using cluster = await opened(1);
  await cluster.drive(cluster.at('a').open('hamlet'));
  await cluster.close('a');
  const older = `${cluster.directoryOf('a')}-older`;
  cpSync(cluster.directoryOf('a'), older, { recursive: true });
  await cluster.start('a');
  await fill(cluster);
  await cluster.drive(cluster.node('a').checkpoint(1));
  const all = () => cluster.drive(Promise.all(names.map((name) => cluster.at('a').show(name))));
  const expected = await all();
  await cluster.close('a');
  await cluster.start('a', { stateDirectory: older });
  assert.deepEqual(await all(), expected);
});

test("a recovered cluster continues with a copy of the survivor's database (slow)", async () => {
  await using old = await opened(3);
  await fill(old);
  await old.drive(old.node('a').checkpoint(1));
  await old.converge();
  const stores = await storesOf(old, 'b');
  const stateDirectory = join(root, 'recovered');
  cpSync(old.directoryOf('b'), stateDirectory, { recursive: true });
  await using fresh = nodeCluster({ nodes: 1, settings: { stateMachine: shows, stateDirectory } });
  await recoverInto(fresh, stores);
  const booking = fresh.node('a').service(shows).book({ show: 'show 1', seats: 4 });
  assert.deepEqual(await fresh.drive(booking), { free: 90 });
});

test('a node in a worker thread keeps results, splits, and makes a backup that restores (slow)', async () => {
  const options = {
    nodeId: 'a',
    listen: '127.0.0.1:0',
    members: ['a'],
    tickMs: 10,
    logger: () => {},
    machines: { shows },
  };
  const data = join(root, 'worker');
  const booking = [{ show: 'hamlet', seats: 2 }, { idempotencyKey: 'first' }] as const;
  {
    await using node = await openNode({ ...options, data });
    await node.service(shows).open('hamlet');
    await node.service(shows).book(...booking);
  }
  assert.equal(readdirSync(join(data, 'state')).length, 1, 'the database was closed');
  {
    await using node = await openNode({ ...options, data, worker: true });
    assert.deepEqual(await node.service(shows).book(...booking), { free: 98 });
    await Promise.all(names.map((show) => node.service(shows).open(show)));
    await node.splitPartition(shows);
    await saveBackup(node.backup(), join(root, 'backup'));
  }
  assert.equal(readdirSync(join(data, 'state')).length, 2, 'the databases were closed');
  const restored = join(root, 'restored');
  const wal = durableWal({ path: restored });
  await restoreBackup({ directory: join(root, 'backup'), nodeId: 'a', members: ['a'], wal });
  const adapters = () => ({
    wal: durableWal({ path: restored }),
    transport: memoryNetwork().transport(),
  });
  await assert.rejects(openNode({ ...options, ...adapters() }), {
    code: 'INVALID_OPTION',
    message: /stateDirectory/,
  });
  const former = { ...options, data: restored, stateDirectory: join(data, 'state') };
  await assert.rejects(openNode(former), /belongs to another log/);
  await using node = await openNode({ ...options, data: restored });
  assert.deepEqual(await node.service(shows).book(...booking), { free: 98 });
  assert.equal(await node.service(shows).count(), names.length + 1);
});

test('a new replica without the old code gets no snapshot from before the switch (slow)', async () => {
  await using cluster = nodeCluster({
    nodes: 4,
    firstMembers: 3,
    settings: { trailingEntries: 6 },
  });
  const directory = mkdtempSync(join(root, 'cluster-'));
  const optionsOf = (nodeId: string, stateMachine: NodeOptions['stateMachine'] & object) => ({
    stateDirectory: join(directory, nodeId),
    stateMachine,
  });
  const definition = { ...pricedShows.definition, previous: undefined, migrate: undefined };
  const alone = defineMachine(definition as never) as never as typeof pricedShows;
  for (const nodeId of ['a', 'b']) await cluster.open(nodeId, optionsOf(nodeId, pricedShows));
  await cluster.open('c', optionsOf('c', shows));
  await cluster.makeLeader('a');
  // The log must be compacted, but not beyond the snapshot that the backup takes.
  for (const show of names) await cluster.drive(cluster.node('c').service(shows).open(show));
  await cluster.drive(saveBackup(cluster.node('a').backup(), join(directory, 'backup')));
  await cluster.restart('c', optionsOf('c', pricedShows));
  await cluster.run(1_000);
  const joining = { ...optionsOf('d', alone), join: [cluster.seat('a').endpoint] };
  const joined = await cluster.open('d', joining);
  await cluster.run(1_000);
  const { stopped, machineVersion } = joined.status().partitions[1] ?? {};
  assert.deepEqual([stopped, machineVersion], [undefined, 2]);
});
