// When all nodes are ready, one may stop; and a healthy node stays ready while a peer is away.
// Every state is asked as `/readyz` asks it, and as the health of gRPC does.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { seededRandom } from '../../../src/base/random.ts';
import { peerContactWaitMsMax } from '../../../src/node/api/readiness/catch-up-triggers.ts';
import {
  isServing,
  readinessReasonsMax,
  unreadyReasons,
} from '../../../src/node/api/readiness/verdict.ts';
import type { OwnNode } from '../../../src/node/shared/api/node.ts';
import { healthProbe } from '../../support/grpc-health.ts';
import { layersOf } from '../../support/layers.ts';
import {
  electionMs,
  type NodeClusterOptions,
  nodeCluster,
  text,
} from '../../support/node-cluster.ts';

/** A snapshot takes 10 election timeouts. */
const slowSnapshots: NodeClusterOptions = {
  settings: { checkpointEntries: 4, trailingEntries: 0, snapshotBytesPerSecond: 65_536 },
  machine: () => ({
    apply() {},
    snapshot: () => noise,
    restore: async (data) => {
      await data.bytes();
    },
  }),
};
const random = seededRandom(1);
const noise = Uint8Array.from({ length: 131_072 }, () => random.below(256));

function probedCluster(options: NodeClusterOptions = {}) {
  const cluster = nodeCluster(options);
  const reasons = (nodeId: string): Promise<readonly string[]> =>
    must((cluster.node(nodeId) as OwnNode)._unreadyReasons, 'it is a node of the library')();
  const isHealthy = healthProbe(cluster);
  /** Lets time pass until these nodes are ready. @returns the reasons that they gave until then */
  async function untilReady(nodeIds: readonly string[], each = async () => {}): Promise<string> {
    const given = new Set<string>();
    for (let stepCount = 0; ; stepCount++, await cluster.run(5)) {
      const all = (await Promise.all(nodeIds.map(reasons))).flat();
      if (all.length === 0) return [...given].join('; ');
      assert.ok(stepCount < 4_000, all.join('; '));
      for (const reason of all) given.add(reason);
      await each();
    }
  }
  async function assertReady(...nodeIds: string[]): Promise<void> {
    for (const nodeId of nodeIds)
      assert.deepEqual([nodeId, await reasons(nodeId), isHealthy(nodeId)], [nodeId, [], true]);
  }
  return Object.assign(cluster, {
    reasons,
    isServing: isHealthy,
    untilReady,
    assertReady,
    async begun(nodeIds = cluster.nodeIds): Promise<void> {
      await cluster.openAll();
      await untilReady(nodeIds);
    },
    /** Lets time pass while these nodes must stay ready. */
    async staysReady(nodeIds: readonly string[], ms: number): Promise<void> {
      for (let passedMs = 0; passedMs < ms; passedMs += 5, await cluster.run(5))
        await assertReady(...nodeIds);
    },
    async write(nodeId: string, count = 1, partitionId = 1): Promise<void> {
      for (let done = 0; done < count; done++) {
        const written = cluster
          .node(nodeId)
          .replicate(partitionId, 'put', text('x'), { retry: true });
        await cluster.drive(written, 8 * electionMs);
      }
    },
    async readmit(nodeId: string, at: string): Promise<void> {
      await cluster.crash(nodeId);
      await cluster.seat(nodeId).disk.wipe();
      const node = await cluster.open(nodeId);
      await cluster.until(() => node.status().state === 'refused', `${nodeId} is refused`);
      assert.deepEqual(await reasons(nodeId), ['the node is refused']);
      await cluster.drive(cluster.node(at).readmit(nodeId));
    },
  });
}

type Probed = ReturnType<typeof probedCluster>;

/** Node a leads partition 1, whose log is compacted. */
async function withSnapshot(options: NodeClusterOptions = {}): Promise<Probed> {
  const cluster = probedCluster({ ...slowSnapshots, ...options });
  await cluster.begun();
  await cluster.drive(cluster.node('a').transferLeadership(1, 'a'));
  await cluster.write('a', 10);
  return cluster;
}

/** Node c gets its state while a and b stay ready. Then either of them may stop. */
async function expectCatchUp(cluster: Probed, reason: RegExp): Promise<void> {
  const given = await cluster.untilReady(['c'], async () => {
    await cluster.assertReady('a', 'b');
    assert.equal(cluster.isServing('c'), false);
  });
  assert.match(given, reason);
  await cluster.assertReady('c');
  await cluster.crash('b');
  await cluster.drive(cluster.node('a').replicate(1, 'put', text('x')), electionMs);
}

test('a readmitted node is ready only when it votes again (slow)', async () => {
  await using cluster = await withSnapshot();
  await cluster.readmit('c', 'a');
  await expectCatchUp(cluster, /partition 1 waits for this node.*has not given this node its vote/);
});

