// Finds the partition of the recipes.

import { isKommanderError, type KommanderNode, type Machine, type PartitionId } from '../index.ts';
import type { Context, Queries } from './context.ts';
import type { Call } from './operation.ts';
import type { State } from './state.ts';

/** @throws INVALID_ARGUMENT, UNKNOWN_PARTITION */
export function partitionOf(
  node: KommanderNode,
  machine: Machine<State, Call, unknown, Queries>,
  partitionId: PartitionId | undefined,
): Context['partition'] {
  if (partitionId !== undefined) return node.partition(partitionId, machine);
  try {
    return node.partition(machine);
  } catch (error) {
    // The option `stateMachine` may give the recipes to several partitions.
    if (!isKommanderError(error) || !node.partitionIds().includes(1)) throw error;
    return node.partition(1, machine);
  }
}

/** Undefined until the partition exists. */
export function idOf({ partition }: Context): PartitionId | undefined {
  try {
    return partition.partitionId;
  } catch (error) {
    if (isKommanderError(error, 'NO_LEADER')) return undefined;
    throw error;
  }
}
