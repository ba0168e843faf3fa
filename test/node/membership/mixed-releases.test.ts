// Clusters of mixed releases: what their status says, which node may be restarted, and what keeps
// or prevents a downgrade.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ownGeneration, releaseVersion } from '../../../src/base/release.ts';
import type { UpgradeStatus } from '../../../src/index.ts';
import { joinAll, joinsEnd, membersOf, rosterOf, through } from '../../support/changing-cluster.ts';
import { counterCluster } from '../../support/counter-cluster.ts';
import {
  withoutLevel,
  withoutMap,
  withoutReports,
  withoutRoster,
} from '../../support/earlier-version.ts';
import { loseAppends } from '../../support/lost-appends.ts';
import {
  electionMs,
  type NodeCluster,
  type NodeClusterOptions,
  nodeCluster,
  text,
} from '../../support/node-cluster.ts';

async function opened(options: NodeClusterOptions = {}): Promise<NodeCluster> {
  const cluster = nodeCluster(options);
  await cluster.openAll();
  for (const id of [0, 1]) await cluster.makeLeader('a', id);
  return cluster;
}

async function downgrade(cluster: NodeCluster, nodeId: string, as = withoutReports): Promise<void> {
  await cluster.close(nodeId);
  await cluster.open(nodeId, { transport: as(cluster.network.transport()) });
  await cluster.run(electionMs);
}

function statusAt(cluster: NodeCluster, nodeId = 'a'): Promise<UpgradeStatus> {
  return cluster.drive(cluster.node(nodeId).upgradeStatus({ timeoutMs: 2 * electionMs }));
}

function safeIn({ nodes }: UpgradeStatus): string {
  return nodes.flatMap(({ nodeId, restart }) => (restart.isSafe ? nodeId : [])).join('');
}

/** The features that are held back, such as `sessions c:hold`. */
function heldIn({ features }: UpgradeStatus): string[] {
  return features
    .filter(({ state }) => state === 'heldBack')
    .map(
      ({ name, heldBackBy }) =>
        `${name} ${heldBackBy.map((each) => `${each.nodeId}:${each.reason}`).join()}`,
    );
}

function put(cluster: NodeCluster, options = { retry: true }): Promise<unknown> {
  return cluster.drive(cluster.node('a').replicate(1, 'put', text('x'), options));
}

test('the status names the generation of each node, and who holds each feature back (slow)', async () => {
  await using cluster = await opened({ nodes: 5 });
  for (const [at, as] of [withoutReports, withoutLevel, withoutMap, withoutRoster].entries())
    await downgrade(cluster, 'bcde'.charAt(at), as);
  const { nodes, features } = await statusAt(cluster);
  assert.deepEqual(
    nodes.map((each) => each.generation),
    [ownGeneration, 4, 3, 2, 1],
  );
  assert.deepEqual(
    nodes.flatMap((each) => each.version ?? []),
    [releaseVersion],
  );
  assert.deepEqual(
    features.map(
      ({ name, heldBackBy }) => `${name} ${heldBackBy.map((each) => each.nodeId).join('')}`,
    ),
    [
      'roster e',
      'map de',
      'sleep de',
      'sessions cde',
      'leases cde',
      'feeds cde',
      'reports bcde',
      'loans bcde',
      'fingerprints bcde',
      'gaps bcde',
      'groups bcde',
      'hosts bcde',
      'services bcde',
      'journals bcde',
      'skips bcde',
      'callers bcde',
      'queues bcde',
      'messages bcde',
      'outcomes bcde',
      'cuts bcde',
      'imports bcde',
      'workflows bcde',
      'slowQueries bcde',
      'backups bcde',
      'trials bcde',
      'workflows3 bcde',
      'importCycles bcde',
      'builds bcde',
      'standbys bcde',
      'migrateFirst bcde',
      'backupLosses bcde',
      'statementLimits bcde',
      'workflows4 bcde',
      'workflows5 bcde',
      'failedTimers bcde',
      'snapshotWindows bcde',
      'admission bcde',
      'timerOrder bcde',
      'journalSweeps bcde',
      'workflows6 bcde',
      'stalledJobs bcde',
      'lastingKeys bcde',
      'guardedConsumers bcde',
    ],
  );
});

