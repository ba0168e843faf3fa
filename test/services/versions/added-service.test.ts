// The rollback of a release that has added a service: readiness, findings and backups.
// Slow: every test restarts three nodes several times.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import { defineMachine, type NodeOptions } from '../../../src/index.ts';
import { restoreBackup } from '../../../src/offline/backup/restore.ts';
import { sqlite } from '../../../src/sqlite/index.ts';
import { checkDeployment } from '../../../src/testing/index.ts';
import { systemClock } from '../../../src/time/system-clock.ts';
import { healthProbe } from '../../support/grpc-health.ts';
import { type MemoryStore, memoryStore } from '../../support/memory-store.ts';
import { type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const counter = (more = {}) =>
  defineMachine({
    initial: () => ({ count: 0 }),
    commands: { ...more, add: (state) => ++state.count },
  });
const [visits, waiting, hotfix] = [counter(), counter(), counter({ fix() {} })];
const tables = defineMachine({
  initial: sqlite({ schema: 'CREATE TABLE t (id INTEGER PRIMARY KEY)' }),
  commands: { add: (db) => Number(db.run('INSERT INTO t DEFAULT VALUES').lastInsertRowid) },
});
const all = { visits, waiting, tables };
const timeoutMs = 10_000;

function addToAll(cluster: NodeCluster): Promise<number[]> {
  const node = cluster.node('a');
  const services = [node.service(visits), node.service(waiting), node.service(tables)];
  return cluster.drive(Promise.all(services.map((each) => each.add(undefined, { timeoutMs }))));
}

/** A cluster that has run `visits` alone, and now has all services, each with one write. */
async function withAdded(t: TestContext, settings: Partial<NodeOptions> = {}) {
  const cluster = nodeCluster({ machine: undefined, settings: { tickMs: 50, ...settings } });
  t.after(() => cluster[Symbol.asyncDispose]());
  const directory = temporaryDirectory(t);
  const start = (id: string, options: Partial<NodeOptions>) =>
    cluster.restart(id, { stateDirectory: join(directory, id), ...options });
  const deploy = async (options: Partial<NodeOptions>, ids = 'abc'): Promise<void> => {
    for (const id of ids) {
      await cluster.close(id);
      await cluster.drive((await start(id, options)).waitForReady({ timeoutMs }));
    }
  };
  for (const id of 'abc') await start(id, { machines: { visits } });
  await cluster.run(3_000);
  await deploy({ machines: all });
  await addToAll(cluster);
  return { cluster, deploy, start };
}

/** The counts in the newest recovery point. */
async function countsIn(t: TestContext, from: MemoryStore): Promise<number[]> {
  const settings = { machines: all, stateDirectory: temporaryDirectory(t) };
  await using cluster = nodeCluster({ nodes: 1, machine: undefined, settings });
  const wal = cluster.seat('a').disk.attach(systemClock);
  await restoreBackup({ from, wal, nodeId: 'a', members: ['a'] });
  await cluster.open('a');
  return (await addToAll(cluster)).map((count) => count - 1);
}

test('a rollback without a service is ready, and a new release without it is not', async (t) => {
  const { cluster, deploy } = await withAdded(t);
  for (const _ of ['started', 'restarted'])
    await assert.rejects(deploy({ machines: { visits: hotfix } }, 'a'), /KOMMANDER_UNUSED=tables/);
  await deploy({ machines: { visits } }, 'a');
  const { nodes } = await cluster.drive(cluster.node('c').upgradeStatus());
  assert.ok(nodes.every(({ restart }) => restart.isSafe));
  await deploy({ machines: { visits } }, 'bc');
  const { findings } = await cluster.drive(cluster.node('a').explain());
  assert.deepEqual(
    findings.map(({ cause }) => cause),
    ['service-absent', 'service-absent'],
  );
  // From here on, a release without them loses nothing.
  await deploy({ machines: { visits: hotfix } });
  await deploy({ machines: all });
  assert.deepEqual(await addToAll(cluster), [2, 2, 2]);

  await assert.rejects(deploy({ machines: { visits, tables } }, 'a'), /KOMMANDER_UNUSED=waiting/);
  process.env.KOMMANDER_UNUSED = 'waiting';
  await deploy({ machines: { visits, tables } }, 'a').finally(
    () => delete process.env.KOMMANDER_UNUSED,
  );
  await deploy({ machines: { visits, tables } }, 'b');
});

test('a node that cannot get the data of an absent service is not ready, and says why', async (t) => {
  const { cluster, deploy, start } = await withAdded(t);
  const isServing = healthProbe(cluster);
  await deploy({ machines: { visits } });
  await cluster.crash('c');
  await cluster.seat('c').disk.wipe();
  const emptied = { machines: { visits }, stateDirectory: temporaryDirectory(t) };
  for (const _ of ['started', 'restarted']) await start('c', emptied);
  await cluster.run(3_000);
  await cluster.drive(cluster.node('a').readmit('c'));
  const lacksData = /lacks the data of "tables"/;
  await assert.rejects(cluster.drive(cluster.node('c').waitForReady({ timeoutMs })), lacksData);
  for (const _ of ['restarted', 'again']) await assert.rejects(deploy(emptied, 'c'), lacksData);
  assert.deepEqual(['a', 'c'].map(isServing), [true, false]);
  const { findings } = await cluster.drive(cluster.node('c').explain());
  assert.match(
    findings.flatMap(({ evidence }) => evidence).join(),
    /this node has none of its data/,
  );
  await assert.rejects(
    cluster.drive(cluster.node('a').setMembers({ c: 'removed' }, { timeoutMs })),
    /lacks the service "tables"/,
  );
  await deploy({ machines: all }, 'ab');
  await deploy({ ...emptied, machines: all }, 'c');
  assert.deepEqual(await addToAll(cluster), [2, 2, 2]);
});

test('a service whose disks were all replaced in its absence is reported as lost', async (t) => {
  const { cluster, deploy, start } = await withAdded(t);
  await deploy({ machines: { visits } });
  const emptied = temporaryDirectory(t);
  for (const id of 'cba') {
    await cluster.crash(id);
    await cluster.seat(id).disk.wipe();
    await start(id, { machines: { visits }, stateDirectory: join(emptied, id) });
    await cluster.run(3_000);
    await cluster.drive(cluster.node(id === 'a' ? 'b' : 'a').readmit(id));
    await cluster.run(3_000);
  }
  for (const id of 'abc') await start(id, { machines: all, stateDirectory: join(emptied, id) });
  await cluster.run(10_000);
  const { findings } = await cluster.drive(cluster.node('a').explain());
  assert.deepEqual(
    findings.map(({ cause }) => cause),
    ['quorum-lost'],
  );
  assert.match(findings[0]?.evidence.join() ?? '', /none has a replica.*tables and waiting/);
});

test('a node that has never had a replica of the service is ready after the rollback', async (t) => {
  const { deploy } = await withAdded(t, { replicationFactor: 1 });
  await deploy({ machines: { visits } }, 'abcabc');
});

test('the backup goes on without a service when its shipper dies', async (t) => {
  const to = memoryStore();
  const { cluster, start } = await withAdded(t, { backup: { to } });
  for (const id of 'abc') await cluster.crash(id);
  for (const id of 'abc') await start(id, { machines: { visits } });
  await cluster.run(10_000);
  const shipper = await cluster.leader(0);
  await cluster.crash(shipper);
  const survivor = cluster.node(shipper === 'a' ? 'b' : 'a');
  await cluster.drive(survivor.service(visits).add(undefined, { timeoutMs }));
  await cluster.run(8_000);
  assert.deepEqual(await countsIn(t, to), [2, 1, 1]);
});

for (const isCompacted of [false, true])
  test(`the backup goes on without a service, and keeps its ${isCompacted ? 'state' : 'log'}`, async (t) => {
    const [to, next] = [memoryStore(), memoryStore()];
    const { cluster, deploy, start } = await withAdded(t, {
      backup: { to, keep: '20s' },
      trailingEntries: 0,
    });
    const a = cluster.node('a');
    for (const id of isCompacted ? a.partitionIds() : []) await cluster.drive(a.checkpoint(id));
    await cluster.run(3_000);
    await addToAll(cluster);
    // The backup lacks these writes, and no disk says that they are committed.
    for (const id of 'abc') await cluster.crash(id);
    for (const id of 'abc') await start(id, { machines: { visits } });
    const visit = async (waitMs: number): Promise<void> => {
      await cluster.drive(cluster.node('a').service(visits).add(undefined, { timeoutMs }));
      await cluster.run(waitMs);
    };
    await visit(4_000);
    assert.deepEqual(await countsIn(t, to), [3, 2, 2]);
    await cluster.makeLeader('a', 0);
    // The bases are renewed meanwhile.
    await visit(30_000);
    await cluster.crash('c');
    await visit(4_000);
    assert.deepEqual(await countsIn(t, to), [5, 2, 2]);
    assert.ok(!cluster.seat('a').observed.some(({ name }) => name === 'backup-base-failed'));
    await checkDeployment({ from: waiting, to: waiting, backup: { from: to }, machine: 'waiting' });

    const backup = { to: Object.assign(next, { title: 'another' }) };
    for (const id of 'abc') await start(id, { machines: { visits }, backup });
    await visit(6_000);
    assert.deepEqual(await countsIn(t, next), [6, 2, 2]);
    await cluster.drive(buffer(cluster.node('b').backup()));
    await deploy({ machines: all, backup });
    await addToAll(cluster);
    await cluster.run(4_000);
    assert.deepEqual(await countsIn(t, next), [7, 3, 3]);
  });
