// Remembers that a log without a state machine has skipped entries, because a leader's snapshot,
// which has no state, has replaced it. The record outlasts restarts, until the program tells with
// the option `savedIndex` that it has the state of another node.

import type { LogIndex } from '../../../raft/types.ts';
import { decodeNumber, encodeNumber, metaKeys, originalIndex } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { continuousBackupOwner } from '../state/snapshots.ts';
import { storeMeta, storeMetaLazily } from '../storage/queue.ts';
import { skipToLeadersBase } from './leaders-base.ts';

/** The partitions that are recorded. More would not change the advice. */
export const missedPartitionsMax = 100;

/** Called when a snapshot at `index` is queued, so that the record is stored no later than it. */
export function noteMissedEntries(replicas: Replicas, partition: Partition, index: LogIndex): void {
  const { id: partitionId, machine, gaps } = partition;
  for (const { owner, fromIndex } of partition.retention.holds) {
    if (fromIndex > index || owner === continuousBackupOwner) continue;
    const fields = { partitionId, owner, throughIndex: originalIndex(gaps, index) };
    replicas.observe({ level: 'warn', name: 'held-entries-missed', fields });
  }
  if (machine !== undefined || replicas.settings.savedIndex !== undefined) return;
  // What a named log skips has passed its limits.
  if (partition.namedLog !== undefined) return;
  const skippedIndex = originalIndex(gaps, skipToLeadersBase(replicas, partition, index));
  // Such a snapshot only says where a restored or recovered log begins.
  if (skippedIndex === 0) return;
  // An earlier snapshot may have moved the listeners beyond this one.
  const throughIndex = Math.max(skippedIndex, partition.applyState.machineIndex);
  const { missedIndexes } = replicas.checkpoints;
  if (missedIndexes.has(partitionId) || missedIndexes.size < missedPartitionsMax) {
    missedIndexes.set(partitionId, throughIndex);
    storeMeta(replicas, metaKeys.missedEntries + partitionId, encodeNumber(throughIndex));
  }
  if (!replicas.events.hasHadRestoreListener) return;
  const reason =
    'the leader has compacted entries that this node lacks, and there is no state machine to make a snapshot; the listeners get only the entries after throughIndex';
  const fields = { partitionId, throughIndex, reason };
  replicas.observe({ level: 'warn', name: 'entries-missed', fields });
}

/** @throws WAL_CORRUPT */
export function loadMissedEntries(replicas: Replicas, meta: ReadonlyMap<string, Uint8Array>): void {
  for (const id of replicas.partitions.keys()) {
    const throughIndex = decodeNumber(meta.get(metaKeys.missedEntries + id));
    if (throughIndex > 0) replicas.checkpoints.missedIndexes.set(id, throughIndex);
  }
}

/**
 * Called with the program's index at the start. Only a state that is ahead of this log must come
 * from elsewhere. Any other may be the one that the program has built without the missed entries.
 */
export function forgetMissedEntries(
  replicas: Replicas,
  { id, gaps, raft }: Partition,
  savedIndex: LogIndex,
): void {
  if (savedIndex <= originalIndex(gaps, raft.log.lastIndex)) return;
  if (replicas.checkpoints.missedIndexes.delete(id))
    storeMetaLazily(replicas, metaKeys.missedEntries + id, encodeNumber(0));
}
