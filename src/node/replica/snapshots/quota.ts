// Keeps the sizes of the states current for the option `quotaBytes`. The size of a typed machine's
// state is measured only by a snapshot. So a node with a quota schedules a checkpoint when a
// partition has written so much that its last size may be wrong enough to matter.

import { instanceOf } from '../../../services/machine.ts';
import type { Replicas } from '../state/context.ts';

/** A state near its quota is measured after this share of the quota was written to its log. */
const writtenShareMin = 0.1;
/**
 * Election timeouts between two checkpoints of a node that refuses writes, while deletes arrive.
 */
export const refusingElections = 5;

/** Called when a tick has measured the memory. */
export function askForSizes(replicas: Replicas): void {
  const { quotaBytes, stateBytes } = replicas.memoryWatch.status;
  if (quotaBytes === undefined) return;
  const isOverQuota = stateBytes >= quotaBytes;
  if (
    isOverQuota &&
    replicas.node.tickCount % (refusingElections * replicas.settings.electionTicks) !== 0
  )
    return;
  const bytesMin = isOverQuota
    ? 1
    : Math.max(quotaBytes - stateBytes, writtenShareMin * quotaBytes);
  // A node over its quota looks at all partitions, because one whose deletes have ended may be
  // asleep (idle, and no longer in `tickedPartitions`).
  for (const partition of isOverQuota
    ? replicas.partitions.values()
    : replicas.turns.tickedPartitions) {
    const { machine, applyState, checkpoints } = partition;
    const isChanged = applyState.machineIndex > checkpoints.index && checkpoints.bytes >= bytesMin;
    if (isChanged && instanceOf(machine) !== undefined)
      replicas.checkpoints.duePartitions.add(partition);
  }
}
