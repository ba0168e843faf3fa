// A new member of a partition without a state machine gets every entry that the log still has.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encode } from '../../../src/base/codec.ts';
import type { CommittedEntry, NodeOptions } from '../../../src/index.ts';
import { membersRecordCodec } from '../../../src/node/shared/formats/earlier-members.ts';
import { metaKeys } from '../../../src/node/shared/formats/meta.ts';
import { systemClock } from '../../../src/time/system-clock.ts';
import { type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';
import {
  numberOf,
  numbersFrom,
  type PlainLog,
  publish,
  replaceNode,
  span,
  statusOn,
} from '../../support/plain-logs.ts';

async function plainLog(cluster: NodeCluster): Promise<PlainLog> {
  await cluster.openAll();
  await cluster.makeLeader('a');
  return { cluster, id: 1, count: 0 };
}

function clusterWith(settings: Partial<NodeOptions>): NodeCluster {
  return nodeCluster({ nodes: 6, firstMembers: 3, machine: undefined, settings });
}

async function checkpoint({ cluster }: PlainLog, nodeId = 'a'): Promise<void> {
  await cluster.run(50);
  await cluster.drive(cluster.node(nodeId).checkpoint(1));
  await cluster.run(50);
}

async function join(cluster: NodeCluster, nodeId: string, through = 'a'): Promise<void> {
  const node = await cluster.open(nodeId, { join: [cluster.seat(through).endpoint] });
  await cluster.drive(node.waitForReady({ timeoutMs: 30_000 }));
  await cluster.converge();
}

/** The members change twice among entries that stay, above some that are compacted. */
async function changedAmongKept(cluster: NodeCluster): Promise<PlainLog> {
  const log = await plainLog(cluster);
  await publish(log, 50, { retry: false });
  await cluster.drive(cluster.node('a').setMembers({ c: 'learner' }));
  await publish(log, 20, { retry: false });
  await cluster.drive(cluster.node('a').setMembers({ c: 'voter' }));
  await publish(log, 20, { retry: false });
  await checkpoint(log);
  return log;
}

for (const retry of [false, true]) {
  test(`the trailing entries outlast the replacement of all machines, with retry: ${retry} (slow)`, async () => {
    await using cluster = clusterWith({ trailingEntries: 60 });
    const log = await plainLog(cluster);
    await publish(log, 100, { retry });
    await checkpoint(log);
    const kept = await numbersFrom(log, 'a');
    assert.ok(kept.length >= 59 && kept.length < 100, `${kept.length} are kept`);
    for (const [old, fresh] of ['ad', 'be', 'cf'])
      await replaceNode(cluster, old ?? '', fresh ?? '');
    assert.deepEqual(await numbersFrom(log, 'f'), kept);
  });
}

test('a write is not repeated by a new member that has got it below its session table (slow)', async () => {
  await using cluster = clusterWith({ trailingEntries: 30 });
  const log = await plainLog(cluster);
  const write = (nodeId: string, idempotencyKey: string) =>
    cluster.drive(cluster.node(nodeId).replicate(1, 'message', 'x', { idempotencyKey }));
  const compacted = await write('a', 'compacted');
  await publish(log, 50);
  const kept = await write('a', 'kept');
  await checkpoint(log);
  await join(cluster, 'd');
  await cluster.restart('d', { join: [cluster.seat('a').endpoint] });
  await cluster.makeLeader('d');
  assert.ok(statusOn(log, 'd').log.firstIndex > compacted.index);
  assert.equal((await write('d', 'compacted')).index, compacted.index);
  assert.equal((await write('d', 'kept')).index, kept.index);
});

for (const restarts of [false, true]) {
  test(`a new member begins with the members of its first entry${restarts ? ', also after restarts' : ''} (slow)`, async () => {
    await using cluster = clusterWith({ trailingEntries: 60 });
    const log = await changedAmongKept(cluster);
    if (restarts) for (const nodeId of 'abc') await cluster.restart(nodeId);
    await cluster.makeLeader('a');
    const roles: string[] = [];
    await cluster.open('d', {
      join: [cluster.seat('a').endpoint],
      listeners: {
        membershipChanged({ partitionId, confState: { voters, learners } }) {
          if (partitionId === 1) roles.push(`${voters.length}+${learners.length}`);
        },
      },
    });
    await cluster.until(() => roles.at(-1) === '4+0', 'it votes');
    assert.deepEqual(roles.slice(0, 3), ['3+0', '2+1', '3+0']);
    assert.equal(statusOn(log, 'd').log.firstIndex, statusOn(log, 'a').log.firstIndex);
  });
}

/** As a store that the last release has written. */
async function forgetMembers(cluster: NodeCluster, record?: Uint8Array): Promise<void> {
  for (const nodeId of 'abc') {
    await cluster.close(nodeId);
    const wal = cluster.seat(nodeId).disk.attach(systemClock);
    await wal.open();
    const meta = new Map([[`${metaKeys.earlierMembers}1`, record]]);
    await wal.write({ writes: [], meta, sync: true });
    await wal.close();
    await cluster.open(nodeId);
  }
  await cluster.makeLeader('a');
}

const warningsOf = (cluster: NodeCluster, nodeId: string, name: string) =>
  cluster.seat(nodeId).observed.filter((event) => event.name === name);

test('without a record of the earlier members, a log that never changed them is sent whole (slow)', async () => {
  await using cluster = clusterWith({ trailingEntries: 60 });
  const log = await plainLog(cluster);
  await publish(log, 100);
  await checkpoint(log);
  await forgetMembers(cluster);
  await join(cluster, 'd');
  assert.equal(statusOn(log, 'd').log.firstIndex, statusOn(log, 'a').log.firstIndex);
  assert.deepEqual(warningsOf(cluster, 'a', 'entries-not-sent'), []);
});

const outdated = encode(membersRecordCodec, { knownIndex: 0, baseIndex: 1, changes: [] });

for (const [record, when] of [
  [undefined, ''],
  [outdated, ', also after a downgrade'],
] as const)
  test(`and one that did is sent from its last change on, with a warning${when} (slow)`, async () => {
    await using cluster = clusterWith({ trailingEntries: 60 });
    const log = await changedAmongKept(cluster);
    await forgetMembers(cluster, record);
    await join(cluster, 'd');
    const { firstIndex } = statusOn(log, 'd').log;
    assert.deepEqual(await numbersFrom(log, 'd', firstIndex), span(70, 90));
    const [warning] = warningsOf(cluster, 'a', 'entries-not-sent');
    assert.deepEqual([warning?.level, warning?.fields.throughIndex], ['warn', firstIndex - 1]);
  });

for (const holder of ['a', 'c']) {
  test(`what a hold on ${holder === 'a' ? 'the leader' : 'a follower'} keeps reaches a new member, and stays for its hold (slow)`, async () => {
    await using cluster = clusterWith({ trailingEntries: 0, logOnlyCompaction: 'checkpoint' });
    const log = await plainLog(cluster);
    const fromIndex = (await publish(log, 30, { retry: false })) + 1;
    cluster.node(holder).retain(1, fromIndex, 'reader');
    // So much that the new member applies a part before it gets the checkpoint.
    await publish(log, 70, { retry: false, bytes: 100_000 });
    await checkpoint(log);
    await join(cluster, 'd');
    cluster.node('d').retain(1, fromIndex, 'reader');
    await checkpoint(log);
    assert.equal(statusOn(log, 'd').log.firstIndex, fromIndex);
    await cluster.crash(holder);
    assert.deepEqual(await numbersFrom(log, 'd'), span(30, 100));
  });
}

for (const retry of [false, true]) {
  test(`the listeners of a new member begin after the checkpoint, with retry: ${retry} (slow)`, async () => {
    await using cluster = clusterWith({ trailingEntries: 30 });
    const log = await plainLog(cluster);
    await publish(log, 100, { retry });
    await checkpoint(log);
    await publish(log, 10, { retry });
    const heard: number[] = [];
    const take = ({ entry }: { entry: CommittedEntry }) => void heard.push(numberOf(entry));
    const listeners = { entryRestored: take, entryReplicated: take };
    const d = await cluster.open('d', { join: [cluster.seat('a').endpoint], listeners });
    await cluster.drive(d.waitForReady({ timeoutMs: 30_000 }));
    await cluster.converge();
    assert.deepEqual(heard.splice(0), span(100, 110));
    const { firstIndex } = statusOn(log, 'd').log;
    assert.equal(firstIndex, statusOn(log, 'a').log.firstIndex);
    assert.ok((await numbersFrom(log, 'd', firstIndex)).length > 30);
    await cluster.crash('d');
    await cluster.open('d', { join: [cluster.seat('a').endpoint], listeners });
    await cluster.converge();
    assert.deepEqual(heard, span(100, 110));
  });
}

for (const restarts of [false, true]) {
  test(`a new member reports the checkpoint as missed, also after a second snapshot below it${restarts ? ' and a restart' : ''} (slow)`, async () => {
    await using cluster = clusterWith({ trailingEntries: 0, logOnlyCompaction: 'checkpoint' });
    const log = await plainLog(cluster);
    const hold = cluster.node('a').retain(1, await publish(log, 30), 'reader');
    const keptIndex = await publish(log, 30);
    await publish(log, 30);
    await checkpoint(log);
    const { checkpointIndex } = statusOn(log, 'a').log;
    const heard: number[] = [];
    const take = ({ entry }: { entry: CommittedEntry }) => void heard.push(numberOf(entry));
    const reported: unknown[] = [];
    const options: Partial<NodeOptions> = {
      join: [cluster.seat('a').endpoint],
      listeners: { entryRestored: take, entryReplicated: take },
      logger({ name, fields }) {
        if (name !== 'entries-missed') return;
        // It gets no entry after its first snapshot.
        if (reported.push(fields.throughIndex) === 1) cluster.isolate(['d'], 'cut');
      },
    };
    await cluster.open('d', options);
    await cluster.until(() => reported.length > 0, 'it has a snapshot');
    await publish(log, 10);
    hold.moveTo(keptIndex);
    await checkpoint(log);
    await cluster.until(() => statusOn(log, 'a').log.firstIndex === keptIndex, 'it compacts');
    if (restarts) await cluster.crash('d');
    cluster.network.heal();
    if (restarts) await cluster.open('d', options);
    await cluster.converge();
    assert.equal(statusOn(log, 'd').log.firstIndex, keptIndex);
    assert.deepEqual(heard, span(90, 100));
    assert.deepEqual(reported, [checkpointIndex, checkpointIndex]);
  });
}

test('a node without a replica, or one that is still joining, refuses a hold', async () => {
  await using cluster = clusterWith({});
  await plainLog(cluster);
  await cluster.drive(cluster.node('a').changeMembership(1, [{ kind: 'remove', nodeId: 'c' }]));
  await cluster.until(() => !cluster.node('c').status().partitions[1]?.hasReplica, 'it knows');
  const joining = await cluster.open('d', { join: [cluster.seat('a').endpoint] });
  for (const node of [cluster.node('c'), joining])
    assert.throws(() => node.retain(1, 1, 'reader'), {
      code: 'NO_REPLICA',
      message: /waitForReady/,
    });
});

test('a replica warns if it must skip entries that it was to hold', async () => {
  await using cluster = clusterWith({ trailingEntries: 0, logOnlyCompaction: 'checkpoint' });
  const log = await plainLog(cluster);
  await cluster.converge();
  cluster.node('c').retain(1, 1, 'reader');
  cluster.isolate(['c'], 'cut');
  await publish(log, 20);
  await checkpoint(log);
  cluster.network.heal();
  await cluster.converge();
  const warnings = warningsOf(cluster, 'c', 'held-entries-missed');
  assert.deepEqual(
    warnings.map(({ fields }) => fields.owner),
    ['reader'],
  );
});
