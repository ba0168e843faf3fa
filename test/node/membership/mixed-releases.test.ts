// Clusters of mixed releases: what their status says, which node may be restarted, and what keeps
// or prevents a downgrade.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  oldestGeneration,
  oldestVersion,
  ownGeneration,
  releaseVersion,
} from '../../../src/base/release.ts';
import type { UpgradeStatus } from '../../../src/index.ts';
import { featureNames, featureOf } from '../../../src/node/peers/index.ts';
import { gossiping } from '../../../src/testing/simulation/processes/releases.ts';
import { joinAll, joinsEnd, membersOf, rosterOf, through } from '../../support/changing-cluster.ts';
import { counterCluster } from '../../support/counter-cluster.ts';
import { asGeneration } from '../../support/earlier-version.ts';
import { loseAppends } from '../../support/lost-appends.ts';
import {
  electionMs,
  type NodeCluster,
  type NodeClusterOptions,
  nodeCluster,
  text,
} from '../../support/node-cluster.ts';
import { testFeature } from '../../support/test-feature.ts';

async function opened(options: NodeClusterOptions = {}): Promise<NodeCluster> {
  const cluster = nodeCluster(options);
  await cluster.openAll();
  for (const id of [0, 1]) await cluster.makeLeader('a', id);
  return cluster;
}

async function downgrade(cluster: NodeCluster, nodeId: string): Promise<void> {
  await cluster.close(nodeId);
  await cluster.open(nodeId, {
    transport: asGeneration(oldestGeneration, cluster.network.transport()),
  });
  await cluster.run(electionMs);
}

function statusAt(cluster: NodeCluster, nodeId = 'a'): Promise<UpgradeStatus> {
  return cluster.drive(cluster.node(nodeId).upgradeStatus({ timeoutMs: 2 * electionMs }));
}

function safeIn({ nodes }: UpgradeStatus): string {
  return nodes.flatMap(({ nodeId, restart }) => (restart.isSafe ? nodeId : [])).join('');
}

/** The features that are held back, such as `testFeature c:hold`. */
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

/** As `heldIn`, if these members hold every feature back. */
function allHeldBy(obstacles: string): string[] {
  return featureNames.map((name) => `${name} ${obstacles}`);
}

test('the status names the generation of each node, and who holds each feature back', async (t) => {
  testFeature(t);
  await using cluster = await opened();
  await downgrade(cluster, 'c');
  const status = await statusAt(cluster);
  assert.deepEqual(
    status.nodes.map((each) => each.generation),
    [ownGeneration, ownGeneration, oldestGeneration],
  );
  assert.equal(status.nodes[0]?.version, releaseVersion);
  assert.deepEqual(heldIn(status), allHeldBy('c:earlierRelease'));
  assert.equal(safeIn(status), 'abc');
});

test('a gate lives for one release', () => {
  assert.equal(ownGeneration, oldestGeneration + 1);
  for (const name of featureNames) assert.equal(featureOf(name).generation, ownGeneration, name);
});

test('only the use of a feature prevents a downgrade (slow)', async (t) => {
  const feature = testFeature(t);
  await using cluster = await opened({ nodes: 4, firstMembers: 3 });
  await joinAll(cluster, 'd');
  await cluster.drive(cluster.node('a').createPartition());
  await put(cluster);
  await cluster.run(30 * electionMs);
  const possible = { generation: oldestGeneration, endedBy: [], isCertain: true, waitsFor: [] };
  assert.deepEqual((await statusAt(cluster)).wayBack, possible);
  feature.use();
  assert.deepEqual((await statusAt(cluster)).wayBack, {
    ...possible,
    generation: ownGeneration,
    endedBy: ['testFeature'],
  });
});

