// The switch of a partition to a later version of its machine, on whole nodes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine } from '../../../src/index.ts';
import { backedUp, restored, restoreInto } from '../../support/backups.ts';
import { ones as other } from '../../support/named-cluster.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';
import { recoverInto, storesOf } from '../../support/recovered-cluster.ts';
import {
  countedCluster,
  countsAt,
  deploy,
  inHundredths,
  secondWith,
  v1,
  v2,
  v2Alone,
  v3,
} from '../../support/versioned-machines.ts';

const key = 'key 0';

/** Calls the command that version 2 has added. */
function reset(cluster: NodeCluster, nodeId: string, machine = v2): Promise<boolean> {
  return cluster.drive(cluster.node(nodeId).service(machine).reset({ key: 'other' }));
}

async function assertRefused(cluster: NodeCluster, nodeId: string, message: RegExp, machine = v2) {
  const beganMs = cluster.time.monotonicMs();
  await assert.rejects(reset(cluster, nodeId, machine), { code: 'MACHINE_VERSION', message });
  assert.ok(cluster.time.monotonicMs() - beganMs <= 5 * electionMs);
}

function stoppedIn(cluster: NodeCluster, nodeId: string): string[] {
  const { partitions } = cluster.node(nodeId).status();
  return partitions.flatMap(({ stopped }) => stopped ?? []);
}

test('a partition switches when its last replica has the code, and a new command waits for that (slow)', async () => {
  await using cluster = await countedCluster({ partitions: 3 });
  await deploy(cluster, v2, { nodeIds: ['a', 'b'] });
  await assertRefused(cluster, 'a', /"c" runs version 1; deploy the newer code/);
  assert.deepEqual(await countsAt(cluster, 'a'), [1]);
  await cluster.restart('c', { stateMachine: v2 });
  assert.equal(await reset(cluster, 'c'), false);
  await cluster.run(3 * electionMs);
  assert.deepEqual(await countsAt(cluster, 'b'), [100]);
  for (const partitionId of [1, 2, 3])
    assert.equal((await cluster.drive(cluster.node('a').verify(partitionId))).outcome, 'equal');
});

for (const nodes of [1, 3])
  test(`the first calls of a version wait for a switch that nothing blocks, on ${nodes} nodes`, async () => {
    await using cluster = await countedCluster({ nodes, partitions: 2 });
    await deploy(cluster, v2, { nodeIds: cluster.nodeIds.slice(1) });
    await cluster.restart('a', { stateMachine: v2 });
    const service = cluster.node('a').service(v2);
    const input = { key };
    const calls = Promise.all([service.add(input), service.add(input), service.add(input)]);
    input.key = 'changed';
    const counting = service.count({ key: 'key 1' }, { consistency: 'local' });
    assert.deepEqual(await cluster.drive(Promise.all([calls, counting])), [[200, 300, 400], 100]);
  });

test('a call that waits for the switch keeps its timeout and its signal', async () => {
  await using cluster = await countedCluster({ nodes: 1 });
  await cluster.restart('a', { stateMachine: v2 });
  cluster.seat('a').disk.latencyMs = electionMs / 2;
  const { add } = cluster.node('a').service(v2);
  const late = { code: 'MACHINE_VERSION', message: /nothing was changed.* under way/ };
  await assert.rejects(cluster.drive(add({ key }, { timeoutMs: 1 })), late);
  const signal = AbortSignal.abort();
  await assert.rejects(cluster.drive(add({ key }, { signal })), { code: 'ABORTED' });
  await assert.rejects(cluster.drive(add({ key }, { timeoutMs: -1 })), /timeoutMs/);
  assert.equal(await cluster.drive(add({ key })), 200);
});

test('while the switch is blocked, only the first call finds that out, and soon (slow)', async () => {
  await using cluster = await countedCluster();
  const timeOfAdd = async (nodeId: string, count: number): Promise<number> => {
    const beganMs = cluster.time.monotonicMs();
    assert.equal(await cluster.drive(cluster.node(nodeId).service(v2).add({ key })), count);
    return cluster.time.monotonicMs() - beganMs;
  };
  await deploy(cluster, v2, { nodeIds: ['a', 'b'] });
  await cluster.run(3 * electionMs);
  assert.ok((await timeOfAdd('a', 2)) < electionMs / 4);
  await cluster.crash('c');
  await cluster.run(5 * electionMs);
  assert.ok((await timeOfAdd('a', 3)) < electionMs / 4);
  assert.ok((await timeOfAdd('b', 4)) < electionMs);
  assert.ok((await timeOfAdd('b', 5)) < electionMs / 4);
});

test('a version that leaves out keyed is told so', () => {
  const definition = { version: 2, previous: v1, initial: () => new Map(), commands: v1.commands };
  assert.throws(() => defineMachine(definition as never), /option keyed of a machine is missing/);
});

