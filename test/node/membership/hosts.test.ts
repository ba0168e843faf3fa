// Clusters of real nodes that share hosts: no configuration of any partition has two voters on one.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../../src/base/random.ts';
import type { NodeOptions } from '../../../src/node/shared/api/options.ts';
import { balanced, explained, hasty, placesOf } from '../../support/balanced-cluster.ts';
import { joinAll, joinsEnd, membersOf, through } from '../../support/changing-cluster.ts';
import { type CounterCluster, counterCluster } from '../../support/counter-cluster.ts';
import { electionMs } from '../../support/node-cluster.ts';
import { onlyInSoak, seedsOf } from '../../support/test-size.ts';

type Hosts = Readonly<Record<string, string>>;

/** The first members a, b and c are on x, y and z. */
const threeHosts: Hosts = {
  a: 'x',
  b: 'y',
  c: 'z',
  d: 'x',
  e: 'y',
  f: 'z',
  g: 'x',
  h: 'w',
  i: 'w',
};

interface Hosted extends CounterCluster {
  /** Every configuration that had two voters on a host. */
  readonly crowded: string[];
  join(nodeIds: string, settings?: Partial<NodeOptions>): Promise<void>;
}

async function hosted(
  hosts: Hosts,
  options: Parameters<typeof counterCluster>[0],
): Promise<Hosted> {
  const nodes = Object.keys(hosts).length;
  const cluster = await counterCluster({ nodes, firstMembers: 3, ...options });
  const crowded: string[] = [];
  const hostsByReplica = new Map<number, string | undefined>();
  const settingsOf = (nodeId: string): Partial<NodeOptions> => ({
    host: hosts[nodeId] ?? '',
    listeners: {
      membershipChanged({ partitionId, confState }) {
        for (const { nodeId: id, replicaId } of cluster.seat(nodeId).node?.status().roster ?? [])
          hostsByReplica.set(replicaId, hosts[id]);
        const names = confState.voters.map((id) => hostsByReplica.get(id) ?? `${id}`);
        if (new Set(names).size < names.length) crowded.push(`${partitionId}: ${names}`);
      },
    },
  });
  for (const { nodeId, node } of cluster.seats.values())
    if (node !== undefined) await cluster.restart(nodeId, settingsOf(nodeId));
  async function join(nodeIds: string, settings: Partial<NodeOptions> = {}): Promise<void> {
    const begun = nodeIds
      .split('')
      .map((id) =>
        cluster.begin(id, { ...through(cluster, 'bc'), ...settingsOf(id), ...settings }),
      );
    await cluster.drive(Promise.all(begun));
    await joinsEnd(cluster, nodeIds);
  }
  return Object.assign(cluster, { crowded, join });
}

/** The hosts of the voters and learners of each partition from 1 on, such as `xyz/w`. */
function hostsOf(cluster: Hosted, hosts: Hosts): string[] {
  const named = (nodeIds: string): string =>
    nodeIds
      .split('')
      .map((nodeId) => hosts[nodeId] ?? '')
      .sort()
      .join('');
  return placesOf(cluster).map((place) => place.split('/').map(named).join('/'));
}

test('joins, the balancer, splits, merges and removals never give a host two voters (slow)', async () => {
  for (const seed of seedsOf(1, 40)) {
    const random = seededRandom(seed);
    const replicationFactor = seed % 2 === 1 ? 3 : 0;
    const settings = { replicationFactor, ...hasty };
    await using cluster = await hosted(threeHosts, { seed, partitions: 4, settings });
    const node = cluster.node('b');
    await cluster.countAll('b');
    await cluster.join('defghi');
    assert.match(membersOf(cluster, 'b')[0] ?? '', /^abc(h\/defgi|i\/defgh)$/);
    await cluster.drive(node.splitPartition(1 + random.below(2)));
    const { nodes } = await balanced(cluster, 'b');
    assert.ok(
      nodes.every(({ replicas }) => replicas > 0),
      `seed ${seed}`,
    );
    await cluster.drive(node.mergePartitions(3, 4));
    await cluster.drive(node.createPartition());
    const removed = ['a', 'cf'.charAt(random.below(2)), 'hi'.charAt(random.below(2))];
    await cluster.drive(node.setMembers(Object.fromEntries(removed.map((id) => [id, 'removed']))));
    assert.match(membersOf(cluster, 'b')[0] ?? '', /^[^a]{4}\/..$/);
    for (const place of hostsOf(cluster, threeHosts))
      assert.equal(place.length, 1 + (replicationFactor || 4), `seed ${seed}`);
    for (const nodeId of removed) await cluster.crash(nodeId);
    assert.deepEqual((await balanced(cluster, 'b')).problems, []);
    assert.deepEqual(cluster.crowded, [], `seed ${seed}`);
    for (const { nodeId, node: running } of cluster.seats.values())
      if (running !== undefined && threeHosts[nodeId] === 'x') await cluster.crash(nodeId);
    await cluster.run(5 * electionMs);
    await cluster.countAll('b');
  }
});

