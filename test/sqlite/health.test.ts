// What goes wrong with the file of one node's state in SQLite stays on that node, is reported, and
// heals: damaged pages, deleted files, a full disk, other programs, and the room of deleted rows.

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { DatabaseSync } from 'node:sqlite';
import { after, type TestContext, test } from 'node:test';
import {
  command,
  defineMachine,
  type KommanderNode,
  type NodeOptions,
  openNode,
  query,
  type ServiceHandle,
  saveBackup,
} from '../../src/index.ts';
import { healingLimits } from '../../src/node/api/divergence/automatic-rebuild.ts';
import { readNotes } from '../../src/node/shared/apply-notes.ts';
import { inlineDisk } from '../../src/sqlite/disk.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { walLimits } from '../../src/sqlite/log-limits.ts';
import { upkeepLimits } from '../../src/sqlite/upkeep.ts';
import { virtualClock } from '../../src/testing/virtual-clock.ts';
import { loadSqlite } from '../../src/wal/directory/node-sqlite.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../support/node-cluster.ts';
import { sqliteReplica } from '../support/sqlite-replica.ts';
import { until } from '../support/until.ts';

const root = fs.mkdtempSync(join(tmpdir(), "kommander-health it's 100%-"));
after(() => fs.rmSync(root, { recursive: true }));

/** The table has neither a primary key nor an index, so a plain VACUUM would change its rowids. */
const notes = defineMachine({
  initial: sqlite({
    schema: 'CREATE TABLE notes (owner TEXT, text TEXT)',
    keys: { notes: 'owner' },
  }),
  commands: {
    add: command({ key: () => 'me' }, (db, count: number) => {
      const { last = 0 } = db.get<{ last: number }>('SELECT count(*) AS last FROM notes') ?? {};
      for (let at = last + 1; at <= last + count; at++)
        db.run("INSERT INTO notes VALUES ('me', ?)", `note ${at} `.padEnd(1_000, '.'));
      return last + count;
    }),
    drop: command({ key: () => 'me' }, (db, through: number) => {
      db.run('DELETE FROM notes WHERE rowid <= ?', through);
    }),
  },
  queries: {
    rowids: query({ key: () => 'me' }, (db) =>
      db.all<{ id: number }>('SELECT rowid AS id FROM notes').map(({ id }) => id),
    ),
    first: query({ key: () => 'me' }, (db) => db.get('SELECT rowid AS id FROM notes LIMIT 1')?.id),
  },
});

interface Fixture extends NodeCluster {
  pathOf(nodeId: string): string;
  start(nodeId: string, settings?: Partial<NodeOptions>): Promise<unknown>;
  readonly at: (nodeId: string) => ServiceHandle<typeof notes>;
  readonly drive: <Result>(promise: Promise<Result>) => Promise<Result>;
  readonly node: (nodeId: string) => KommanderNode;
  count(nodeId: string): Promise<number>;
  logged(nodeId: string, name: string): number;
  /** The causes of findings, each with its node. */
  found(nodeId: string): Promise<string[]>;
  /** Closes the node, changes its file, and starts it again. */
  tamper(nodeId: string, change: (path: string) => void): Promise<void>;
  assertEqual(): Promise<void>;
}

async function opened(nodes: number, rowCount = 40): Promise<Fixture> {
  const cluster = nodeCluster({ nodes, settings: { stateMachine: notes } });
  const directory = fs.mkdtempSync(join(root, 'cluster-'));
  const drive: Fixture['drive'] = (promise) => cluster.drive(promise);
  const node: Fixture['node'] = (nodeId) => cluster.node(nodeId);
  const own: Omit<Fixture, keyof NodeCluster> = {
    pathOf: (nodeId) => join(directory, nodeId, 'partition-1.sqlite'),
    start: (nodeId, more) =>
      cluster.open(nodeId, { stateDirectory: join(directory, nodeId), ...more }),
    at: (nodeId) => node(nodeId).service(notes),
    count: async (nodeId) => (await drive(own.at(nodeId).rowids())).length,
    logged: (nodeId, name) =>
      cluster.seat(nodeId).observed.filter((each) => each.name === name).length,
    found: async (nodeId) =>
      (await drive(node(nodeId).explain())).findings
        .filter(({ cause }) => /^(?:database|disk|replica-stopped|digest|replicas)/.test(cause))
        .map((each) => `${each.cause} ${each.nodeId}`),
    async tamper(nodeId, change) {
      await cluster.close(nodeId);
      change(own.pathOf(nodeId));
      await own.start(nodeId);
    },
    async assertEqual() {
      await cluster.converge();
      assert.equal((await drive(node('a').verify(1))).outcome, 'equal');
      assert.deepEqual(await own.found('a'), []);
    },
  };
  for (const nodeId of cluster.nodeIds) await own.start(nodeId);
  await cluster.leader();
  await drive(own.at('a').add(rowCount));
  await drive(node('a').checkpoint(1));
  await cluster.converge();
  await cluster.run(electionMs);
  return Object.assign(cluster, own);
}