test('a node that is restarted during its readmission is not ready either (slow)', async () => {
  await using cluster = await withSnapshot();
  await cluster.readmit('c', 'a');
  await cluster.run(4 * electionMs);
  await cluster.restart('c');
  await expectCatchUp(cluster, /partition 1 waits for this node/);
});

test('a restarted node is ready only when it has what it has missed (slow)', async () => {
  await using cluster = await withSnapshot();
  await cluster.crash('c');
  await cluster.write('a', 10);
  await cluster.staysReady(['a', 'b'], 30 * electionMs);
  await cluster.open('c');
  await expectCatchUp(cluster, /partition 1 is catching up/);
});

test('a node that was cut off is ready only when it has what it has missed (slow)', async () => {
  await using cluster = await withSnapshot();
  cluster.isolate(['c'], 'cut');
  await cluster.write('a', 10);
  await cluster.run(30 * electionMs);
  assert.match(String(await cluster.reasons('c')), /partition 1 has no known leader/);
  cluster.network.heal();
  await cluster.until(() => !cluster.isServing('c'), 'c hears its leader');
  await expectCatchUp(cluster, /partition 1 is catching up/);
});

test('a node that reaches its first goal has not caught up while its leader runs away (slow)', async () => {
  const settings = { entryBytesMax: 4_096, appendBytesMax: 4_200, inflightBytesMax: 4_200 };
  await using cluster = probedCluster({ settings });
  await cluster.begun();
  await cluster.makeLeader('a');
  const write = () => cluster.drive(cluster.node('a').replicate(1, 'put', new Uint8Array(1_000)));
  await cluster.crash('c');
  for (let count = 0; count < 40; count++) await write();
  // It stores four entries in the time of ten writes.
  cluster.seat('c').disk.latencyMs = 100;
  await cluster.open('c');
  for (let count = 0; count < 200; count++, await cluster.run(10)) {
    await write();
    assert.match(String(await cluster.reasons('c')), /partition 1 (is catching up|has no known)/);
  }
  await cluster.untilReady(['c']);
});

test('a node that has stood still is not ready until it knows what it has missed (slow)', async () => {
  await using cluster = await withSnapshot();
  const clock = must(cluster.seat('c').clock, 'c runs');
  cluster.isolate(['c']);
  clock.pause();
  await cluster.write('a', 10);
  await cluster.run(30 * electionMs);
  clock.resume();
  await cluster.run(20);
  assert.match(String(await cluster.reasons('c')), /partition 1 is catching up/);
  cluster.network.heal();
  await cluster.untilReady(['c']);
});

/** Node c has no replica of partition 1, and needs a snapshot for one. */
async function withoutReplica(): Promise<Probed> {
  const cluster = await withSnapshot();
  await cluster.drive(cluster.node('a').setMembers({ c: 'none' }, { partitions: [1] }));
  await cluster.write('a', 10);
  await cluster.staysReady(['a', 'b'], 30 * electionMs);
  await cluster.write('a', 10);
  return cluster;
}

test('a node stays ready while a replica moves to it (slow)', async () => {
  await using cluster = await withoutReplica();
  const moved = cluster.node('a').setMembers({ c: 'voter' }, { partitions: [1] });
  await cluster.staysReady(cluster.nodeIds, 40 * electionMs);
  await cluster.drive(moved, 1);
});

test('a voter that was added without a log is not ready (slow)', async () => {
  await using cluster = await withoutReplica();
  // oxlint-disable-next-line typescript/no-deprecated -- Only this call skips the learner.
  await cluster.drive(cluster.node('a').changeMembership(1, [{ kind: 'addVoter', nodeId: 'c' }]));
  await cluster.until(() => !cluster.isServing('c'), 'c learns of its vote', 2 * electionMs);
  await expectCatchUp(cluster, /partition 1 waits for this node/);
});

test('a partition that a restarted node has no part in does not hold it back, even without a quorum (slow)', async () => {
  await using cluster = probedCluster({ partitions: 2 });
  await cluster.begun();
  await cluster.drive(cluster.node('a').setMembers({ b: 'none', c: 'none' }, { partitions: [2] }));
  await cluster.readmit('c', 'a');
  await cluster.untilReady(['c']);
  await cluster.crash('a');
  await cluster.restart('c');
  await cluster.untilReady(['b', 'c']);
  await cluster.staysReady(['b', 'c'], 3 * electionMs);
});

test('nodes stay ready through writes, sleep, transfers, new partitions and the crash of a leader (slow)', async () => {
  await using cluster = probedCluster({ partitions: 2 });
  await cluster.begun();
  const a = cluster.node('a');
  const steps = [
    () => a.replicate(1, 'put', text('x')),
    () => a.transferLeadership(1, 'b'),
    () => a.createPartition(),
    () => a.transferLeadership(1, 'c'),
  ];
  for (const step of steps)
    await Promise.all([step(), cluster.staysReady(cluster.nodeIds, 3 * electionMs)]);
  await cluster.crash('c');
  await cluster.staysReady(['a', 'b'], 10 * electionMs);
});