test('a second vote on a host is refused, and so is a learner beside a voter (slow)', async () => {
  const hosts = { a: 'x', b: 'y', c: 'z', d: 'x' };
  await using cluster = await hosted(hosts, { settings: { balance: false, ...hasty } });
  await cluster.join('d');
  const node = cluster.node('b');
  for (const partitions of [[0], [1]]) {
    const second = await cluster.driveFailure(node.setMembers({ d: 'voter' }, { partitions }));
    assert.equal(second.code, 'MEMBERSHIP_REFUSED');
    assert.match(second.message, /d shares its host with the voter a/);
  }
  const learner = await cluster.driveFailure(node.setMembers({ a: 'learner' }));
  assert.match(learner.message, /a cannot be a learner, because it shares its host with .* d;/);
  await cluster.drive(node.setMembers({ d: 'voter' }));
  await cluster.drive(node.setMembers({ d: 'voter', a: 'none' }, { partitions: [1] }));
  assert.deepEqual([membersOf(cluster, 'b')[0], ...placesOf(cluster)], ['abc/d', 'bcd/']);
  assert.deepEqual(cluster.crowded, []);
});

test('a host of learners follows each partition once (slow)', async () => {
  const hosts = { a: 'x', b: 'y', c: 'z', d: 'w', e: 'w' };
  await using cluster = await hosted(hosts, { partitions: 2, settings: hasty });
  await cluster.join('de', { joinAs: 'learner' });
  await cluster.drive(cluster.node('a').createPartition());
  await balanced(cluster);
  assert.deepEqual(hostsOf(cluster, hosts), Array(3).fill('xyz/w'));
});

test('first members that share hosts give up their second votes (slow)', async () => {
  const hosts = { a: 'x', b: 'x', c: 'y', d: 'y', e: 'z' };
  await using cluster = await hosted(hosts, { firstMembers: 5, partitions: 2, settings: hasty });
  assert.deepEqual((await balanced(cluster)).problems, []);
  assert.deepEqual(hostsOf(cluster, hosts), ['xyz/', 'xyz/']);
  assert.match(membersOf(cluster)[0] ?? '', /^[ab][cd]e\/..$/);
});

test('nodes that all name one host keep three copies, and the report says so (slow)', async () => {
  await using cluster = await counterCluster({ nodes: 4, firstMembers: 3, settings: hasty });
  for (const nodeId of 'abc') await cluster.restart(nodeId, { host: 'x' });
  await cluster.run(5 * electionMs);
  const { problems } = await balanced(cluster);
  assert.match(problems.join('\n'), /^partitions 0, 1: host x has 3 of 3 voters, and the quorum/);
  const { findings } = await cluster.drive(cluster.node('b').explain());
  assert.deepEqual(
    findings.map(({ cause, partitionIds }) => [cause, partitionIds]),
    [['host-shared', [0, 1]]],
  );
  await joinAll(cluster, 'd', { host: 'y' });
  await cluster.drive(cluster.node('a').setBalance({ replicationFactor: 3 }));
  await balanced(cluster);
  const later = (await explained(cluster)).problems.join('\n');
  assert.match(later, /partition 1: too few hosts: 2 for 3 voters/);
  assert.match(later, /partitions 0, 1: host x has 2 of 3 voters/);
});

test('the replicas of a lost node go to another node of its host (slow)', onlyInSoak, async () => {
  const hosts = { a: 'x', b: 'y', c: 'z', d: 'z' };
  await using cluster = await hosted(hosts, { partitions: 2, settings: { ...hasty, tickMs: 50 } });
  await cluster.join('d');
  await balanced(cluster);
  await cluster.crash('d');
  await cluster.until(() => placesOf(cluster).join() === 'abc/,abc/', 'c has them', 200_000);
  assert.deepEqual(cluster.crowded, []);
});
