// What one node does for one event grows at most in proportion to the number of nodes, and what
// different nodes can do side by side is done side by side. A small and a large cluster, both with
// a partition for each node, go through the same events, and their costs are compared.
// Slow: dozens of nodes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import type { KommanderNode } from '../../../src/index.ts';
import type { FrameItem } from '../../../src/ports/transport.ts';
import { FrameEncoder } from '../../../src/transport/frames/frame-encoder.ts';
import { memoryNetwork } from '../../../src/transport/memory.ts';
import { balanced, giveUp, stepsOf } from '../../support/balanced-cluster.ts';
import { memoryStore } from '../../support/memory-store.ts';
import { type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';
import { sized } from '../../support/test-size.ts';
import { v1, v2 } from '../../support/versioned-machines.ts';

const [few, many] = [12, sized(48, 96)];
const electionMs = 1_000;
/** For chance, such as which node is asked. A cost that grows with the square is far beyond it. */
const tolerance = 1.6;

interface Cost {
  /** Sent and received by the busiest node. */
  readonly messages: number;
  readonly bytes: number;
  /** Sent by all nodes together. */
  readonly totalBytes: number;
  readonly ms: number;
}

/**
 * In these events one node exchanges a list of all members with each peer: when it connects,
 * commits a membership, or asks for all connections. So the bytes of the average node are compared.
 */
const withLists = new Set(['a join', 'a removal', 'a rolling restart', 'a new address', 'explain']);
/** All nodes start in these, so their bytes are compared for each start. */
const withAllStarts = new Set(['forming', 'a deployment']);

const encoder = new FrameEncoder({ frameBytesMax: 2e7, frameBytesTarget: 2e7, headroomBytes: 0 });

/** What `work` costs, including the gossip that follows it. */
async function costOf(
  cluster: NodeCluster,
  work: () => Promise<unknown>,
  counts: (item: FrameItem) => boolean,
): Promise<Cost> {
  const loads = new Map(cluster.nodeIds.map((nodeId) => [nodeId, { messages: 0, bytes: 0 }]));
  let totalBytes = 0;
  cluster.network.dropWhen(({ from, to, frame }) => {
    const items = frame.items.filter(counts);
    if (items.length === 0) return false;
    const { frames } = encoder.encode({ ...frame, items });
    const bytes = frames.reduce((sum, each) => sum + each.byteLength, 0);
    totalBytes += bytes;
    for (const nodeId of [from, to]) {
      const load = must(loads.get(nodeId), 'the node has a seat');
      load.messages += items.length;
      load.bytes += bytes;
    }
    return false;
  });
  const beganMs = cluster.time.monotonicMs();
  await work();
  const ms = cluster.time.monotonicMs() - beganMs;
  await cluster.run(electionMs);
  cluster.network.dropWhen(undefined);
  const most = (what: 'messages' | 'bytes'): number =>
    Math.max(...[...loads.values()].map((load) => load[what]));
  return { messages: most('messages'), bytes: most('bytes'), totalBytes, ms };
}

async function costsWith(count: number): Promise<Map<string, Cost>> {
  const partitions = count;
  const timeouts = { tickMs: 100, electionTicks: 10, heartbeatTicks: 3 };
  await using cluster = nodeCluster({
    nodes: count + 1,
    firstMembers: count,
    partitions,
    network: memoryNetwork({ encode: false }),
    machine: undefined,
    settings: { ...timeouts, replicationFactor: 3, machines: { counts: v1 } },
  });
  const { drive } = cluster;
  const costs = new Map<string, Cost>();
  const measure = async (event: string, work: () => Promise<unknown>): Promise<void> => {
    // Pulses would hide the cost of a small event.
    const counts = ({ kind }: FrameItem): boolean => kind !== 'pulse' || event === 'idling';
    costs.set(event, await costOf(cluster, work, counts));
  };
  const running = (): KommanderNode[] =>
    [...cluster.seats.values()].flatMap(({ node }) => node ?? []);
  /** A node that has not been used yet, and so knows little. */
  const unused = cluster.nodeIds.slice(1);
  const another = (): KommanderNode => {
    const at = unused.findIndex((nodeId) => !cluster.node(nodeId).isLeader(0));
    return cluster.node(must(unused.splice(at, 1)[0], 'a node is left'));
  };
  const keys = Array.from({ length: 2 * partitions }, (_, at) => ({ key: `key ${at}` }));
  const writeAll = (node: KommanderNode): Promise<unknown> =>
    drive(Promise.all(keys.map((key) => node.service(v1).add(key))));
  const join = [cluster.seat('a').endpoint];

  await measure('forming', async () => {
    await cluster.openAll();
    for (const key of keys) await drive(cluster.node('a').service(v1).add(key));
  });
  await balanced(cluster);
  await cluster.run(2 * electionMs);
  const first = cluster.node('a');
  const partitionId = must(first.partitionIds().at(-1), 'there are partitions');
  await measure('idling', () => cluster.run(2 * electionMs));
  await measure('status', async () => first.status());
  await measure('explain', () => drive(first.explain()));
  await measure('a first call to each partition', () => writeAll(another()));
  await measure('a change of the map', () =>
    drive(first.setPlacement(partitionId, { replicationFactor: 3 })),
  );
  await measure('a split', () => drive(first.splitPartition(partitionId)));
  await measure('a join', async () => {
    await cluster.open(must(cluster.nodeIds.at(-1), 'a seat is free'), { join });
    await balanced(cluster);
  });
  await measure('a removal', async () => {
    const { nodeId } = another();
    await drive(another().setMembers({ [nodeId]: 'removed' }));
    await cluster.crash(nodeId);
  });
  await measure('a rolling restart', async () => {
    for (const { nodeId } of [another(), another()]) {
      await cluster.close(nodeId);
      await drive((await cluster.open(nodeId)).waitForLeader(0));
    }
  });
  const moved = another();
  await measure('a new address', async () => {
    await cluster.close(moved.nodeId);
    await cluster.open(moved.nodeId, { join, listen: '127.0.0.1:9999' });
  });
  await balanced(cluster);
  const lost = cluster.node(moved.nodeId);
  const lostCount = lost
    .status({ fromPartition: 1 })
    .partitions.filter((each) => each.hasReplica).length;
  await measure('a failure', () => cluster.crash(lost.nodeId));
  await giveUp(cluster, lost.nodeId);
  const repairedCount = (): number =>
    stepsOf(cluster).filter(({ reason }) => reason.endsWith('too long')).length;
  const untilRepaired = async (wanted: number): Promise<void> => {
    for (let round = 0; repairedCount() < wanted; round++) {
      assert.ok(round < 1_000, 'the repair ends');
      await cluster.run(50);
    }
  };
  await untilRepaired(1);
  await measure('a repair', () => untilRepaired(lostCount));
  await drive(first.setMembers({ [lost.nodeId]: 'removed' }));
  const deployed = { join, machines: { counts: v2 }, backup: { to: memoryStore() } };
  await measure('a deployment', async () => {
    const nodeIds = running().map(({ nodeId }) => nodeId);
    for (const nodeId of nodeIds) await cluster.crash(nodeId);
    await drive(Promise.all(nodeIds.map((nodeId) => cluster.begin(nodeId, deployed))));
    for (const key of keys) await drive(cluster.node('a').service(v2).reset(key));
  });
  await balanced(cluster);
  await measure('the continuous backup', async () => {
    const { size } = deployed.backup.to.objects;
    await drive(Promise.all(keys.map((key) => cluster.node('a').service(v2).add(key))));
    await cluster.until(() => deployed.backup.to.objects.size > size, 'the writes are shipped');
  });
  return costs;
}

/** The usual size takes about a minute of CPU time. */
const limits = { timeout: sized(600_000, 3_600_000) };

test(`the costs of ${many} nodes are in proportion to those of ${few}`, limits, async (t) => {
  const [small, large] = [await costsWith(few), await costsWith(many)];
  const growth = many / few;
  for (const [event, cost] of large) {
    await t.test(event, (subtest) => {
      const base = must(small.get(event), 'both clusters have the event');
      subtest.diagnostic(JSON.stringify([base, cost]));
      const check = (what: keyof Cost, limit: number): void =>
        assert.ok(cost[what] <= limit, `${what}: ${base[what]}, then ${cost[what]}`);
      const factor = tolerance * growth;
      check('messages', factor * base.messages);
      if (withAllStarts.has(event)) check('bytes', factor * growth * base.bytes);
      else if (withLists.has(event)) check('totalBytes', factor * growth * base.totalBytes);
      else check('bytes', factor * base.bytes);
      // An event may just miss a round of the balancer. A repair is timed from its first move.
      check('ms', event === 'a repair' ? electionMs / 2 : base.ms + 2.5 * electionMs);
      if (event === 'a join' || event === 'a change of the map')
        check('totalBytes', 6e6 * (many / 48) ** 2);
    });
  }
});
