// While a node's memory is full, the leader of a service that keeps dispensable data has it drop
// (shed) half of that, and then looks whether that was enough. Such data are the ended runs of
// workflows, which would otherwise keep a small node full for good.

import { sheddingMs } from '../../../../ports/service-steps.ts';
import { exceededLimitBytesOf } from '../../memory/admission.ts';
import { refusingElections } from '../../snapshots/quota.ts';
import type { Replicas } from '../../state/context.ts';
import { mayAppendSteps, noteStepFailed, submitStep } from './steps.ts';

/**
 * By rank: a kind of data stays while it takes at most this share of the limit. Something else has
 * then filled the memory, and dropping the data would not help. The share of completed runs is well
 * below the reserve, which those that complete on a full node would otherwise use up. A failed run
 * may still be retried, so these go only if they are a main cause.
 */
const keptShares = [1 / 64, 1 / 4];

/** Called at every tick. */
export function tickShedding(replicas: Replicas): void {
  const { memoryWatch, serviceSteps, node, settings, cluster } = replicas;
  if (memoryWatch.shortages.size === 0 || node.tickCount < serviceSteps.shedAtTick) return;
  if (cluster.genesis.isReadOnly) return;
  serviceSteps.shedAtTick = node.tickCount + settings.electionTicks;
  const partitions = [...replicas.partitions.values()].filter(
    ({ id, versionState }) => versionState?.facts._memory && cluster.map.entries.has(id),
  );
  for (const partition of partitions) {
    const limitBytes = exceededLimitBytesOf(replicas, partition);
    if (limitBytes === undefined || !mayAppendSteps(replicas, partition)) continue;
    const partBytes = limitBytes / partitions.length;
    const sizes = partition.versionState?.facts._memory?.sheddableBytes ?? [];
    const rank = sizes.findIndex((bytes, at) => bytes > (keptShares[at] ?? 1) * partBytes);
    if (rank === -1) continue;
    submitStep(replicas, partition, { kind: 'shed', rank }).catch((error: unknown) =>
      noteStepFailed(replicas, partition, error),
    );
    serviceSteps.shedAtTick = node.tickCount + ticksUntilMeasured(settings);
  }
}

/** A quota shows the effect last: only the next checkpoint measures the state. */
function ticksUntilMeasured({ tickMs, electionTicks }: Replicas['settings']): number {
  return Math.ceil(sheddingMs / tickMs) + 2 * refusingElections * electionTicks;
}
