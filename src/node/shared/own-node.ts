// Reads the private members `_lacksQuorum` and `_life` of a node. The library needs them to close
// the node, but the public type `KommanderNode` leaves them out.

import { must } from '../../base/assert.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { KommanderNode, OwnNode } from './api/node.ts';
import type { Life } from './life.ts';

/** Whether the node has reached no quorum of any partition for two election timeouts. */
export function isCutOff(node: KommanderNode): boolean {
  return (node as OwnNode)._lacksQuorum?.() === true;
}

/**
 * As `isCutOff`, but nodes that have shut down gracefully count as lost at once.
 * @param partitionId only this partition counts
 */
export function isLeftAlone(node: KommanderNode, partitionId?: PartitionId): boolean {
  return (node as OwnNode)._lacksQuorum?.(partitionId, true) === true;
}

/** The list of what is attached to the node and closes with it. */
export function lifeOf(node: KommanderNode): Life {
  return must((node as OwnNode)._life, 'every node of the library has a life');
}
