// Several machines in a cluster, by name: their partitions, their keys, and their deployments.

import assert from 'node:assert/strict';
import { readdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { hashEnd } from '../../../src/cluster/hash-ranges.ts';
import { command, defineMachine } from '../../../src/index.ts';
import type { NodeOptions } from '../../../src/node/shared/api/options.ts';
import type { KeyRange } from '../../../src/ports/state-machine.ts';
import { openRecipes, recipeMachine } from '../../../src/recipes/index.ts';
import { journal } from '../../support/journal.ts';
import {
  addToAll,
  counterOf,
  countsOf,
  keys,
  namedCluster,
  namesIn,
  ones,
  tens,
} from '../../support/named-cluster.ts';
import { electionMs, type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

async function deploy(cluster: NodeCluster, settings: Partial<NodeOptions>): Promise<void> {
  for (const nodeId of cluster.nodeIds) {
    await cluster.restart(nodeId, settings);
    await cluster.run(3 * electionMs);
  }
}

function complaintsOf(cluster: NodeCluster): string[] {
  const events = [...cluster.seats.values()].flatMap(({ observed }) => observed);
  return events
    .filter(({ level }) => level === 'warn' || level === 'error')
    .map(({ name }) => name);
}

test('each name gets its partitions once, none is unused, and the first calls wait for them (slow)', async () => {
  const machines = { tens, ones, recipes: recipeMachine };
  await using cluster = await namedCluster({ machines }, { partitions: 2 });
  const [a, b] = [cluster.node('a'), cluster.node('b')];
  assert.throws(() => a.partitionOf('k', ones), { code: 'NO_LEADER' });
  const recipes = openRecipes(b, { clock: cluster.time });
  const next = recipes.sequence('ids').next();
  await cluster.drive(Promise.all([addToAll(a, ones), addToAll(b, tens), addToAll(b, ones), next]));
  await cluster.run(3 * electionMs);
  for (const nodeId of cluster.nodeIds) {
    const node = cluster.node(nodeId);
    assert.equal(namesIn(node), 'ones ones recipes tens tens');
    assert.deepEqual(await cluster.drive(countsOf(node, ones)), [2]);
    assert.deepEqual(await cluster.drive(countsOf(node, tens)), [10]);
  }
  assert.deepEqual(a.partitionMap().partitions.at(-1)?.range, {
    fromHash: hashEnd / 2,
    endHash: hashEnd,
  });
  assert.equal(a.status().partitions.at(-1)?.machine, 'tens');
  assert.deepEqual(complaintsOf(cluster), []);
  assert.ok(!cluster.seat('a').observed.some(({ name }) => name === 'replica-released'));
  const pointsToMachines = { code: 'INVALID_ARGUMENT', message: /route\(key, machine\)/ };
  assert.throws(() => a.partitionOf('k'), pointsToMachines);
  await assert.rejects(a.route('k').replicate('t', text('x')), pointsToMachines);
  assert.throws(() => a.partition(ones), pointsToMachines);
  await assert.rejects(a.createPartition(), { code: 'PARTITION_REFUSED', message: /machines/ });
  await cluster.drive(recipes.close());
});

test('the wait for the partitions counts towards the timeout of a call (slow)', async () => {
  const tally = defineMachine({
    initial: () => ({ count: 0 }),
    commands: { add: command({}, (state) => ++state.count) },
  });
  const settings = { machines: { tally }, proposalTimeoutMs: 2 * electionMs };
  await using cluster = nodeCluster({ nodes: 2, machine: undefined, settings });
  const { add } = (await cluster.open('a')).service(tally);
  const early = add(undefined, { timeoutMs: electionMs });
  await assert.rejects(cluster.drive(early, 2 * electionMs), { message: /do not exist yet/ });
  // By default, a call that is retried waits longer than `proposalTimeoutMs`.
  const patient = add();
  await cluster.run(2.5 * electionMs);
  const sinceMs = cluster.time.monotonicMs();
  const limited = add(undefined, { timeoutMs: 4 * electionMs });
  let isCut = true;
  cluster.network.dropWhen(
    ({ frame }) =>
      isCut && frame.items.some((item) => item.kind === 'raft' && item.partitionId === 2),
  );
  await cluster.open('b');
  await cluster.driveFailure(limited);
  assert.equal(namesIn(cluster.node('a')), 'tally');
  assert.ok(cluster.time.monotonicMs() - sinceMs <= 4.2 * electionMs);
  isCut = false;
  assert.equal(await cluster.drive(patient), 1);
});

test('a machine of bytes is made once for each replica, and sees plain hashes', async () => {
  const made: number[] = [];
  const ranges: KeyRange[] = [];
  const bytes = (partitionId: number) => {
    made.push(partitionId);
    return {
      ...journal(),
      restore: () => {},
      snapshotRange: () => text(''),
      restoreRange: (range: KeyRange) => void ranges.push(range),
    };
  };
  await using cluster = await namedCluster({ machines: { bytes } }, { nodes: 1, partitions: 2 });
  const node = cluster.node('a');
  const data = text('kept');
  const writing = node.route('k', bytes).replicate('t', data);
  data.fill(0);
  const { partitionId, index } = await cluster.drive(writing);
  const first = await cluster.drive(node.entries(partitionId, { from: index }).next());
  assert.deepEqual(first.value?.data, text('kept'));
  assert.deepEqual(made, [3, 4]);
  await cluster.drive(node.splitPartition(bytes, { at: 7 }));
  assert.deepEqual([ranges[0]?.fromHash, ranges[0]?.endHash], [7, hashEnd / 2]);
});

test('splits, merges, tickets and keyed calls stay within a machine, also after a restart (slow)', async () => {
  await using cluster = await namedCluster({ machines: { ones, tens } });
  const a = cluster.node('a');
  await cluster.drive(Promise.all([addToAll(a, ones), addToAll(a, tens)]));
  const prepared = await cluster.drive(a.route('t', tens).replicate('t', { autoCommit: false }));
  const [one, ten] = [a.partitionOf('k', ones), a.partitionOf('k', tens)];
  await assert.rejects(cluster.drive(a.mergePartitions(one, ten)), { code: 'PARTITION_REFUSED' });
  await assert.rejects(cluster.drive(a.mergePartitions(tens)), { message: /only partition/ });
  const [split] = await cluster.drive(Promise.all([a.splitPartition(tens), addToAll(a, tens)]));
  assert.deepEqual(
    split.partitions.map(({ machine, range }) => [machine, range?.fromHash]),
    [
      ['tens', 0],
      ['tens', hashEnd / 2],
    ],
  );
  await cluster.drive(a.splitPartition(tens, { at: 't' }));
  assert.equal(await cluster.drive(a.route('t', tens).commit(prepared.ticket)), 10);
  const owner = a.partition(a.partitionOf('u', tens), tens);
  assert.equal(await cluster.drive(owner.replicate('u', { key: 'u', retry: true })), 10);
  await cluster.drive(a.mergePartitions(tens));
  for (const nodeId of cluster.nodeIds) await cluster.crash(nodeId);
  await cluster.openAll();
  assert.deepEqual(await cluster.drive(countsOf(cluster.node('b'), tens)), [20]);
  assert.deepEqual(await cluster.drive(countsOf(cluster.node('c'), ones)), [1]);
  assert.equal(namesIn(cluster.node('b')), 'ones tens tens');
});

test('a partition that is ahead of the map, or has left it, keeps its machine at a restart (slow)', async () => {
  const made = new Set<number>();
  const tracked = (id: number) => {
    made.add(id);
    return tens();
  };
  await using cluster = await namedCluster({ machines: { tens } });
  const a = cluster.node('a');
  await cluster.drive(addToAll(a, tens));
  for (const partitionId of [0, 2]) await cluster.makeLeader('a', partitionId);
  let cutId: number | undefined = 0;
  cluster.network.dropWhen(
    ({ to, frame }) =>
      to === 'c' &&
      frame.items.some((item) =>
        item.kind === 'raft'
          ? item.partitionId === cutId
          : cutId === 0 && item.kind === 'callResponse',
      ),
  );
  const restart = async (): Promise<readonly number[]> => {
    await cluster.run(2 * electionMs);
    await cluster.close('c');
    made.clear();
    return (await cluster.open('c', { machines: { tens: tracked } })).partitionIds();
  };
  await cluster.drive(a.splitPartition(tens));
  assert.deepEqual(
    [await restart(), [...made]],
    [
      [0, 2],
      [2, 3],
    ],
  );
  cutId = undefined;
  await cluster.until(() => cluster.node('c').partitionIds().length === 3, 'c has the map');
  // A hold keeps the source of the merge in the store.
  cluster
    .node('c')
    .retain(3, (cluster.node('c').status().partitions[2]?.lastIndex ?? 0) + 1, 'test');
  await cluster.drive(a.mergePartitions(tens));
  assert.deepEqual(
    [await restart(), [...made]],
    [
      [0, 2],
      [2, 3],
    ],
  );
  const c = await cluster.restart('c');
  assert.deepEqual(await cluster.drive(countsOf(c, tens)), [10]);
});

test('a new name waits for the last node of the earlier deployment, and says so (slow)', async () => {
  await using cluster = await namedCluster({ machines: { ones } });
  await cluster.drive(addToAll(cluster.node('a'), ones));
  const machines = { ones, tens };
  await cluster.restart('a', { machines });
  await cluster.restart('b', { machines });
  const early = cluster
    .node('a')
    .route('k', tens)
    .replicate('k', { timeoutMs: 12 * electionMs });
  await assert.rejects(cluster.drive(early), {
    code: 'UPGRADE_NEEDED',
    message: /"tens" waits for "c", which lacks it/,
  });
  assert.ok(complaintsOf(cluster).includes('machine-not-placed'));
  assert.equal(namesIn(cluster.node('a')), 'ones');
  const waiting = addToAll(cluster.node('a'), tens);
  await cluster.restart('c', { machines });
  await cluster.drive(waiting);
  assert.equal(namesIn(cluster.node('a')), 'ones tens');
});

test('a node without a name stops only those replicas, and loses nothing (slow)', async () => {
  const machines = { ones, tens };
  await using cluster = await namedCluster({ machines: { ones }, trailingEntries: 0 });
  await cluster.drive(addToAll(cluster.node('a'), ones));
  await cluster.crash('c');
  for (const nodeId of 'ab') await cluster.restart(nodeId, { machines });
  await cluster.drive(addToAll(cluster.node('a'), tens));
  await cluster.open('c');
  await cluster.run(3 * electionMs);
  const stops = (nodeId: string) =>
    cluster
      .node(nodeId)
      .status()
      .partitions.flatMap(({ stopped }) => stopped ?? []);
  assert.match(
    stops('c').join(),
    /^partition 3 belongs to the machine "tens".*restart the node, or give/,
  );
  await cluster.drive(cluster.node('a').checkpoint(3));
  await cluster.drive(addToAll(cluster.node('a'), tens));
  // The deployment is rolled back, and repeated.
  await deploy(cluster, { machines: { ones } });
  assert.equal(stops('a').length, 1);
  assert.deepEqual(await cluster.drive(addToAll(cluster.node('a'), ones)), Array(8).fill(2));
  await deploy(cluster, { machines });
  assert.deepEqual(await cluster.drive(countsOf(cluster.node('c'), tens)), [20]);
});

test('stateMachine becomes a name with its data, and cannot be left behind by mistake (slow)', async () => {
  await using cluster = await namedCluster({}, { nodes: 4, firstMembers: 3 });
  const firstIds = ['a', 'b', 'c'];
  for (const nodeId of firstIds) await cluster.restart(nodeId, { stateMachine: ones });
  await cluster.drive(addToAll(cluster.node('a'), ones));
  await cluster.drive(cluster.node('a').splitPartition(ones));
  await assert.rejects(cluster.restart('a', { machines: { ones } }), {
    code: 'INVALID_OPTION',
    message: /stateMachine: shop, machines: \{ shop \}/,
  });
  await assert.rejects(cluster.restart('a', { stateMachine: () => ones(), machines: { ones } }), {
    code: 'INVALID_OPTION',
    message: /very same value/,
  });
  for (const nodeId of firstIds) {
    await cluster.restart(nodeId, { stateMachine: ones, machines: { ones, tens } });
    assert.deepEqual(await cluster.drive(countsOf(cluster.node(nodeId), ones)), [1]);
  }
  await cluster.drive(addToAll(cluster.node('a'), tens));
  await cluster.run(electionMs);
  assert.equal(namesIn(cluster.node('b')), 'ones ones tens');
  for (const nodeId of firstIds) await cluster.restart(nodeId, { machines: { ones, tens } });
  // The new node begins with the first map, in which partition 1 has no name.
  const d = await cluster.open('d', { machines: { ones, tens }, join: ['127.0.0.1:1'] });
  await cluster.until(() => d.status().roster.at(-1)?.voterOf.length === 4, 'd has joined');
  for (const key of keys)
    assert.equal(await cluster.drive(d.route(key, ones).read((state) => state.get(key))), 1);
});

test('a node that holds the data of stateMachine keeps the others from hiding it (slow)', async () => {
  await using cluster = nodeCluster({ machine: undefined });
  await Promise.all(cluster.nodeIds.map((nodeId) => cluster.open(nodeId, { machines: { ones } })));
  await cluster.restart('c', { stateMachine: tens, machines: { ones } });
  const call = () => cluster.node('a').route('k', ones).replicate('k', { timeoutMs: 1_000 });
  await assert.rejects(cluster.drive(call()), {
    message: /"c", which has the option stateMachine/,
  });
  await cluster.crash('c');
  await assert.rejects(cluster.drive(call()), { code: 'NO_LEADER', message: /"c" did not answer/ });
  await assert.rejects(cluster.node('a').replicate(1, 't', text('x')), {
    code: 'UNKNOWN_PARTITION',
    message: /route\(key, machine\)/,
  });
});

test('a renamed machine is refused, and an unused name can be removed (slow)', async (t) => {
  await using cluster = await namedCluster({ machines: { ones, tens } });
  await cluster.drive(addToAll(cluster.node('a'), tens));
  await assert.rejects(cluster.restart('a', { machines: { ones, dozens: tens } }), {
    code: 'INVALID_OPTION',
    message: /new name "dozens" and lacks "tens"/,
  });
  await cluster.open('a', { machines: { ones } });
  await cluster.run(3 * electionMs);
  const remove = (name: string) => cluster.drive(cluster.node('a').removeMachine(name));
  await assert.rejects(remove('tens'), { code: 'PARTITION_REFUSED', message: /still runs/ });
  await assert.rejects(remove('ten'), { code: 'INVALID_ARGUMENT', message: /has ones, tens/ });
  await deploy(cluster, { machines: { ones } });
  const stateDirectory = temporaryDirectory(t);
  for (const name of ['partition-3.sqlite', 'partition-3.sqlite-wal', 'partition-30.sqlite'])
    await writeFile(join(stateDirectory, name), '');
  const a = await cluster.restart('a', { machines: { ones }, stateDirectory });
  const released = new Promise((resolve) => a.on('replicaReleased', resolve));
  await cluster.run(3 * electionMs);
  await remove('tens');
  await cluster.run(electionMs);
  await released;
  assert.deepEqual(await readdir(stateDirectory), ['partition-30.sqlite']);
  await cluster.run(3 * electionMs);
  assert.deepEqual(cluster.node('c').partitionIds(), [0, 2]);
  await deploy(cluster, { machines: { ones, tens } });
  assert.deepEqual(await cluster.drive(countsOf(cluster.node('a'), tens)), [0]);
});

test('the replicas of a new machine are spread by the replication factor', async () => {
  const settings = { machines: { ones }, replicationFactor: 1, balance: false };
  await using cluster = await namedCluster(settings, { partitions: 6 });
  await cluster.drive(addToAll(cluster.node('a'), ones));
  await cluster.run(electionMs);
  for (const nodeId of cluster.nodeIds) {
    const { partitions } = cluster.node(nodeId).status({ fromPartition: 1 });
    assert.equal(partitions.filter(({ hasReplica }) => hasReplica).length, 2);
  }
});

test('mistakes in the option are refused', async () => {
  await using cluster = nodeCluster({ nodes: 1, machine: undefined });
  const many = Object.fromEntries(Array.from({ length: 65 }, (_, at) => [`m${at}`, counterOf(1)]));
  for (const [machines, message] of [
    [[ones], /by name/],
    [new Map([['ones', ones]]), /by name/],
    [many, /up to 64/],
    [{ 'my ones': ones }, /the name "my ones"/],
    [{ ones: ones() }, /no function/],
    [{ ones, again: ones }, /"ones" and "again"/],
  ] as const)
    await assert.rejects(cluster.open('a', { machines: machines as never }), {
      code: 'INVALID_OPTION',
      message,
    });
  const node = await cluster.open('a', { machines: { ones } });
  await assert.rejects(node.splitPartition(tens), { message: /not given the machine/ });
  assert.throws(() => node.route('k', tens), { code: 'INVALID_ARGUMENT', message: /machines/ });
});

test('on demand, a name gets its partitions with its first call (slow)', async () => {
  const settings = { machines: { ones, tens }, machinesOnDemand: true };
  await using cluster = await namedCluster(settings);
  const a = cluster.node('a');
  await cluster.run(12 * electionMs);
  assert.equal(a.partitionMap().version, 0);
  assert.deepEqual((await cluster.drive(a.explain())).findings, []);
  await cluster.drive(addToAll(a, ones));
  await cluster.run(3 * electionMs);
  assert.equal(namesIn(cluster.node('c')), 'ones');
});