test('a replica that is down blocks the switch until it is removed (slow)', async () => {
  await using cluster = await countedCluster();
  await deploy(cluster, v2, { nodeIds: ['a', 'b'] });
  await cluster.crash('c');
  await cluster.run(5 * electionMs);
  await assertRefused(cluster, 'a', /"c" is down; start it, or remove it/);
  await cluster.drive(cluster.node('a').setMembers(['a', 'b']));
  assert.equal(await reset(cluster, 'a'), false);
});

test('a learner blocks the switch, and so does a member without a replica while it runs (slow)', async () => {
  await using cluster = await countedCluster();
  await deploy(cluster, v2, { nodeIds: ['a', 'b'] });
  await cluster.drive(cluster.node('a').changeMembership(1, [{ kind: 'addLearner', nodeId: 'c' }]));
  await cluster.crash('c');
  await cluster.run(5 * electionMs);
  await assertRefused(cluster, 'a', /"c" is down/);
  await cluster.open('c');
  await cluster.drive(cluster.node('a').changeMembership(1, [{ kind: 'remove', nodeId: 'c' }]));
  await cluster.run(5 * electionMs);
  await assertRefused(cluster, 'a', /"c" runs version 1/);
  assert.deepEqual(await countsAt(cluster, 'c', v1), [1]);
  await cluster.crash('c');
  assert.equal(await reset(cluster, 'a'), false);

  // The refusal of a call from old code does not use up its idempotency key.
  const options = { idempotencyKey: 'once' };
  await assert.rejects(cluster.drive((await cluster.open('c')).service(v1).add({ key }, options)), {
    code: 'MACHINE_VERSION',
    message: /deploy the newer code on this node/,
  });
  assert.equal(await cluster.drive(cluster.node('a').service(v2).add({ key }, options)), 200);
});

test('a new partition begins with the version that all can run, whoever calls it first', async () => {
  await using cluster = nodeCluster({ settings: { stateMachine: v2 } });
  await cluster.drive(
    Promise.all([cluster.begin('a'), cluster.begin('b'), cluster.begin('c', { stateMachine: v1 })]),
  );
  assert.equal(await cluster.drive(cluster.node('a').service(v2).add({ key })), 1);
  assert.deepEqual(stoppedIn(cluster, 'c'), []);

  await using fresh = nodeCluster({ settings: { stateMachine: v2 } });
  await fresh.openAll();
  assert.equal(await reset(fresh, 'b'), false);
});

test('holdVersions keeps a downgrade possible, and allows the versions up to its own (slow)', async () => {
  await using cluster = await countedCluster();
  await deploy(cluster, v2, { holdVersions: { stateMachine: 1 } });
  await assertRefused(cluster, 'b', /"a" holds version 1; restart it without holdVersions/);
  assert.equal(await cluster.drive(cluster.node('a').service(v2).add({ key })), 2);
  await deploy(cluster, v1);
  assert.deepEqual(await countsAt(cluster, 'c', v1), [2, 1]);
  await deploy(cluster, v3, { holdVersions: { stateMachine: 2 } });
  assert.deepEqual(await countsAt(cluster, 'c', v3), [200, 100]);
  await deploy(cluster, v2);
  assert.deepEqual(await countsAt(cluster, 'c'), [200, 100]);
  for (const holdVersions of [{ shows: 1 }, { stateMachine: 0 }, 1 as never])
    await assert.rejects(cluster.restart('a', { holdVersions }), { code: 'INVALID_OPTION' });
});

for (const isStored of [false, true])
  test(`older code stops only its replica, and loses nothing, ${isStored ? 'at its snapshot' : 'in its log'} (slow)`, async () => {
    await using cluster = await countedCluster({ settings: { machines: { other } } });
    await deploy(cluster, v2, { nodeIds: ['a', 'b'] });
    await cluster.restart('c', { stateMachine: v2 });
    await reset(cluster, 'c');
    if (isStored) await cluster.run(5 * electionMs);
    await deploy(cluster, v1, { nodeIds: ['c'] });
    const [message = '', ...more] = stoppedIn(cluster, 'c');
    assert.match(message, /needs version 2 .* ends at version 1; deploy the newer code/);
    assert.deepEqual(more, []);
    assert.equal(await cluster.drive(cluster.node('c').route(key, other).replicate(key)), 1);
    assert.equal(await cluster.drive(cluster.node('a').service(v2).add({ key })), 200);
    await deploy(cluster, v2, { nodeIds: ['c'] });
    assert.deepEqual(await countsAt(cluster, 'c'), [200, 100]);
    assert.equal((await cluster.drive(cluster.node('a').verify(1))).outcome, 'equal');
  });

