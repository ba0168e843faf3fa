// What tests of placement and balance share.

import assert from 'node:assert/strict';
import { must } from '../../src/base/assert.ts';
import { lostAfterTimeouts } from '../../src/cluster/placement.ts';
import type { BalanceReport, BalanceStep } from '../../src/node/shared/api/balance.ts';
import { membersOf } from './changing-cluster.ts';
import { electionMs, type NodeCluster } from './node-cluster.ts';

/** The usual election timeout in fewer ticks, for tests with many nodes or long waits. */
export const hasty = { tickMs: 25, electionTicks: 4 } as const;

export function explained(cluster: NodeCluster, nodeId = 'a'): Promise<BalanceReport> {
  return cluster.drive(cluster.node(nodeId).explainBalance());
}

/** Lets time pass until the balancer has nothing left to do. */
export async function balanced(cluster: NodeCluster, nodeId = 'a'): Promise<BalanceReport> {
  for (let count = 0; ; count++) {
    await cluster.run(2 * electionMs);
    const report = await explained(cluster, nodeId);
    if (report.state === 'balanced') return report;
    assert.ok(count < 100, JSON.stringify(report));
  }
}

/** The members of the partitions from 1 on, as their leaders know them, such as `abc/d`. */
export function placesOf(cluster: NodeCluster): string[] {
  const places: string[] = [];
  for (const { node, nodeId } of cluster.seats.values()) {
    if (node?.status().state !== 'running') continue;
    const members = membersOf(cluster, nodeId);
    for (const [at, id] of node.partitionIds().entries())
      if (node.isLeader(id)) places[at] = members[at] ?? '';
  }
  return places.slice(1);
}

/** Spares a test the minutes for which the balancer waits for a node that is down. */
export async function giveUp(cluster: NodeCluster, nodeId: string): Promise<void> {
  const { layers } = cluster.seat(await cluster.leader(0));
  const watched = layers?.control.balance.watch?.nodes.get(nodeId);
  must(watched, 'the balancer knows the node').lastSeenAt -= lostAfterTimeouts;
}

/** The steps that any node has logged. */
export function stepsOf(cluster: NodeCluster, event = 'balance-step'): BalanceStep[] {
  return [...cluster.seats.values()]
    .flatMap(({ observed }) => observed.filter(({ name }) => name === event))
    .map(({ fields }) => fields as unknown as BalanceStep);
}