test('the release of a member that is down is remembered across restarts', async (t) => {
  testFeature(t);
  await using cluster = await opened();
  const heldWithoutC = async (): Promise<string[]> => {
    await cluster.run(electionMs);
    await put(cluster);
    await cluster.close('c');
    for (const nodeId of ['a', 'b']) await cluster.restart(nodeId);
    await cluster.leader(1);
    return heldIn(await statusAt(cluster));
  };
  await downgrade(cluster, 'c');
  assert.deepEqual(await heldWithoutC(), allHeldBy('c:unheard'));
  await cluster.open('c');
  assert.deepEqual(await heldWithoutC(), []);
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

test('the hold of a node that is down outlasts the restarts of the others, until it is lifted (slow)', async (t) => {
  testFeature(t);
  await using cluster = await opened();
  const restartWithoutC = async (holdGeneration: number): Promise<UpgradeStatus> => {
    await cluster.restart('c', { holdGeneration });
    await cluster.run(electionMs);
    await cluster.crash('c');
    for (const nodeId of ['a', 'b']) await cluster.restart(nodeId);
    await cluster.makeLeader('a');
    return await statusAt(cluster);
  };
  const held = await restartWithoutC(oldestGeneration);
  assert.equal(held.nodes[2]?.holdGeneration, oldestGeneration);
  assert.deepEqual(heldIn(held), allHeldBy('c:unheard'));
  const lifted = await restartWithoutC(ownGeneration);
  assert.equal(lifted.nodes[2]?.holdGeneration, undefined);
  assert.deepEqual(heldIn(lifted), []);
});

test('a member that has gone permanently with its hold can be removed', async (t) => {
  testFeature(t);
  await using cluster = await opened();
  await cluster.restart('c', { holdGeneration: oldestGeneration });
  await cluster.run(electionMs);
  await cluster.crash('c');
  await cluster.drive(cluster.node('a').setMembers({ c: 'removed' }));
  assert.deepEqual(heldIn(await statusAt(cluster)), []);
});

test('the hold of one node keeps every feature off, unless the cluster has used one', async (t) => {
  const feature = testFeature(t);
  await using cluster = await opened();
  await cluster.restart('c', { holdGeneration: oldestGeneration });
  await cluster.run(electionMs);
  assert.deepEqual(heldIn(await statusAt(cluster)), allHeldBy('c:hold'));
  feature.use();
  assert.deepEqual(heldIn(await statusAt(cluster)), []);
});

test('a hold for a release before the last is refused, with what to do', async () => {
  await using cluster = nodeCluster({ nodes: 1 });
  await assert.rejects(cluster.open('a', { holdGeneration: oldestGeneration - 1 }), {
    code: 'INVALID_OPTION',
    message: new RegExp(
      `only to ${oldestVersion}, so give ${oldestGeneration} .* leave the option out`,
    ),
  });
});

test('the last release joins, until the cluster has used a feature that it lacks (slow)', async (t) => {
  const feature = testFeature(t);
  await using cluster = await opened({ nodes: 5, firstMembers: 3 });
  const last = () => ({ transport: asGeneration(oldestGeneration, cluster.network.transport()) });
  await joinAll(cluster, 'd', last());
  assert.deepEqual(membersOf(cluster), ['abcd/', 'abcd/']);
  await cluster.close('d');
  await cluster.open('d', through(cluster, 'a'));
  feature.use();
  const message = /uses the feature of a test: upgrade this node/;
  await assert.rejects(joinAll(cluster, 'e', { ...last(), joinTimeoutMs: 300 }), { message });
  assert.equal(rosterOf(cluster), 'a b c d');
  await cluster.crash('c');
  await cluster.seat('c').disk.wipe();
  await cluster.open('c', last());
  await cluster.run(electionMs);
  await assert.rejects(cluster.drive(cluster.node('a').readmit('c')), { message });
});

test('a node that gossips as the last release after its admission gets no replica until it is upgraded (slow)', async (t) => {
  const feature = testFeature(t);
  await using cluster = await opened({ nodes: 4, firstMembers: 3 });
  feature.use();
  const join = through(cluster, 'a');
  const transport = gossiping(() => oldestGeneration, cluster.network.transport());
  await cluster.open('d', { ...join, transport });
  await cluster.run(15 * electionMs);
  assert.deepEqual(membersOf(cluster), ['abc/', 'abc/']);
  assert.match(JSON.stringify(cluster.seat('d').observed), /upgrade this node/);
  await cluster.close('d');
  await cluster.open('d', join);
  await joinsEnd(cluster, 'ad');
  assert.deepEqual(membersOf(cluster), ['abcd/', 'abcd/']);
});

test('while one of three nodes is down only that one may be restarted, and without a quorum none', async (t) => {
  testFeature(t);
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
  assert.deepEqual(heldIn(alone), []);
});

test('a voter that lags does not count', async () => {
  await using cluster = await opened();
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
});

test('a verdict names at most 16 partitions (slow)', async () => {
  await using cluster = await opened({ partitions: 20 });
  await cluster.crash('c');
  const { nodes } = await statusAt(cluster);
  assert.match(`${nodes[0]?.restart.reason}`, /and 20 more\) would have no majority/);
  assert.equal(nodes[0]?.restart.partitionIds.length, 16);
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