test('a node that has deleted previous too early stops, and keeps the others from switching', async () => {
  await using cluster = await countedCluster();
  await deploy(cluster, v2Alone, { nodeIds: ['c'] });
  assert.match(stoppedIn(cluster, 'c')[0] ?? '', /put the earlier definition back as `previous`/);
  await deploy(cluster, v2, { nodeIds: ['a', 'b'] });
  await assertRefused(cluster, 'a', /"c" lacks version 1/);
  await deploy(cluster, v2, { nodeIds: ['c'] });
  assert.deepEqual(await countsAt(cluster, 'c'), [100]);
});

test('a migration that throws stops no replica, even while its correction is deployed (slow)', async () => {
  const broken = secondWith((counts) => {
    counts.clear();
    throw new RangeError('no hundredths');
  });
  await using cluster = await countedCluster();
  await deploy(cluster, broken);
  await assertRefused(cluster, 'a', /failed in a dry run on "[abc]": no hundredths/, broken);
  assert.deepEqual(await countsAt(cluster, 'a', broken), [1]);
  await deploy(cluster, v2, { nodeIds: ['a', 'b'] });
  await assertRefused(cluster, 'a', /failed in a dry run on "c"/);
  await deploy(cluster, v2, { nodeIds: ['c'] });
  assert.deepEqual(await countsAt(cluster, 'a'), [100]);
});

test('a migration whose state cannot be stored fails its trial', async () => {
  const odd = secondWith((counts) => inHundredths(counts).set('odd', (() => {}) as never));
  await using cluster = await countedCluster({ nodes: 1 });
  await deploy(cluster, odd);
  await assertRefused(cluster, 'a', /failed in a dry run on "a": .*function/, odd);
});

test('the old code may be deleted after the switch, although the log still has its entries (slow)', async () => {
  await using cluster = await countedCluster({ nodes: 4, firstMembers: 3 });
  await deploy(cluster, v2);
  await deploy(cluster, v2Alone);
  await cluster.open('d', { join: ['127.0.0.1:1'], stateMachine: v2Alone });
  await cluster.run(5 * electionMs);
  for (const nodeId of cluster.nodeIds) assert.deepEqual(stoppedIn(cluster, nodeId), []);
  assert.deepEqual(await countsAt(cluster, 'd', v2Alone), [100]);
  const { outcome, partitions } = await cluster.drive(cluster.node('a').verify(1));
  assert.deepEqual([outcome, partitions[0]?.groups[0]?.length], ['equal', 4]);
});

test('status, upgradeStatus and explain show a deployment, and when the old code may be deleted (slow)', async () => {
  await using cluster = await countedCluster({ partitions: 2 });
  const machineAt = async (nodeId: string) =>
    (await cluster.drive(cluster.node(nodeId).upgradeStatus())).machines?.[0];
  await deploy(cluster, v2, { nodeIds: ['a'] });
  await deploy(cluster, v2, { nodeIds: ['b'], holdVersions: { stateMachine: 1 } });
  const early = await machineAt('c');
  assert.deepEqual(early?.versions, [{ version: 1, partitionIds: [1, 2] }]);
  assert.deepEqual(
    early.heldBackBy.map(({ nodeId, reason }) => `${nodeId} ${reason}`),
    ['b holdVersions', 'c olderCode'],
  );
  const { findings } = await cluster.drive(cluster.node('c').explain());
  assert.deepEqual(
    findings.map(({ cause, severity, partitionIds }) => [cause, severity, partitionIds]),
    [['version-held-back', 'info', [1, 2]]],
  );

  // The checkpoint after the switch cannot be stored on one node.
  await deploy(cluster, v2, { nodeIds: ['c'] });
  cluster.seat('c').disk.latencyMs = 10 * electionMs;
  await deploy(cluster, v2, { nodeIds: ['b'] });
  assert.equal((await machineAt('a'))?.neededVersion, 1);
  cluster.seat('c').disk.latencyMs = 0;
  await cluster.run(12 * electionMs);
  const late = await machineAt('a');
  assert.deepEqual([late?.versions[0]?.version, late?.heldBackBy, late?.neededVersion], [2, [], 2]);
  assert.equal(cluster.node('b').status().partitions[1]?.machineVersion, 2);
  const overview = await cluster.drive(cluster.node('b').overview());
  assert.equal(overview.partitions[2]?.machineVersion, 2);
  await cluster.crash('c');
  assert.equal((await machineAt('a'))?.neededVersion, undefined);
});

test('a node with older code gets no replica when it joins (slow)', async () => {
  await using cluster = await countedCluster({ nodes: 4, firstMembers: 3 });
  await deploy(cluster, v2);
  await cluster.open('d', { join: ['127.0.0.1:1'] });
  await cluster.run(3 * electionMs);
  const { fields } = cluster.seat('d').observed.findLast(({ name }) => name === 'join-waits') ?? {};
  assert.match(String(fields?.reason), /"d" lacks version 2 .*; deploy the newer code/);
  assert.deepEqual(cluster.node('a').status().partitions[1]?.confState.learners, []);
  await cluster.restart('d', { join: ['127.0.0.1:1'], stateMachine: v2 });
  await cluster.until(() => cluster.node('d').status().partitions[1]?.machineVersion === 2, 'd');
});

