// Keeps a split or merge from giving the state of one typed machine to another. The default
// snapshots fit every typed machine, so nothing else would notice the mistake.

import { partitionRefused } from '../../../cluster/map-commands.ts';
import { machineField } from '../../../cluster/partition-map.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { instanceOf } from '../../../services/machine.ts';
import { partitionOf } from '../../replica/index.ts';
import type { Control } from '../state/context.ts';

/**
 * Checks that both partitions run the same machine, according to this node's option `stateMachine`.
 * For a target that does not exist yet, the option is called in a dry run.
 * @throws PARTITION_REFUSED
 */
export function checkSameMachine(
  control: Control,
  { sourceId, targetId }: Readonly<Record<'sourceId' | 'targetId', PartitionId>>,
): void {
  // All partitions of a name have one machine.
  if (machineField(control.cluster.map, sourceId).machine !== undefined) return;
  const source = instanceOf(partitionOf(control.replicas, sourceId).machine);
  const targetPartition = control.replicas.partitions.get(targetId);
  const target =
    targetPartition === undefined
      ? source && control.previewMachine(targetId)
      : targetPartition.machine;
  if (instanceOf(target)?.machine !== source?.machine)
    throw partitionRefused(
      sourceId,
      `the option stateMachine gives partition ${targetId} another machine`,
    );
}
