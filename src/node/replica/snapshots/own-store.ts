// Decides when the index of a machine's own store does not prove its state. A restore may give the
// store a new state at the index that it had before: it keeps its index when it is emptied because
// its replica moves away, and a diverged replica is rebuilt at its own index. Until the store
// reports a later index, a power loss may bring the old state back unnoticed. The name of the
// base's snapshot records that doubt across restarts.

import type { LogIndex } from '../../../raft/types.ts';
import { isRebuiltName, receivedPosition } from '../../shared/index.ts';
import type { Partition } from '../state/partition.ts';

/** Whether a store that reports `index` may have the state that the base's snapshot replaces. */
export function isStoreUncertain({ machine, storage }: Partition, index: LogIndex): boolean {
  const { stored, machineIndex } = storage.durableBase ?? {};
  if (machine?.appliedIndex === undefined || stored === undefined || index !== machineIndex)
    return false;
  if (isRebuiltName(stored.name)) return true;
  return receivedPosition(stored.name) !== undefined && machine.restoreRange !== undefined;
}

/** Whether that doubt outlasts the restore. The database of a service is durable after it. */
export function staysUncertain(partition: Partition, index: LogIndex): boolean {
  return !hasServiceStore(partition) && isStoreUncertain(partition, index);
}

/** Whether the machine's own store is the database of a service. */
export function hasServiceStore({ machine }: Partition): boolean {
  return machine?.agenda !== undefined && machine.recallsResults === true;
}