function zero(path: string, position: number): void {
  const file = fs.openSync(path, 'r+');
  fs.writeSync(file, Buffer.alloc(4_096), 0, 4_096, position - (position % 4_096));
  fs.closeSync(file);
}

/** Spoils the first page of a table or an index. */
function spoilRoot(path: string, name: string): void {
  const database = new (loadSqlite().DatabaseSync)(path);
  const row = database.prepare('SELECT rootpage FROM sqlite_schema WHERE name = ?').get(name);
  database.close();
  zero(path, (Number(row?.rootpage) - 1) * 4_096);
}

/** A free page may have the row too. */
function spoil(path: string): void {
  for (const { index } of fs.readFileSync(path, 'latin1').matchAll(/note 30 /g)) zero(path, index);
}

async function backupOf(cluster: NodeCluster, nodeId: string): Promise<string> {
  const read = async (): Promise<string> => {
    let text = '';
    for await (const piece of cluster.node(nodeId).backup())
      text += Buffer.from(piece).toString('latin1');
    return text;
  };
  return await cluster.drive(read());
}

function lowered<Limits extends object>(limits: Limits, lower: Partial<Limits>): Disposable {
  const usual = { ...limits };
  Object.assign(limits, lower);
  return { [Symbol.dispose]: () => void Object.assign(limits, usual) };
}

/** @returns the function that limits the pages of the database which the node has opened last */
async function quotaOf(
  t: TestContext,
  cluster: Fixture,
  nodeId: string,
): Promise<(pages: number) => void> {
  const opening = t.mock.method(loadSqlite().DatabaseSync.prototype, 'exec');
  await cluster.tamper(nodeId, () => {});
  const call = opening.mock.calls.findLast(({ arguments: [sql] }) => sql?.includes('= WAL'));
  opening.mock.restore();
  return (pages) =>
    (call?.this as DatabaseSync | undefined)?.exec(`PRAGMA max_page_count = ${pages}`);
}

for (const [finder, meet] of Object.entries<(cluster: Fixture) => Promise<void>>({
  query: async (cluster) => assert.equal(await cluster.count('c'), 40),
  command: async ({ drive, at }) => assert.equal(await drive(at('c').add(1)), 41),
  backup: async (cluster) => assert.match(await backupOf(cluster, 'c'), /note 30 /),
  scan: (cluster) => cluster.run(upkeepLimits.firstScanMs + 2 * upkeepLimits.tickMs),
}))
  test(`a leader whose damage a ${finder} finds hands over, and is rebuilt${finder === 'command' ? ' (slow)' : ''}`, async () => {
    await using cluster = await opened(3);
    await cluster.tamper('c', spoil);
    await cluster.makeLeader('c');
    await meet(cluster);
    await cluster.until(() => cluster.logged('c', 'replica-rebuilt') === 1, 'c is rebuilt');
    assert.notEqual(await cluster.leader(), 'c');
    assert.ok(fs.existsSync(`${cluster.pathOf('c')}.damaged`));
    assert.ok(cluster.logged('c', 'database-damaged') > 0);
    await cluster.drive(cluster.at('c').add(1));
    await cluster.assertEqual();
    assert.equal(cluster.logged('c', 'replica-stopped'), 0);
  });

for (const [what, change] of Object.entries<(path: string) => void>({
  'without its first page': (path) => zero(path, 0),
  'whose timers are damaged': (path) => spoilRoot(path, '_kommander_due'),
  'that is lost': (path) => fs.rmSync(path),
}))
  test(`a node starts with a database ${what}, and answers nothing from it (slow)`, async () => {
    await using cluster = await opened(3);
    await cluster.tamper('c', change);
    const local = cluster.at('c').rowids(undefined, { consistency: 'local' });
    assert.equal((await cluster.drive(local)).length, 40);
    await cluster.until(() => cluster.logged('c', 'replica-rebuilt') === 1, 'c is rebuilt');
    await cluster.assertEqual();
  });

