// Which state machines a cluster has.

import type { ClusterOverview } from '../index.ts';

/**
 * The names of the state machines, each of which has its own key space. That of the option
 * `stateMachine` has the empty name.
 */
export function machinesOf({ partitions }: ClusterOverview): string[] {
  const names = partitions.flatMap(({ partitionId, name, machine = '' }) =>
    partitionId > 0 && name === undefined ? machine : [],
  );
  return [...new Set(names)].sort();
}
