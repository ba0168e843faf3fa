// Carries out the maintenance and the faults of a workload.

import type { Id } from '../../support/timed-cluster.ts';
import { mainPartitionIds, type Stage } from './stage.ts';
import type { Incident } from './workloads.ts';

/** For how long an application keeps its node busy. */
const busyMs = 12_000;

/** Called on the loop of the node `id`. */
export async function carryOut(stage: Stage, id: Id, { kind, ms }: Incident): Promise<unknown> {
  const { cluster, hosts } = stage;
  const loop = cluster.loops[id];
  const node = cluster.node(id);
  const [partitionId = 1] = mainPartitionIds(stage);
  switch (kind) {
    case 'pause':
      return loop.spend(ms);
    case 'busy': {
      // The turns of the event loop grow gradually to `ms`.
      const endMs = loop.monotonicMs() + busyMs;
      for (let turnMs = 10; loop.monotonicMs() < endMs; turnMs = Math.min(1.25 * turnMs, ms))
        await loop.run(async () => loop.spend(turnMs));
      return;
    }
    case 'stall':
      hosts[id].disk.stalledUntilMs = loop.monotonicMs() + ms;
      return;
    case 'slowSyncs':
      hosts[id].disk.syncMs = ms;
      return;
    case 'kill':
      return await cluster.kill(id);
    case 'transfer':
      return await node.transferLeadership(partitionId, 'c');
    case 'checkpoint':
      return await node.checkpoint(partitionId);
    case 'split':
      return await node.splitPartition(partitionId);
  }
}