test('the status names every feature whose first use would end the way back', async () => {
  await using cluster = await opened();
  const { features } = await statusAt(cluster);
  assert.deepEqual(
    features.flatMap(({ name, endsWayBack }) => (endsWayBack ? name : [])),
    [
      'roster',
      'map',
      'sessions',
      'services',
      'journals',
      'skips',
      'callers',
      'queues',
      'messages',
      'imports',
      'workflows',
      'workflows3',
      'importCycles',
      'builds',
      'workflows4',
      'workflows5',
      'failedTimers',
      'timerOrder',
      'journalSweeps',
      'workflows6',
      'stalledJobs',
      'lastingKeys',
      'guardedConsumers',
    ],
  );
});

test('only the use of a stored feature prevents a downgrade, and restarts do not forget it (slow)', async () => {
  await using cluster = await opened({
    nodes: 4,
    firstMembers: 3,
    settings: { zone: 'z', trailingEntries: 0 },
  });
  await put(cluster, { retry: false });
  await cluster.drive(cluster.node('b').read(1, { consistency: 'lease' }));
  await cluster.drive(cluster.node('b').setMembers({ c: 'learner' }));
  await cluster.drive(cluster.node('b').explainBalance());
  await cluster.run(30 * electionMs);
  const assertWayBack = async (generation: number, endedBy: string[]): Promise<void> =>
    assert.deepEqual((await statusAt(cluster)).wayBack, {
      generation,
      endedBy,
      // A single node cannot tell whether a partition has used a later feature.
      isCertain: generation < 4,
      waitsFor: [],
    });
  await assertWayBack(1, []);
  await joinAll(cluster, 'd');
  await assertWayBack(2, ['roster']);
  await cluster.drive(cluster.node('a').createPartition());
  await cluster.run(3 * electionMs);
  await assertWayBack(3, ['roster', 'map']);
  await put(cluster);
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(electionMs);
  for (const nodeId of cluster.nodeIds) await cluster.crash(nodeId);
  await cluster.open('a');
  await assertWayBack(4, ['roster', 'map', 'sessions']);
});

test('the way back waits for a split that has not ended (slow)', async () => {
  await using cluster = await counterCluster();
  loseAppends(cluster, ({ partitionId }) => partitionId === 1);
  await cluster.driveFailure(cluster.node('a').splitPartition(1, { timeoutMs: electionMs }));
  assert.deepEqual((await statusAt(cluster)).wayBack.waitsFor, ['a', 'b', 'c']);
});

test('a status that is aborted does not call the nodes down', async () => {
  await using cluster = await opened();
  const status = cluster.node('a').upgradeStatus({ signal: AbortSignal.abort() });
  await assert.rejects(cluster.drive(status), { code: 'ABORTED' });
});

test('the hold of a node that is down outlasts the restarts of the others, until it is lifted (slow)', async () => {
  await using cluster = await opened();
  const restartWithoutC = async (holdGeneration: number): Promise<UpgradeStatus> => {
    await cluster.restart('c', { holdGeneration });
    await cluster.run(electionMs);
    await cluster.crash('c');
    for (const nodeId of ['a', 'b']) await cluster.restart(nodeId);
    await cluster.makeLeader('a');
    return await statusAt(cluster);
  };
  const held = await restartWithoutC(3);
  await assert.rejects(put(cluster), { code: 'UPGRADE_NEEDED', message: /"c"/ });
  assert.equal(held.nodes[2]?.holdGeneration, 3);
  assert.ok(heldIn(held).includes('backups c:unheard'));

  // A hold keeps off only what is later.
  assert.ok(!heldIn(await restartWithoutC(7)).includes('journals c:unheard'));
  const lifted = await restartWithoutC(ownGeneration);
  assert.equal(lifted.nodes[2]?.holdGeneration, undefined);
  assert.ok(!heldIn(lifted).includes('backups c:unheard'));
  await put(cluster);
});

test('a remembered hold keeps off nothing that the cluster has used', async () => {
  await using cluster = await opened({ partitions: 2 });
  await put(cluster);
  await cluster.restart('c', { holdGeneration: 3 });
  await cluster.run(electionMs);
  await cluster.crash('c');
  for (const nodeId of ['a', 'b']) await cluster.restart(nodeId);
  await cluster.makeLeader('a', 2);
  // Each partition asks before its own first session.
  await cluster.drive(cluster.node('a').replicate(2, 'put', text('x'), { retry: true }));
});

test('a member that has gone permanently with its hold can be removed', async () => {
  await using cluster = await opened();
  await cluster.restart('c', { holdGeneration: 1 });
  await cluster.run(electionMs);
  await cluster.crash('c');
  for (const nodeId of ['a', 'b']) await cluster.restart(nodeId);
  await cluster.leader(0);
  await cluster.drive(cluster.node('a').setMembers({ c: 'removed' }));
  await put(cluster);
});

