// The rollback of a release that has added a service: readiness, findings and backups.
// Slow: every test restarts three nodes several times.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import { verdictOf } from '../../../src/dashboard/verdict.ts';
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

/** A backup streams the database of an absent service, and virtual time would not wait for that. */
function readDatabasesAtOnce(t: TestContext): void {
  const { createReadStream } = fs;
  const { mock } = t.mock.method(
    fs,
    'createReadStream',
    (path: string, range: { start: number }) =>
      path.endsWith('.sqlite')
        ? [fs.readFileSync(path).subarray(range.start)]
        : createReadStream(path, range),
  );
  syncBuiltinESMExports();
  t.after(() => {
    mock.restore();
    syncBuiltinESMExports();
  });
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
  const { partitions } = await cluster.drive(cluster.node('a').verify());
  assert.deepEqual(
    partitions.flatMap(({ skipped }) => skipped.map(({ reason }) => reason)).sort(),
    ['tables', 'waiting'].map(
      (name) => `this image lacks the service "${name}", so first deploy one that has it`,
    ),
  );
  const overview = await cluster.drive(cluster.node('a').overview());
  assert.match(
    verdictOf({ cluster: overview, answeredMs: 0, nowMs: 0 }).headline,
    /lacks "tables"/,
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
  for (const id of 'ac') {
    const { findings } = await cluster.drive(cluster.node(id).explain());
    assert.match(findings.flatMap(({ evidence }) => evidence).join(), /data is missing on c,/);
  }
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

for (const [event, replaced, dead] of [
  ['a disk is replaced', 'c', ''],
  ['two disks are replaced', 'cb', ''],
  ['a voter dies', '', 'c'],
] as const)
  test(`the backup goes on without a service when ${event}, and the nodes restart`, async (t) => {
    const to = memoryStore();
    const { cluster, start } = await withAdded(t, { backup: { to } });
    const emptied = temporaryDirectory(t);
    const optionsOf = (id: string) => ({
      machines: { visits },
      ...(replaced.includes(id) && { stateDirectory: join(emptied, id) }),
    });
    for (const id of 'abc') await cluster.crash(id);
    for (const id of 'abc') await start(id, { machines: { visits } });
    await cluster.run(10_000);
    for (const id of replaced) {
      await cluster.crash(id);
      await cluster.seat(id).disk.wipe();
      await start(id, optionsOf(id));
      await cluster.run(3_000);
      await cluster.drive(cluster.node('a').readmit(id));
      await cluster.run(3_000);
    }
    for (const id of 'abc') await cluster.crash(id);
    for (const id of 'abc') if (id !== dead) await start(id, optionsOf(id));
    await cluster.makeLeader('b', 0);
    await cluster.drive(cluster.node('a').service(visits).add(undefined, { timeoutMs }));
    await cluster.run(8_000);
    assert.deepEqual(await countsIn(t, to), [2, 1, 1]);
    const { findings } = await cluster.drive(cluster.node('a').explain());
    const { severity } = findings.find(({ cause }) => cause === 'service-absent') ?? {};
    assert.equal(severity, replaced.length === 2 ? 'critical' : 'warning');
  });

test('a release may add a service while another is declared as unused', async (t) => {
  const { cluster, deploy, start } = await withAdded(t);
  await deploy({ machines: { visits } });
  const machines = { visits, hotfix };
  await assert.rejects(start('a', { machines }), /renamed.*KOMMANDER_UNUSED=tables,waiting/);
  process.env.KOMMANDER_UNUSED = 'tables,waiting';
  try {
    for (const id of 'abc') await start(id, { machines });
    const added = cluster.node('a').service(hotfix);
    assert.equal(await cluster.drive(added.add(undefined, { timeoutMs })), 1);
  } finally {
    delete process.env.KOMMANDER_UNUSED;
  }
  await deploy({ machines: { ...all, hotfix } });
  assert.deepEqual(await addToAll(cluster), [2, 2, 2]);
});

test('messages to an absent service hold only the call that has sent them', async (t) => {
  const fines = defineMachine({ name: 'fines', initial: () => ({}), commands: { add: () => {} } });
  const loans = defineMachine({
    name: 'loans',
    initial: () => ({}),
    commands: {
      lend() {},
      fine: (_, __: undefined, context) => context.send(fines.commands.add, undefined),
    },
  });
  const { cluster, deploy } = await withAdded(t);
  const wait = { waitForMessages: true, timeoutMs };
  const service = () => cluster.node('c').service(loans);
  await deploy({ machines: { ...all, loans } });
  await cluster.drive(service().lend(undefined, wait));
  await deploy({ machines: { ...all, loans, fines } });
  await cluster.drive(service().fine(undefined, wait));
  await deploy({ machines: { ...all, loans } }, 'ab');
  const once = { idempotencyKey: 'fine' };
  await cluster.drive(service().fine(undefined, once));
  await deploy({ machines: { ...all, loans } }, 'c');
  await cluster.drive(service().lend(undefined, wait));
  const again = service().fine(undefined, { ...once, ...wait });
  await assert.rejects(cluster.drive(again), { code: 'WAIT_TIMEOUT' });
});

for (const isCompacted of [false, true])
  test(`the backup goes on without a service, and keeps its ${isCompacted ? 'state' : 'log'}`, async (t) => {
    readDatabasesAtOnce(t);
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