for (const [when, change] of Object.entries<(path: string) => void>({
  'it is opened': (path) => zero(path, 0),
  'its log is replayed': (path) => spoilRoot(path, 'notes'),
}))
  for (const role of ['voter', 'learner'] as const)
    test(`a founder whose damage shows when ${when} ${role === 'voter' ? 'is rebuilt from a later voter' : 'does not start beside a learner'} (slow)`, async () => {
      await using cluster = nodeCluster({
        nodes: 2,
        firstMembers: 1,
        settings: { stateMachine: notes },
      });
      const stateDirectory = fs.mkdtempSync(join(root, 'founder-'));
      const path = join(stateDirectory, 'partition-1.sqlite');
      const add = () => cluster.drive(cluster.node('a').service(notes).add(1));
      await cluster.open('a', { stateDirectory });
      await add();
      // As after a crash, the database lacks entries from before the join. It is read while the
      // node runs, because a restarted leader would keep a snapshot for its new member.
      const reader = new (loadSqlite().DatabaseSync)(path);
      const earlier = reader.serialize();
      reader.close();
      await add();
      await cluster.open('b', { join: [cluster.seat('a').endpoint], joinAs: 'learner' });
      await cluster.drive(cluster.node('b').waitForReady());
      await cluster.drive(cluster.node('a').setMembers({ b: role }));
      await add();
      await cluster.crash('a');
      // The crashed node's connection is still open in this process, so the file must be a new one.
      for (const suffix of ['', '-wal', '-shm']) fs.rmSync(path + suffix, { force: true });
      fs.writeFileSync(path, earlier);
      change(path);
      const opening = cluster.open('a', { stateDirectory });
      if (role === 'learner') return await assert.rejects(opening, /no other voter has the state/);
      await opening;
      const { observed } = cluster.seat('a');
      await cluster.until(
        () => observed.some(({ name }) => name === 'replica-rebuilt'),
        'a is rebuilt',
      );
      assert.equal(await add(), 4);
    });

for (const [change, isFirst] of [
  ['split', true],
  ['merge', true],
  ['merge', false],
] as const)
  test(`a ${change} that meets damage in its ${isFirst ? 'first' : 'second'} partition stops no replica (slow)`, async () => {
    await using cluster = await opened(3);
    const { drive, node } = cluster;
    if (change === 'merge') await drive(node('a').splitPartition(1));
    const ownId = node('a').partitionOf('me', notes);
    // Without a later entry, a start would restore the snapshot of the split.
    await drive(cluster.at('c').add(0));
    await cluster.tamper('c', (path) => spoil(path.replace('-1.sqlite', `-${ownId}.sqlite`)));
    const otherId = 3 - ownId;
    if (change === 'split') await drive(node('a').splitPartition(1));
    else if (isFirst) await drive(node('a').mergePartitions(ownId, otherId));
    else await drive(node('a').mergePartitions(otherId, ownId));
    await cluster.drive(cluster.at('c').add(1));
    await cluster.run(20 * electionMs);
    for (const _ of ['running', 'restarted']) {
      assert.equal(await cluster.count('c'), 41);
      assert.equal((await drive(node('a').verify())).outcome, 'equal');
      assert.deepEqual(await cluster.found('a'), []);
      await cluster.tamper('c', () => {});
    }
    assert.ok(cluster.logged('c', 'database-damaged') > 0);
  });

test('damage that a trial meets is no failure of the migration (slow)', async () => {
  const migrate = 'CREATE INDEX texts ON notes (text)';
  const stateMachine = defineMachine({
    commands: {},
    version: 2,
    previous: notes,
    initial: sqlite({
      schema: `CREATE TABLE notes (owner TEXT, text TEXT); ${migrate}`,
      keys: { notes: 'owner' },
    }),
    migrate,
  });
  await using cluster = await opened(3);
  for (const nodeId of cluster.nodeIds) await cluster.close(nodeId);
  spoil(cluster.pathOf('c'));
  for (const nodeId of cluster.nodeIds) await cluster.start(nodeId, { stateMachine });
  const isSwitched = (nodeId: string): boolean => cluster.logged(nodeId, 'version-switched') > 0;
  await cluster.until(() => cluster.nodeIds.some(isSwitched), 'the version is switched');
  assert.equal(cluster.logged('c', 'migration-failed'), 0);
  await cluster.until(() => cluster.logged('c', 'replica-rebuilt') === 1, 'c is rebuilt');
  await cluster.assertEqual();
});

