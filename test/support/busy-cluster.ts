// A cluster whose leader has been busy for long enough to ask only a quorum, and what it sends.

import { must } from '../../src/base/assert.ts';
import type { NodeOptions } from '../../src/index.ts';
import type { PeerMessage } from '../../src/raft/types.ts';
import { type NodeCluster, nodeCluster, text } from './node-cluster.ts';

/** More than begin the batching. */
export const busyCount = 40;

/** `a` leads, and has been writing. A sync takes a millisecond, and two on the last node. */
export async function busyCluster(
  nodes = 3,
  settings: Partial<NodeOptions> = {},
): Promise<NodeCluster> {
  const cluster = nodeCluster({ nodes, settings: { tickMs: 500, ...settings } });
  await cluster.openAll();
  await cluster.makeLeader('a');
  for (const { disk, nodeId } of cluster.seats.values())
    disk.latencyMs = nodeId === cluster.nodeIds.at(-1) ? 2 : 1;
  await cluster.run(500 - (cluster.time.monotonicMs() % 500) + 1);
  await timedWrites(cluster, busyCount);
  return cluster;
}

/** @returns the milliseconds that it took */
export async function timed(cluster: NodeCluster, calls: () => Promise<unknown>): Promise<number> {
  const startMs = cluster.time.monotonicMs();
  return await cluster.drive(calls().then(() => cluster.time.monotonicMs() - startMs));
}

export function timedWrites(
  cluster: NodeCluster,
  count: number,
  nodeId = 'a',
  data = 'x',
): Promise<number> {
  return timed(cluster, async () => {
    for (let i = 0; i < count; i++) await cluster.node(nodeId).replicate(1, 'put', text(data));
  });
}

export function timedReads(cluster: NodeCluster, count: number, nodeId = 'a'): Promise<number> {
  return timed(cluster, async () => {
    for (let i = 0; i < count; i++) await cluster.node(nodeId).read(1);
  });
}

/** What `a` sends for partition 1 from now on, by follower. */
export function listen(
  cluster: NodeCluster,
  type: PeerMessage['type'],
): Record<string, PeerMessage[]> {
  const sent = Object.fromEntries(cluster.followers('a').map((id) => [id, [] as PeerMessage[]]));
  const transport = must(cluster.seat('a').transport, 'the node runs');
  const send = transport.send.bind(transport);
  transport.send = (peer, lane, frame, onSent) => {
    for (const item of frame.items)
      if (item.kind === 'raft' && item.partitionId === 1 && item.message.type === type)
        sent[peer]?.push(item.message);
    return send(peer, lane, frame, onSent);
  };
  return sent;
}

export const countsOf = (sent: Record<string, PeerMessage[]>): number[] =>
  Object.values(sent).map(({ length }) => length);
