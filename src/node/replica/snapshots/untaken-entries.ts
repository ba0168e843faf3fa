// With the option `savedIndex`, remembers the first entry of each partition that the program's
// state may lack although its index has passed it: a listener has thrown, or the entry is in
// partition 0, which the option does not cover. The record outlasts restarts.

import type { CommittedEntry } from '../../../ports/state-machine.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { decodeNumber, encodeNumber, metaKeys, originalIndex } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { storeMeta } from '../storage/queue.ts';
import { scheduleTurn } from '../turns.ts';

export function noteUntaken(
  replicas: Replicas,
  { partitionId, index }: Pick<CommittedEntry, 'partitionId' | 'index'>,
): void {
  const { settings, checkpoints, partitions } = replicas;
  // The state of a machine does not depend on the listeners.
  const hasMachine = partitionId !== 0 && partitions.get(partitionId)?.machine !== undefined;
  if (settings.savedIndex === undefined || hasMachine) return;
  // Asynchronous listeners may fail in any order.
  if (index >= (checkpoints.untakenIndexes.get(partitionId) ?? Infinity)) return;
  checkpoints.untakenIndexes.set(partitionId, index);
  storeMeta(replicas, metaKeys.untakenEntry + partitionId, encodeNumber(index));
  scheduleTurn(replicas);
}

/** @throws WAL_CORRUPT */
export function loadUntaken(replicas: Replicas, meta: ReadonlyMap<string, Uint8Array>): void {
  for (const id of replicas.partitions.keys()) {
    const index = decodeNumber(meta.get(metaKeys.untakenEntry + id));
    if (index > 0) replicas.checkpoints.untakenIndexes.set(id, index);
  }
}

/**
 * Called with the program's index at the start. A state from before the entry gets it again, and
 * one that is ahead of this log comes from another node. For partition 0, the program names the
 * last checkpoint, which it cannot do by accident because no listener gets that entry.
 */
export function forgetUntaken(
  replicas: Replicas,
  { id, gaps, raft, storage }: Partition,
  savedIndex: LogIndex,
): void {
  const index = replicas.checkpoints.untakenIndexes.get(id);
  if (index === undefined) return;
  const isMended =
    id === 0
      ? savedIndex > index && savedIndex === originalIndex(gaps, storage.baseIndex)
      : savedIndex < index || savedIndex > originalIndex(gaps, raft.log.lastIndex);
  if (!isMended) return;
  replicas.checkpoints.untakenIndexes.delete(id);
  storeMeta(replicas, metaKeys.untakenEntry + id, encodeNumber(0));
  scheduleTurn(replicas);
}