test('a damaged replica keeps its vote, so that two of three nodes go on (slow)', async () => {
  await using cluster = await opened(3);
  await cluster.tamper('c', spoil);
  await cluster.makeLeader('c');
  await cluster.crash('a');
  assert.equal(await cluster.drive(cluster.at('b').add(1)), 41);
  await cluster.until(() => cluster.logged('c', 'replica-rebuilt') === 1, 'c is rebuilt');
  assert.equal(await cluster.count('c'), 41);
});

test('damage reaches no peer, and the attempts to rebuild end (slow)', async () => {
  using _ = lowered(healingLimits, { attemptsMax: 2 });
  await using cluster = await opened(2);
  for (const nodeId of cluster.nodeIds) await cluster.tamper(nodeId, spoil);
  await assert.rejects(backupOf(cluster, 'a'), { code: 'APPLY_FAILED', message: /is damaged/ });
  await cluster.run(20 * electionMs);
  for (const nodeId of cluster.nodeIds) {
    assert.equal(cluster.logged(nodeId, 'rebuild-failed'), 2);
    assert.ok(!fs.existsSync(`${cluster.pathOf(nodeId)}.damaged`));
  }
  assert.deepEqual((await cluster.found('a')).sort(), ['database-damaged a', 'database-damaged b']);
  assert.equal(await cluster.drive(cluster.at('a').first()), 1);
});

test('the only replica serves until it meets its damage, gives no backup, and keeps its file', async () => {
  await using cluster = await opened(1);
  await cluster.tamper('a', spoil);
  const failure = { code: 'APPLY_FAILED', message: /is damaged.*restore a backup/ };
  await assert.rejects(backupOf(cluster, 'a'), failure);
  assert.deepEqual(await cluster.found('a'), ['database-damaged a']);
  assert.equal(await cluster.drive(cluster.at('a').first()), 1);
  await assert.rejects(cluster.count('a'), failure);
  assert.deepEqual(await cluster.found('a'), ['replica-stopped a']);
  assert.ok(fs.readFileSync(cluster.pathOf('a')).includes('note 40 '));
});

test('no write is lost when the write-ahead log is deleted', async () => {
  await using cluster = await opened(1);
  fs.rmSync(`${cluster.pathOf('a')}-wal`);
  await cluster.drive(cluster.at('a').add(1));
  await cluster.drive(cluster.node('a').checkpoint(1));
  assert.deepEqual(await cluster.found('a'), ['database-disturbed a']);
  await cluster.drive(cluster.at('a').add(1));
  // The connection of a crashed node stays open in this process, so the next one gets copies.
  const stateDirectory = fs.mkdtempSync(join(root, 'copy-'));
  for (const end of ['', '-wal'])
    fs.copyFileSync(cluster.pathOf('a') + end, join(stateDirectory, `partition-1.sqlite${end}`));
  await cluster.crash('a');
  await cluster.start('a', { stateDirectory });
  assert.equal(await cluster.count('a'), 42);
});

test('a replica whose database is deleted while it runs is rebuilt (slow)', async () => {
  await using cluster = await opened(3);
  fs.rmSync(cluster.pathOf('c'));
  await cluster.until(() => cluster.logged('c', 'replica-rebuilt') === 1, 'c is rebuilt');
  await cluster.assertEqual();
});

test('a leader without room for its database hands over, and goes on when there is room (slow)', async (t) => {
  await using cluster = await opened(3);
  const limit = await quotaOf(t, cluster, 'c');
  await cluster.makeLeader('c');
  limit(1);
  assert.equal(await cluster.drive(cluster.at('a').add(40)), 80);
  assert.deepEqual(await cluster.found('a'), ['disk-full c']);
  await cluster.until(() => !cluster.node('c').isLeader(1), 'c hands over');
  assert.equal(await cluster.drive(cluster.at('c').add(1)), 81);
  limit(1_000);
  await cluster.assertEqual();
});