test('the hold of one node refuses every feature that would end the way back, until it is lifted', async () => {
  await using cluster = await opened({ nodes: 4, firstMembers: 3 });
  await cluster.restart('c', { holdGeneration: 1 });
  await cluster.run(electionMs);
  const message = /"c" is held to the features of an earlier release/;
  const node = cluster.node('b');
  await assert.rejects(put(cluster), { code: 'UPGRADE_NEEDED', message });
  await assert.rejects(cluster.drive(node.createPartition()), {
    code: 'PARTITION_REFUSED',
    message,
  });
  await assert.rejects(cluster.drive(node.leave()), { code: 'MEMBERSHIP_REFUSED', message });
  await assert.rejects(joinAll(cluster, 'd'), { code: 'MEMBERSHIP_REFUSED', message });
  const status = await statusAt(cluster);
  assert.deepEqual(heldIn(status), [
    'roster c:hold',
    'map c:hold',
    'sessions c:hold',
    'loans c:hold',
    'fingerprints c:hold',
    'gaps c:hold',
    'services c:hold',
    'journals c:hold',
    'skips c:hold',
    'callers c:hold',
    'queues c:hold',
    'messages c:hold',
    'imports c:hold',
    'workflows c:hold',
    'backups c:hold',
    'workflows3 c:hold',
    'importCycles c:hold',
    'builds c:hold',
    'statementLimits c:hold',
    'workflows4 c:hold',
    'workflows5 c:hold',
    'failedTimers c:hold',
    'timerOrder c:hold',
    'journalSweeps c:hold',
    'workflows6 c:hold',
    'stalledJobs c:hold',
    'lastingKeys c:hold',
    'guardedConsumers c:hold',
  ]);
  assert.deepEqual([status.wayBack.generation, status.nodes[2]?.holdGeneration], [1, 1]);

  await cluster.restart('c', { holdGeneration: 4 });
  await cluster.run(electionMs);
  await put(cluster);
  // It comes too late now.
  await cluster.restart('c', { holdGeneration: 1 });
  await joinAll(cluster, 'd');
  assert.deepEqual(heldIn(await statusAt(cluster)), [
    'loans c:hold',
    'fingerprints c:hold',
    'gaps c:hold',
    'services c:hold',
    'journals c:hold',
    'skips c:hold',
    'callers c:hold',
    'queues c:hold',
    'messages c:hold',
    'imports c:hold',
    'workflows c:hold',
    'backups c:hold',
    'workflows3 c:hold',
    'importCycles c:hold',
    'builds c:hold',
    'statementLimits c:hold',
    'workflows4 c:hold',
    'workflows5 c:hold',
    'failedTimers c:hold',
    'timerOrder c:hold',
    'journalSweeps c:hold',
    'workflows6 c:hold',
    'stalledJobs c:hold',
    'lastingKeys c:hold',
    'guardedConsumers c:hold',
  ]);
});

test('a move from before the upgrade is not committed, and a later one is (slow)', async () => {
  await using cluster = nodeCluster({ nodes: 2 });
  await cluster.open('a');
  await cluster.open('b', { transport: withoutRoster(cluster.network.transport()) });
  await cluster.leader();
  const moveTo = async (listen: string): Promise<number> => {
    await cluster.restart('a', { listen, advertise: listen });
    await cluster.run(10 * electionMs);
    return cluster.node('a').status().rosterVersion;
  };
  await moveTo('127.0.0.1:8');
  await downgrade(cluster, 'b', (transport) => transport);
  await cluster.run(10 * electionMs);
  assert.equal(await moveTo('127.0.0.1:8'), 0);
  assert.equal(await moveTo('127.0.0.1:9'), 1);
});

test('a node that joins without a used feature gets no replica until it is upgraded (slow)', async () => {
  await using cluster = await opened({ nodes: 4, firstMembers: 3 });
  // The leader of partition 0 knows of the sessions only from its peers.
  await cluster.makeLeader('c', 0);
  await cluster.drive(cluster.node('a').changeMembership(1, [{ kind: 'remove', nodeId: 'c' }]));
  await put(cluster);
  await cluster.run(2 * electionMs);
  const join = through(cluster, 'a');
  await cluster.open('d', { ...join, transport: withoutLevel(cluster.network.transport()) });
  await cluster.run(15 * electionMs);
  assert.deepEqual(membersOf(cluster), ['abc/', 'ab/']);
  assert.match(
    JSON.stringify(cluster.seat('d').observed),
    /uses sessions and tickets: upgrade this node/,
  );
  await put(cluster);
  await cluster.close('d');
  await cluster.open('d', { ...join, transport: withoutReports(cluster.network.transport()) });
  await joinsEnd(cluster, 'ad');
  assert.deepEqual(membersOf(cluster), ['abcd/', 'abd/']);
});

