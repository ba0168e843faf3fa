// The simulator's checks of sleeping partitions, which are idle and send no heartbeats of their own
// (docs/internals/raft.md#sleeping-partitions). A replica that sleeps wrongly breaks no safety
// rule, and the next write or restart hides the mistake, so these checks look for it directly.

import type { Partition } from '../../../node/replica/state/partition.ts';
import { ViolationError } from '../records/violation.ts';
import type { NodeProcess, World } from '../world.ts';

/** Called after every step. @throws ViolationError */
export function checkSleep(
  { coverage }: World,
  nodeProcess: NodeProcess,
  { id, quiescence }: Partition,
): void {
  const { sleep } = quiescence;
  if (sleep === undefined) {
    if (nodeProcess.sleepingPartitions.delete(id)) coverage.replicaWoken += 1;
    return;
  }
  nodeProcess.sleepingPartitions.add(id);
  const unreachablePartner = sleep.partners.find(({ state }) => state !== 'up');
  if (unreachablePartner === undefined) return;
  throw new ViolationError(
    'A replica sleeps only while its node hears those that it relies on',
    `${nodeProcess.host.nodeId} sleeps without ${unreachablePartner.peer}`,
    id,
  );
}

/**
 * Whether a healed replica has yet to fall asleep. Only runs with lulls (pauses of all clients)
 * wait for sleep.
 */
export function hasYetToSleep(
  { settings }: World,
  { layers }: NodeProcess,
  partitionId: number,
): boolean {
  if (partitionId === 0 || (settings.profile.weights.lull ?? 0) === 0) return false;
  return layers?.replicas.partitions.get(partitionId)?.quiescence.sleep === undefined;
}
