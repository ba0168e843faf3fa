// Detects replicas whose state machine is missing from this node's options. They are stopped from
// their first moment: without a machine, a replica would skip commands and compact them.

import { invalidOption, KommanderError } from '../../../base/errors.ts';
import { unusedVariable } from '../../../base/unused.ts';
import { isRetired, logSpace } from '../../../cluster/partition-map.ts';
import type { PartitionId, StoredPartition } from '../../../ports/wal.ts';
import { factoryOf } from '../../shared/index.ts';
import { spaceHere } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';

/**
 * Why this node cannot run its replica of a partition; undefined if it can. A node with neither
 * `stateMachine` nor `machines` runs the unnamed partitions as plain replicated logs.
 */
export function unservedError(
  replicas: Replicas,
  partitionId: PartitionId,
): KommanderError | undefined {
  const { settings, cluster } = replicas;
  const space = spaceHere(replicas, partitionId);
  if (partitionId === 0 || space === logSpace) return undefined;
  if (factoryOf(settings, cluster.map, space) !== undefined) return undefined;
  const name = cluster.map.machines[space ?? -1];
  if (name !== undefined)
    return new KommanderError(
      `partition ${partitionId} belongs to the machine "${name}", which this node was not given. The replica stopped and keeps its data. Either add "${name}" to the option machines and restart the node, or give the machine up with removeMachine. If the node is meant to be ready without it, set ${unusedVariable}=${name}`,
      { code: 'APPLY_FAILED', details: { partitionId } },
    );
  if (settings.machines.size === 0 && !space) return undefined;
  return new KommanderError(
    `partition ${partitionId} is for the option stateMachine, which this node does not have; address a machine instead, as in node.service(machine) or node.route(key, machine)`,
    { code: 'UNKNOWN_PARTITION', details: { partitionId } },
  );
}

/** Whether a replica is stopped only because this node was deployed without its machine. */
export function lacksMachine(replicas: Replicas, partitionId: PartitionId): boolean {
  return unservedError(replicas, partitionId)?.code === 'APPLY_FAILED';
}

/**
 * Refuses to start a node that has only the option `machines` if a partition has data but belongs
 * to no named machine. The partitions of the option `stateMachine` are therefore empty on every
 * node that runs without it.
 *
 * @throws INVALID_OPTION
 */
export function checkUnused(replicas: Replicas, { partitionId, lastIndex }: StoredPartition): void {
  if (lastIndex === 0 || isRetired(replicas.cluster.map, partitionId)) return;
  throw invalidOption(
    'stateMachine',
    `is missing, but partition ${partitionId} has a log that belongs to no name of the option machines. To give it a name, pass its machine in both options, as in { stateMachine: shop, machines: { shop } }. Once all nodes have run like this, the partitions of its keys need no stateMachine`,
  );
}
