// What the recipes ask and tell their node beyond its public API.

import type { KommanderNode, PartitionId } from '../../index.ts';
import { ignoreFailure } from '../calls/context.ts';

/** Every node has these private methods. */
export interface OwnMethods {
  _lacksQuorum?(partitionId: PartitionId | undefined): boolean;
  _countLeaderTask?(partitionId: PartitionId, change: 1 | -1): Promise<void>;
  _readsHere?(partitionId: PartitionId): Promise<boolean>;
}

/** Whether the node's own replica answers its local queries of the partition, if that exists. */
export async function isReadHere(
  node: KommanderNode,
  partitionId: PartitionId | undefined,
): Promise<boolean> {
  if (partitionId === undefined) return false;
  return (await (node as OwnMethods)._readsHere?.(partitionId).catch(ignoreFailure)) === true;
}

/**
 * Tells the node that a leader task begins, so that it keeps the partition although its event loop
 * is busy. @returns the function to call when the task has ended
 */
export function announceLeaderTask(node: KommanderNode, partitionId: PartitionId): () => void {
  // The call fails only if the node's thread has ended.
  const count = (change: 1 | -1): void =>
    void (node as OwnMethods)._countLeaderTask?.(partitionId, change).catch(ignoreFailure);
  count(1);
  return () => count(-1);
}
