// Key routing in a simulated run with two named state machines. Keys with an even hash belong to
// `even`, and the others to `odd`, so a hash still identifies one object of the linearizability
// check. In half of the runs, `even` is also the option `stateMachine`.

import { hashEnd, partitionOfHash } from '../../../cluster/hash-ranges.ts';
import type { PartitionMap } from '../../../cluster/partition-map.ts';
import type { PartitionId } from '../../../ports/wal.ts';

export type MachineName = 'even' | 'odd';

export interface Names {
  readonly hasStateMachine: boolean;
}

export function nameOfHash(hash: number): MachineName {
  return hash % 2 === 0 ? 'even' : 'odd';
}

/** The owner of a hash; undefined until its machine has partitions. */
export function ownerOfHash(
  { map, names }: { readonly map: PartitionMap; readonly names: Names | undefined },
  hash: number,
): PartitionId | undefined {
  const name = nameOfHash(hash);
  const isFirst = names === undefined || (names.hasStateMachine && name === 'even');
  // Each machine has a hash space of its own. Space 0 is that of the option `stateMachine`.
  const space = isFirst ? 0 : map.machines.indexOf(name);
  return space === -1 ? undefined : partitionOfHash(map.ranges, space * hashEnd + hash);
}