test('the only replica refuses writes while its database has no room, and so does its start', async (t) => {
  await using cluster = await opened(1);
  const limit = await quotaOf(t, cluster, 'a');
  await cluster.leader();
  limit(1);
  const waiting = cluster.at('a').add(40);
  await cluster.run(electionMs);
  await assert.rejects(cluster.drive(cluster.at('a').add(1)), { code: 'DISK_FULL' });
  limit(1_000);
  assert.equal(await cluster.drive(waiting), 80);
  await cluster.close('a');
  const full = Object.assign(new Error('database or disk is full'), { errcode: 13 });
  const failing = t.mock.method(loadSqlite().DatabaseSync.prototype, 'exec', () => {
    throw full;
  });
  await assert.rejects(cluster.start('a'), { code: 'DISK_FULL', message: /free some space/ });
  failing.mock.restore();
  await cluster.start('a');
  assert.equal(await cluster.count('a'), 80);
});

test('a database that cannot be opened again on a full disk is not taken for a lost one', async (t) => {
  const directory = fs.mkdtempSync(join(root, 'replica-'));
  const first = sqliteReplica(notes, directory);
  await first.switchTo(1);
  assert.equal(await first.machine.appliedIndex(), 1);
  await first[Symbol.asyncDispose]();
  const clock = virtualClock();
  await using second = sqliteReplica(notes, directory, clock);
  t.mock.method(loadSqlite().DatabaseSync.prototype, 'exec').mock.mockImplementationOnce(() => {
    throw Object.assign(new Error('database or disk is full'), { errcode: 13 });
  });
  let index: number | undefined;
  void Promise.resolve(second.machine.appliedIndex()).then((found) => (index = found));
  await until(async () => {
    await clock.run(100);
    return index !== undefined;
  });
  assert.equal(index, 1);
});

test('a command that has waited for room at a start is not suspected of hanging (slow)', async (t) => {
  await using cluster = await opened(1);
  const limit = await quotaOf(t, cluster, 'a');
  await cluster.leader();
  limit(1);
  const waiting = assert.rejects(cluster.at('a').add(40), { mayHaveCommitted: true });
  await cluster.run(electionMs);
  await cluster.close('a');
  await waiting;
  const { prototype } = loadSqlite().DatabaseSync;
  const exec = Reflect.get(prototype, 'exec');
  const limiting = t.mock.method(prototype, 'exec', function (this: DatabaseSync, sql: string) {
    exec.call(this, sql.includes('= WAL') ? `${sql}; PRAGMA max_page_count = 1` : sql);
  });
  const evidenceDirectory = fs.mkdtempSync(join(root, 'evidence-'));
  await assert.rejects(cluster.start('a', { evidenceDirectory }), { code: 'DISK_FULL' });
  // The server exits now, and the next start would advise skipping the entry of a note.
  assert.deepEqual(readNotes(evidenceDirectory), []);
  limiting.mock.restore();
  await cluster.start('a', { evidenceDirectory });
  assert.equal(await cluster.count('a'), 80);
  assert.equal(cluster.logged('a', 'entry-unfinished'), 0);
});

test('a restore and a merge wait for room too (slow)', async (t) => {
  await using cluster = await opened(3);
  const { drive, node } = cluster;
  const appending = t.mock.method(inlineDisk, 'append');
  appending.mock.mockImplementationOnce(async (descriptor, bytes) => {
    fs.writeFileSync(descriptor, bytes.subarray(0, 100));
    throw Object.assign(new Error('no space left on device'), { code: 'ENOSPC' });
  });
  await drive(node('a').rebuild(1, { nodeId: 'c', from: 'a' }));
  assert.equal(cluster.logged('c', 'database-full'), 1);
  await drive(node('a').splitPartition(1));
  await drive(cluster.at('c').add(200));
  const opening = t.mock.method(loadSqlite().DatabaseSync.prototype, 'exec');
  await cluster.tamper('c', () => {});
  const calls = opening.mock.calls.filter(({ arguments: [sql] }) => sql?.includes('cache_size'));
  const limit = (pages: number): void => {
    for (const database of calls.map((call) => call.this as DatabaseSync))
      if (database.isOpen) database.exec(`PRAGMA max_page_count = ${pages}`);
  };
  limit(1);
  const ownId = node('a').partitionOf('me', notes);
  await drive(node('a').mergePartitions(3 - ownId, ownId));
  await cluster.until(() => cluster.logged('c', 'database-full') === 2, 'the merge waits');
  limit(1_000);
  await cluster.converge(3 - ownId);
  assert.equal(await cluster.count('c'), 240);
  assert.equal((await drive(node('a').verify())).outcome, 'equal');
});