test('a release that is known to lack a used feature is neither admitted nor readmitted', async () => {
  await using cluster = await opened({ nodes: 4, firstMembers: 3 });
  await put(cluster);
  const message = /uses sessions and tickets: upgrade this node/;
  const transport = withoutMap(cluster.network.transport());
  await assert.rejects(joinAll(cluster, 'd', { transport, joinTimeoutMs: 300 }), { message });
  assert.equal(rosterOf(cluster), 'a b c');
  await cluster.crash('c');
  await cluster.seat('c').disk.wipe();
  await cluster.open('c', { transport: withoutLevel(cluster.network.transport()) });
  await cluster.run(electionMs);
  await assert.rejects(cluster.drive(cluster.node('a').readmit('c')), { message });
});

test('generation 4 shares the first use of sessions, and joins after it', async () => {
  await using cluster = await opened({ nodes: 4, firstMembers: 3 });
  await downgrade(cluster, 'c');
  await put(cluster);
  await joinAll(cluster, 'd', { transport: withoutReports(cluster.network.transport()) });
  assert.deepEqual(membersOf(cluster), ['abcd/', 'abcd/']);
});

test('while one of three nodes is down only that one may be restarted, and without a quorum none', async () => {
  await using cluster = await opened();
  assert.equal(safeIn(await statusAt(cluster)), 'abc');
  await cluster.crash('c');
  const status = await statusAt(cluster);
  assert.equal(safeIn(status), 'c');
  assert.equal(
    status.nodes[0]?.restart.reason,
    'partition 0 (and 1 more) would have no majority: c does not answer',
  );
  await cluster.crash('b');
  await cluster.restart('a');
  const alone = await statusAt(cluster);
  assert.deepEqual([safeIn(alone), alone.wayBack.isCertain], ['', false]);
  assert.deepEqual(heldIn(alone), ['map b:unheard,c:unheard']);
});

for (const [earlier, rule] of [
  ['a', 'under a leader'],
  ['c', 'even if it is'],
] as const) {
  test(`a voter that lags does not count, ${rule} of an earlier release`, async () => {
    await using cluster = await opened();
    await downgrade(cluster, earlier);
    await cluster.makeLeader('a');
    cluster.network.dropWhen(
      ({ to, frame }) =>
        to === 'c' &&
        frame.items.some((item) => item.kind === 'raft' && item.message.type === 'appendEntries'),
    );
    await put(cluster, { retry: false });
    await cluster.run(electionMs / 2);
    const status = await statusAt(cluster, 'b');
    assert.equal(safeIn(status), 'c');
    assert.match(`${status.nodes[1]?.restart.reason}`, /c has not caught up/);
    assert.deepEqual(status.nodes[2]?.restart.unverified, earlier === 'a' ? ['a'] : []);
  });
}

test('leaders of an earlier release tell the voters of partitions that no reporting node has (slow)', async () => {
  await using cluster = await opened({ partitions: 65 });
  await cluster.drive(cluster.node('a').setMembers({ c: 'none' }));
  for (const nodeId of ['a', 'b']) await downgrade(cluster, nodeId);
  await cluster.run(5 * electionMs);
  const status = await statusAt(cluster, 'c');
  assert.deepEqual([safeIn(status), status.wayBack.isCertain], ['c', false]);
  assert.match(`${status.nodes[0]?.restart.reason}`, /and 65 more\) has fewer than three voters/);
  assert.equal(status.nodes[0]?.restart.partitionIds.length, 16);
});

test('a node may not be stopped while the others reach each other only through it', async () => {
  await using cluster = await opened({});
  for (const id of [0, 1]) await cluster.makeLeader('b', id);
  cluster.network.dropWhen(({ from, to }) => from !== 'b' && to !== 'b');
  await cluster.run(3 * electionMs);
  const { nodes } = await cluster.drive(cluster.node('b').upgradeStatus());
  assert.deepEqual(
    nodes.map(({ restart }) => restart.isSafe),
    [true, false, true],
  );
  assert.match(nodes[1]?.restart.reason ?? '', /a does not reach c, c does not reach a$/);
});
