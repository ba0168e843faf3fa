// The dry runs of a migration under a hold, and on all partitions before the first of them
// switches.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine } from '../../../src/index.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { electionMs, type NodeCluster } from '../../support/node-cluster.ts';
import { anything, sqliteReplica } from '../../support/sqlite-replica.ts';
import {
  countedCluster,
  deploy,
  inHundredths,
  keys,
  secondWith,
  v1,
} from '../../support/versioned-machines.ts';

const holdVersions = { stateMachine: 1 };
/** Its migration fails while a key has been counted exactly twice. */
const picky = secondWith((counts) => {
  for (const [key, count] of counts) if (count === 2) throw new RangeError(`${key} is two`);
  return inHundredths(counts);
});

/** Counts a key of a partition once more. */
async function addIn(cluster: NodeCluster, partitionId: number): Promise<void> {
  const node = cluster.node('a');
  const key = keys.find((each) => node.partitionOf(each) === partitionId) ?? assert.fail();
  await cluster.drive(node.service(picky).add({ key }));
}

/** The versions of the partitions, and the obstacles as one text. */
async function statusOf(cluster: NodeCluster): Promise<[number[], string]> {
  const { machines: [machine] = [] } = await cluster.drive(cluster.node('a').upgradeStatus());
  const { versions = [], heldBackBy = [] } = machine ?? {};
  return [versions.map(({ version }) => version), heldBackBy.map(({ message }) => message).join()];
}

async function assertHeldBack(cluster: NodeCluster, why: RegExp): Promise<void> {
  const [versions, obstacles] = await statusOf(cluster);
  assert.deepEqual(versions, [1]);
  assert.match(obstacles, why);
}

/** Deploys `picky` with a hold, and then gives a partition the row at which it fails. */
async function spoil(cluster: NodeCluster, partitionId: number): Promise<void> {
  await deploy(cluster, picky, { holdVersions });
  await addIn(cluster, partitionId);
}

test('one node with a hold tries the migration, again after a change, and the way back stays (slow)', async () => {
  await using cluster = await countedCluster({ partitions: 2 });
  await deploy(cluster, picky, { nodeIds: ['a'], holdVersions });
  await cluster.run(5 * electionMs);
  assert.doesNotMatch((await statusOf(cluster))[1], /dry run/);
  await addIn(cluster, 2);
  await cluster.run(32 * electionMs);
  const [finding] = (await cluster.drive(cluster.node('b').explain())).findings;
  assert.deepEqual([finding?.cause, finding?.severity], ['version-held-back', 'warning']);
  assert.match(finding?.evidence[0] ?? '', /partition 2 to version 2 .* on "a": key \d is two/);
  await deploy(cluster, v1, { nodeIds: ['a'] });
  assert.deepEqual(await statusOf(cluster), [[1], '']);
});

test('no partition switches while the migration fails in one, and callers learn why (slow)', async () => {
  await using cluster = await countedCluster({ nodes: 1, partitions: 3 });
  await spoil(cluster, 3);
  await deploy(cluster, picky);
  const { reset, count } = cluster.node('a').service(picky);
  for (const key of keys) {
    const beganMs = cluster.time.monotonicMs();
    assert.ok((await cluster.drive(count({ key }))) < 100);
    const refusal = { code: 'MACHINE_VERSION', message: /partition 3 .* is two/ };
    await assert.rejects(cluster.drive(reset({ key })), refusal);
    assert.ok(cluster.time.monotonicMs() - beganMs < 3 * electionMs);
  }
  // The earlier pass of partition 1 does not count any more when partition 3 is tried again.
  await addIn(cluster, 1);
  await addIn(cluster, 3);
  await cluster.run(35 * electionMs);
  await assertHeldBack(cluster, /partition 1 .* is two/);
  await addIn(cluster, 1);
  await cluster.run(35 * electionMs);
  assert.deepEqual(await statusOf(cluster), [[2], '']);
});