test('a reader that keeps the write-ahead log long is reported until it ends', async () => {
  using _ = lowered(walLimits, { usualBytes: 50_000, heldBytes: 200_000 });
  await using cluster = await opened(1);
  const reader = new (loadSqlite().DatabaseSync)(cluster.pathOf('a'));
  reader.exec('BEGIN; SELECT * FROM notes');
  await cluster.drive(cluster.at('a').add(300));
  assert.deepEqual(await cluster.found('a'), ['database-disturbed a']);
  reader.close();
  await cluster.run(upkeepLimits.tickMs);
  assert.deepEqual(await cluster.found('a'), []);
  assert.ok(fs.statSync(`${cluster.pathOf('a')}-wal`).size <= 50_000);
});

test('deleted rows give their room back and are in no backup, and the others keep their rowids (slow)', async () => {
  using _ = lowered(upkeepLimits, { freePagesMin: 16, pagesPerTurn: 8 });
  await using cluster = await opened(2, 400);
  await cluster.drive(cluster.at('a').drop(398));
  await cluster.run(electionMs);
  assert.ok(fs.statSync(cluster.pathOf('a')).size < 100_000);
  assert.deepEqual((await backupOf(cluster, 'a')).match(/note \d+/g)?.sort(), [
    'note 399',
    'note 400',
  ]);
  await cluster.drive(cluster.node('a').rebuild(1, { nodeId: 'b', from: 'a' }));
  assert.deepEqual(await cluster.drive(cluster.at('b').rowids()), [399, 400]);
  await cluster.assertEqual();
});

test('a large database of 0.3.0 is rewritten only at a start (slow)', async () => {
  using _ = lowered(upkeepLimits, { freePagesMin: 16, rewriteBytesMax: 1_000 });
  await using cluster = await opened(1, 200);
  await cluster.tamper('a', (path) => {
    const database = new (loadSqlite().DatabaseSync)(path);
    database.exec('PRAGMA auto_vacuum = NONE; VACUUM');
    database.close();
  });
  await cluster.drive(cluster.at('a').drop(198));
  await cluster.run(electionMs);
  await cluster.close('a');
  assert.ok(fs.statSync(cluster.pathOf('a')).size > 200_000);
  await cluster.start('a');
  assert.deepEqual(await cluster.drive(cluster.at('a').rowids()), [199, 200]);
  await cluster.close('a');
  assert.ok(fs.statSync(cluster.pathOf('a')).size < 100_000);
});

for (const worker of [false, true])
  test(`a database of 0.3.0 shrinks, and damage is reported, ${worker ? 'with' : 'without'} a worker thread (slow)`, async () => {
    const data = fs.mkdtempSync(join(root, 'real-'));
    const options = { data, machines: { notes }, tickMs: 20, logger: () => {}, worker };
    const path = (): string =>
      join(data, 'state', fs.readdirSync(join(data, 'state')).sort()[0] as string);
    const using = async (use: (service: ServiceHandle<typeof notes>) => Promise<void>) => {
      await using node = await openNode(options);
      await use(node.service(notes));
    };
    const asOf030 = (): void => {
      const database = new (loadSqlite().DatabaseSync)(path());
      database.exec('PRAGMA auto_vacuum = NONE; VACUUM');
      database.close();
    };
    await using(async (service) => {
      await service.add(4_000);
    });
    asOf030();
    await using(async (service) => {
      await service.drop(2_000);
      assert.equal(await service.add(1), 2_001);
    });
    assert.ok(fs.statSync(path()).size < 2_500_000);
    await using(async (service) => assert.equal(await service.first(), 2_001));
    zero(path(), fs.readFileSync(path()).indexOf('note 3000 '));
    await using node = await openNode(options);
    const failure = { code: 'APPLY_FAILED', message: /is damaged/ };
    await assert.rejects(saveBackup(node.backup(), `${data}-backup`), failure);
    await assert.rejects(node.service(notes).rowids(), failure);
  });

test('every connection that writes asks for the full sync of macOS', async (t) => {
  await using cluster = await opened(1);
  const opening = t.mock.method(loadSqlite().DatabaseSync.prototype, 'exec');
  await cluster.tamper('a', () => {});
  const call = opening.mock.calls.findLast(({ arguments: [sql] }) => sql?.includes('= WAL'));
  assert.equal(
    (call?.this as DatabaseSync | undefined)?.prepare('PRAGMA fullfsync').get()?.fullfsync,
    1,
  );
});
