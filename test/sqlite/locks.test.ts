// While another program holds the write lock of a database, its replica waits and says so, and then
// goes on without a restart.
// Slow: SQLite waits a little for each lock, in real time.

import assert from 'node:assert/strict';
import { cpSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { after, test } from 'node:test';
import type { NodeOptions } from '../../src/index.ts';
import type { OwnNode } from '../../src/node/shared/api/node.ts';
import { lockLimits } from '../../src/sqlite/write-lock.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../support/node-cluster.ts';
import { reported } from '../support/snapshot-cluster.ts';
import { pricedShows, shows } from '../support/sqlite-shows.ts';

const root = mkdtempSync(join(tmpdir(), 'kommander-locks-'));
after(() => rmSync(root, { recursive: true }));
const noticedMs = lockLimits.quietMs + 5 * electionMs;

interface Fixture extends NodeCluster {
  directoryOf(nodeId: string): string;
  start(nodeId: string, settings?: Partial<NodeOptions>): Promise<unknown>;
  lock(nodeId: string, sql?: string): DatabaseSync;
  book(nodeId: string): Promise<unknown>;
  free(nodeId: string): Promise<number | undefined>;
  assertSound(): Promise<void>;
}

async function opened(nodes: number, settings: Partial<NodeOptions> = {}): Promise<Fixture> {
  const cluster = nodeCluster({
    nodes,
    settings: { stateMachine: shows, proposalTimeoutMs: 20_000, ...settings },
  });
  const directory = mkdtempSync(join(root, 'cluster-'));
  const own: Omit<Fixture, keyof NodeCluster> = {
    directoryOf: (nodeId) => join(directory, nodeId),
    start: (nodeId, more) =>
      cluster.open(nodeId, { stateDirectory: own.directoryOf(nodeId), ...more }),
    lock(nodeId, sql = 'BEGIN IMMEDIATE') {
      const other = new DatabaseSync(join(own.directoryOf(nodeId), 'partition-1.sqlite'));
      other.exec(sql);
      return other;
    },
    book: (nodeId) => cluster.node(nodeId).service(shows).book({ show: 'x', seats: 1 }),
    free: async (nodeId) =>
      (await cluster.drive(cluster.node(nodeId).service(shows).show('x'))).free,
    async assertSound() {
      await cluster.converge();
      if (nodes > 1)
        assert.equal((await cluster.drive(cluster.node('a').verify(1))).outcome, 'equal');
      for (const nodeId of cluster.nodeIds) assert.deepEqual(troublesOf(cluster, nodeId), []);
    },
  };
  for (const nodeId of cluster.nodeIds) await own.start(nodeId);
  await cluster.makeLeader('a');
  await cluster.drive(cluster.node('a').service(shows).open('x'));
  await cluster.converge();
  return Object.assign(cluster, own);
}

function troublesOf(cluster: NodeCluster, nodeId: string): string[] {
  const { findings } = cluster.node(nodeId).report();
  return findings
    .filter(({ cause }) => /^database|stopped/.test(cause))
    .map((each) => each.summary);
}

test('a locked replica says so after a second, and goes on when the lock is free', async () => {
  await using cluster = await opened(1);
  const other = cluster.lock('a');
  // A write of a session would by itself keep the later ones from the log.
  const write = (seats: number, timeoutMs: number): Promise<unknown> => {
    const { type, data } = shows.encode({ name: 'book', input: { show: 'x', seats } });
    return cluster.node('a').replicate(1, type, data, { timeoutMs });
  };
  const booking = write(1, 20_000);
  await cluster.run(lockLimits.quietMs / 2);
  assert.equal(reported(cluster, 'a', 'database-locked'), false);
  await cluster.run(lockLimits.quietMs);
  assert.ok(reported(cluster, 'a', 'database-locked'));
  assert.match(troublesOf(cluster, 'a').join(), /another program has locked the database/);
  const reasons = await (cluster.node('a') as OwnNode)._unreadyReasons?.();
  assert.match(String(reasons), /another program has locked/);
  await cluster.driveFailure(write(7, 300));
  const waiting = cluster.book('a');
  await cluster.run(electionMs);
  other.close();
  await cluster.drive(Promise.all([booking, waiting]), 2 * electionMs);
  assert.equal(await cluster.free('a'), 98);
  assert.ok(reported(cluster, 'a', 'database-unlocked'));
  await cluster.assertSound();
});

test('a locked leader hands over to the node that can apply', async () => {
  await using cluster = await opened(3);
  const others = [cluster.lock('a'), cluster.lock('b')];
  const booking = cluster.book('c');
  await cluster.run(2 * noticedMs);
  assert.equal(await cluster.leader(), 'c');
  await cluster.drive(Promise.all([booking, cluster.book('a')]));
  assert.equal(await cluster.free('b'), 98);
  for (const other of others) other.close();
  await cluster.assertSound();
});

test('a locked leader hands over before it counts as lagging, and is not given the lead back', async () => {
  await using cluster = await opened(3, { tickMs: 100, electionTicks: 30 });
  const other = cluster.lock('a');
  const booking = cluster.book('b');
  await cluster.run(noticedMs);
  const leader = await cluster.leader();
  assert.notEqual(leader, 'a');
  await cluster.driveFailure(cluster.node(leader).transferLeadership(1, 'a', { timeoutMs: 500 }));
  other.close();
  await cluster.drive(booking);
  await cluster.assertSound();
});

test('rows that the other program has changed make the replicas differ', async () => {
  await using cluster = await opened(3, { rebuildReplicas: false });
  const other = cluster.lock('c', "BEGIN IMMEDIATE; INSERT INTO shows VALUES ('y', 1)");
  await cluster.drive(cluster.book('a'));
  await cluster.run(noticedMs);
  other.exec('COMMIT');
  other.close();
  await cluster.converge();
  assert.equal((await cluster.drive(cluster.node('a').verify(1))).outcome, 'different');
});

test('a node starts beside a lock, although it has entries to replay', async () => {
  await using cluster = await opened(1);
  const directory = cluster.directoryOf('a');
  await cluster.close('a');
  cpSync(directory, `${directory}-before`, { recursive: true });
  await cluster.start('a');
  await cluster.drive(cluster.book('a'));
  await cluster.close('a');
  cpSync(`${directory}-before`, directory, { recursive: true });
  const other = cluster.lock('a');
  await cluster.start('a');
  assert.equal(troublesOf(cluster, 'a').length, 1);
  other.close();
  assert.equal(await cluster.free('a'), 99);
  await cluster.assertSound();
});

test('a start waits for a lock that keeps the file from being read', async () => {
  await using cluster = await opened(1);
  await cluster.close('a');
  const other = cluster.lock('a', 'PRAGMA locking_mode = EXCLUSIVE; BEGIN IMMEDIATE');
  const opening = cluster.begin('a', { stateDirectory: cluster.directoryOf('a') });
  await cluster.run(noticedMs);
  assert.ok(reported(cluster, 'a', 'database-locked'));
  other.close();
  await cluster.drive(opening);
  await cluster.drive(cluster.book('a'));
  assert.equal(await cluster.free('a'), 99);
  await cluster.assertSound();
});

test('a start does not take a locked database for a lost one', async () => {
  await using cluster = await opened(1, { trailingEntries: 0 });
  await cluster.drive(cluster.node('a').checkpoint(1));
  // While another program has the database open, its write-ahead log stays.
  const other = cluster.lock('a', 'SELECT 1 FROM sqlite_schema');
  await cluster.drive(cluster.book('a'));
  await cluster.close('a');
  other.exec('BEGIN IMMEDIATE');
  const opening = cluster.begin('a', { stateDirectory: cluster.directoryOf('a') });
  await cluster.run(noticedMs);
  assert.ok(reported(cluster, 'a', 'database-locked'));
  other.close();
  await cluster.drive(opening);
  assert.equal(await cluster.free('a'), 99);
  assert.ok(
    !reported(cluster, 'a', 'database-damaged') && !reported(cluster, 'a', 'snapshot-restored'),
  );
  await cluster.assertSound();
});

test('a checkpoint, a snapshot and a restore need no lock', async () => {
  await using cluster = await opened(3, { trailingEntries: 0 });
  await cluster.close('c');
  await cluster.drive(cluster.book('a'));
  await cluster.converge();
  const others = [cluster.lock('a'), cluster.lock('c')];
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.start('c');
  await cluster.converge();
  assert.equal(await cluster.free('c'), 99);
  for (const other of others) other.close();
  await cluster.drive(cluster.book('c'));
  await cluster.assertSound();
});

test('a migration and a split wait for the lock', async () => {
  await using cluster = await opened(1);
  await cluster.close('a');
  let other = cluster.lock('a');
  await cluster.start('a', { stateMachine: pricedShows });
  await cluster.run(noticedMs);
  other.close();
  const handle = cluster.node('a').service(pricedShows);
  await cluster.until(() => reported(cluster, 'a', 'version-switched'), 'the switch');
  assert.equal((await cluster.drive(handle.show('x'))).price, 10);
  await assert.rejects(cluster.drive(handle.book({ show: 'none', seats: 1 })), /FOREIGN KEY/);
  other = cluster.lock('a');
  const splitting = cluster.node('a').splitPartition(1);
  await cluster.run(noticedMs);
  assert.equal(troublesOf(cluster, 'a').length, 1);
  other.close();
  await cluster.drive(splitting);
  assert.equal((await cluster.drive(handle.show('x'))).free, 100);
});