test('a partition on other nodes holds all back, also while none of them answers (slow)', async () => {
  await using cluster = await countedCluster({ nodes: 5, partitions: 2 });
  const place = (partitionId: number, nodeIds: string) =>
    cluster.drive(
      cluster
        .node('a')
        .setMembers(Object.fromEntries(nodeIds.split('').map((id) => [id, 'none'])), {
          partitions: [partitionId],
        }),
    );
  await place(1, 'de');
  await place(2, 'abc');
  await spoil(cluster, 2);
  await deploy(cluster, picky);
  await cluster.run(10 * electionMs);
  await assertHeldBack(cluster, /partition 2 .* on "[de]": key \d is two/);
  for (const nodeId of 'de') await cluster.crash(nodeId);
  await cluster.run(10 * electionMs);
  const key = keys.find((each) => cluster.node('a').partitionOf(each) === 1) ?? '';
  await assert.rejects(cluster.drive(cluster.node('a').service(picky).reset({ key })), {
    code: 'MACHINE_VERSION',
    message: /"d" is down/,
  });
});

test('splits, merges, new partitions and new leaders do not lead past a failure (slow)', async () => {
  await using cluster = await countedCluster({ partitions: 2 });
  await spoil(cluster, 2);
  await deploy(cluster, picky);
  const node = cluster.node('a');
  for (const change of [
    () => cluster.drive(node.splitPartition(2)),
    () => cluster.drive(node.splitPartition(1)),
    () => cluster.drive(node.mergePartitions(2, 3)),
    () => cluster.drive(node.createPartition()),
    () => cluster.makeLeader('b', 1),
    () => cluster.makeLeader('c', 1),
  ]) {
    await change();
    await cluster.run(35 * electionMs);
    await assertHeldBack(cluster, /is two/);
  }
  await deploy(cluster, secondWith(inHundredths));
  await cluster.run(10 * electionMs);
  assert.deepEqual(await statusOf(cluster), [[2], '']);
});

test('slow trials of many partitions lead to the switch, and are not repeated under a hold (slow)', async () => {
  let trialCount = 0;
  const machine = secondWith(inHundredths);
  await using cluster = await countedCluster({ partitions: 6 });
  const lengthy = () => ({
    ...machine(),
    async tryVersion() {
      trialCount += 1;
      await new Promise<void>((resolve) => cluster.time.setTimer(3 * electionMs, resolve));
    },
  });
  await deploy(cluster, lengthy, { holdVersions });
  // The nodes take turns.
  await cluster.run(70 * electionMs);
  assert.equal(trialCount, 18);
  const { type, data } = v1.encode({ name: 'add', input: { key: 'k' } });
  await cluster.drive(cluster.node('a').replicate(1, type, data));
  await cluster.run(125 * electionMs);
  assert.equal(trialCount, 18);
  await deploy(cluster, lengthy);
  const versions = () =>
    cluster
      .node('a')
      .status()
      .partitions.map((each) => each.machineVersion);
  const isSwitched = () => versions().filter((version) => version === 2).length === 6;
  await cluster.until(isSwitched, 'all have switched', 100 * electionMs);
  // A leader tries once more if its last dry run is old, and entries have come since.
  assert.ok(trialCount <= 18 + 18 + 6, `${trialCount} trials`);
});

test('a failed migration of SQLite names its statement, or its row', async () => {
  const tables = 'CREATE TABLE p (id PRIMARY KEY); CREATE TABLE t (id REFERENCES p)';
  const index = 'CREATE UNIQUE INDEX one ON t (id)';
  const previous = defineMachine({ initial: sqlite({ schema: tables }), ...anything });
  const initial = sqlite({ schema: `${tables}; ${index}` });
  for (const [migrate, message] of [
    [`SELECT 1; ${index}`, /^UNIQUE constraint failed: t.id: CREATE UNIQUE INDEX one ON t \(id\)/],
    [(db: Database) => db.exec(index), /CREATE UNIQUE INDEX one/],
    [`DELETE FROM t WHERE rowid = 1; DELETE FROM p; ${index}`, /"t" violates .*: rowid 2$/],
  ] as const) {
    const next = defineMachine({ version: 2, previous, initial, migrate, ...anything });
    await using replica = sqliteReplica(next);
    await replica.switchTo(1);
    await replica.write((db) => db.exec('INSERT INTO p VALUES (1); INSERT INTO t VALUES (1), (1)'));
    await assert.rejects(async () => replica.machine.tryVersion(2), { message });
  }
});