test('without a quorum only /readyz turns clients away, and it names a bounded number of reasons (slow)', async () => {
  await using cluster = probedCluster({ partitions: readinessReasonsMax + 1 });
  await cluster.begun();
  cluster.isolate(['a'], 'cut');
  await cluster.run(6 * electionMs);
  assert.equal((await cluster.reasons('a')).length, readinessReasonsMax);
  assert.equal(cluster.isServing('a'), true);
});

test('a node with a full disk is ready again when it has caught up (slow)', async () => {
  await using cluster = await withSnapshot();
  cluster.seat('c').disk.fill();
  await cluster.write('a', 10);
  await cluster.staysReady(['a', 'b'], 5 * electionMs);
  assert.equal((await cluster.reasons('c'))[0], 'the disk is full');
  cluster.seat('c').disk.makeRoom();
  await expectCatchUp(cluster, /the disk is full/);
});

test('a restarted node waits for a member that does not reach it, but only for a minute (slow)', async () => {
  await using cluster = probedCluster({ settings: { tickMs: 100 } });
  await cluster.begun();
  for (const partitionId of [0, 1]) await cluster.makeLeader('a', partitionId);
  await cluster.crash('c');
  cluster.network.setLink('b', 'c', 'drop');
  await cluster.open('c');
  await cluster.run(peerContactWaitMsMax / 2);
  assert.deepEqual(await cluster.reasons('c'), ['a member has not found this node yet']);
  assert.equal(cluster.isServing('c'), false);
  await cluster.run(peerContactWaitMsMax / 2 + 5_000);
  await cluster.assertReady('c');
});

test('the first health check of a node finds it well, if it is (slow)', async () => {
  await using cluster = probedCluster();
  await cluster.openAll();
  await cluster.until(() => cluster.node('a').status().state === 'running', 'it has formed');
  assert.equal(cluster.isServing('a'), true);
  await cluster.write('a');
  await cluster.restart('c');
  await cluster.run(5 * electionMs);
  assert.equal(cluster.isServing('c'), true);
});

test('a node that is alone serves as soon as it is open', async () => {
  await using cluster = probedCluster({ nodes: 1 });
  await cluster.openAll();
  await cluster.restart('a');
  assert.equal(cluster.isServing('a'), true);
  await cluster.untilReady(['a']);
});

test('whatever has happened to a node, any one may stop once all are ready (slow)', async () => {
  for (let seed = 1; seed <= 8; seed++) {
    await using cluster = await withSnapshot({ seed });
    const choice = seededRandom(seed);
    const [victim = '', ...others] = [0, 1, 2].map((at) => 'abc'[(seed + at) % 3] as string);
    const [writer = '', next = ''] = choice.below(2) === 0 ? others : others.toReversed();
    if (seed % 2 === 0) await cluster.crash(victim);
    else cluster.isolate([victim], 'cut');
    await cluster.run((3 + choice.below(30)) * electionMs);
    await cluster.write(writer, 10);
    cluster.network.heal();
    if (seed % 2 === 0) await cluster.open(victim);
    if (seed % 4 === 0) await cluster.readmit(victim, writer);
    await cluster.untilReady(cluster.nodeIds);
    await cluster.crash(next);
    await assert.doesNotReject(cluster.write(writer), `seed ${seed}`);
  }
});

test('the other states that make a node unready say so', async () => {
  const { host } = await layersOf({ nodeId: 'a', members: ['a'] });
  const { api, replicas, cluster } = host;
  const [own] = cluster.roster.members;
  const withPhase = (phase: string): string[] => {
    Object.assign(must(own, 'it is a member'), { phase });
    return unreadyReasons(api);
  };
  host.node.state = 'running';
  assert.deepEqual(withPhase('leaving'), ['the node is leaving the cluster']);
  assert.match(String(withPhase('joiningAsVoter')), /the node is joining/);
  assert.equal(isServing(api), false);
  const partition = must(replicas.partitions.get(1), 'there is a partition');
  partition.trouble = { kind: 'unusable', message: 'a page is lost' };
  assert.match(String(withPhase('member')), /partition 1 has a damaged or doubted state/);
  assert.equal(isServing(api), false);
  replicas.partitions.clear();
  assert.deepEqual(withPhase('member'), ['the node has no replicas']);
  Object.assign(cluster.map, { version: 1 });
  assert.deepEqual([unreadyReasons(api), isServing(api)], [[], true]);
  replicas.lag.isOutdone = true;
  assert.deepEqual(unreadyReasons(api), ['the node does not keep up with its peers']);
  assert.equal(isServing(api), false);
});