/** Partition 1 is in version 2, and partition 2 is held back by its learner c, which is down. */
async function twoVersions(machine: typeof v2): Promise<NodeCluster> {
  const cluster = await countedCluster();
  const node = cluster.node('a');
  await cluster.drive(node.splitPartition(1));
  await cluster.drive(node.setMembers({ c: 'none' }, { partitions: [1] }));
  await cluster.drive(node.setMembers({ c: 'learner' }, { partitions: [2] }));
  await deploy(cluster, machine, { nodeIds: ['a', 'b'] });
  await cluster.crash('c');
  await cluster.run(10 * electionMs);
  assert.deepEqual(
    (await countsAt(cluster, 'a', machine)).sort((a, b) => a - b),
    [1, 100],
  );
  return cluster;
}

test('partitions in different versions are merged, split again and replayed (slow)', async () => {
  await using cluster = await twoVersions(v2);
  await cluster.drive(cluster.node('a').mergePartitions(1, 2));
  await cluster.drive(cluster.node('a').splitPartition(1));
  await deploy(cluster, v2);
  assert.deepEqual(await countsAt(cluster, 'b'), [100]);
  assert.equal((await cluster.drive(cluster.node('a').verify(1))).outcome, 'equal');
});

test('a merge whose migration would throw is refused (slow)', async () => {
  let isBroken = false;
  const machine = secondWith((counts) => (isBroken ? assert.fail('odd') : inHundredths(counts)));
  await using cluster = await twoVersions(machine);
  isBroken = true;
  await assert.rejects(cluster.drive(cluster.node('a').mergePartitions(1, 2)), {
    code: 'PARTITION_REFUSED',
    message: /migration to version 2 has failed in a dry run on "a": odd/,
  });
});

test('a node whose code lacks the version of a split that it has not stored starts, and loses nothing (slow)', async () => {
  await using cluster = await countedCluster();
  await deploy(cluster, v2);
  await cluster.drive(cluster.node('a').splitPartition(1));
  await deploy(cluster, v1, { nodeIds: ['c'] });
  assert.equal(stoppedIn(cluster, 'c').length, 2);
  await deploy(cluster, v2, { nodeIds: ['c'] });
  assert.deepEqual(await countsAt(cluster, 'c'), [100]);
  assert.equal((await cluster.drive(cluster.node('a').verify(2))).outcome, 'equal');
});

test('a backup from before the switch needs the old code, and a later one does not (slow)', async (t) => {
  await using cluster = await countedCluster({ nodes: 1 });
  const early = await backedUp(t, cluster, 'a');
  await deploy(cluster, v2);
  await reset(cluster, 'a');
  const late = await backedUp(t, cluster, 'a');
  const options = { nodes: 1, settings: { stateMachine: v2Alone } };
  await using fromLate = await restored(late.directory, options);
  assert.deepEqual(await countsAt(fromLate, 'a', v2Alone), [100]);
  await using fromEarly = nodeCluster(options);
  await restoreInto(fromEarly, 'a', early.directory);
  await fromEarly.openAll();
  assert.match(stoppedIn(fromEarly, 'a')[0] ?? '', /back as `previous`/);
  await deploy(fromEarly, v2);
  await reset(fromEarly, 'a');
  assert.deepEqual(await countsAt(fromEarly, 'a'), [100]);
});

test('a cluster is recovered from a node that has not stored its switch (slow)', async () => {
  await using cluster = await countedCluster({ nodes: 1 });
  await cluster.restart('a', { stateMachine: v2 });
  await reset(cluster, 'a');
  await using fresh = nodeCluster({ nodes: 2, seed: 2, settings: { stateMachine: v2 } });
  await recoverInto(fresh, await storesOf(cluster, 'a'));
  assert.deepEqual(await countsAt(fresh, 'b'), [100]);
});

test('a call that fails while its node waits for a readmission does not fail the later ones (slow)', async () => {
  await using cluster = await countedCluster();
  await deploy(cluster, v2);
  await cluster.crash('c');
  await cluster.seat('c').disk.wipe();
  const node = await cluster.open('c', { stateMachine: v2 });
  const { add } = node.service(v2);
  assert.equal((await cluster.driveFailure(add({ key }))).code, 'NODE_WIPED');
  await cluster.drive(cluster.node('a').readmit('c'));
  await cluster.until(() => node.status().state === 'running', 'it runs');
  assert.equal(await cluster.drive(add({ key })), 200);
});
