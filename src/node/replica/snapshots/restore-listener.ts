// Protects a program that builds its state from the event `entryRestored`. Without a state machine,
// the log is the only copy of that state. So a node that listens compacts such a log only at the
// checkpoints that the program makes, or at the limits that the program has set on this node.
//
// Each replica decides for itself, because its leader may not listen. A checkpoint that is ignored
// does not reset the counts of `partition.checkpoints`, so they measure the log since its base.

import type { Entry } from '../../../raft/types.ts';
import type { CheckpointLimits } from '../../shared/index.ts';
import {
  checkpointOf,
  decodeNumber,
  decodePayload,
  metaKeys,
  usualCheckpoint,
} from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { noteMachineAt } from '../units/queue.ts';

/** Whether the log since the last checkpoint has reached one of the limits. */
export function hasReached({ checkpoints }: Partition, limits: CheckpointLimits): boolean {
  return (
    (limits.entries > 0 && checkpoints.entries >= limits.entries) ||
    (limits.bytes > 0 && checkpoints.bytes >= limits.bytes)
  );
}

/**
 * Decides at the start what the checkpoints above the base mean without the option `savedIndex`. If
 * an earlier start had it, they say nothing about the saved state. Otherwise the program has saved
 * all up to its last checkpoint in a restored log, which may begin long before that.
 * @throws WAL_CORRUPT
 */
export function loadCheckpoints(
  { settings, partitions }: Replicas,
  meta: ReadonlyMap<string, Uint8Array>,
): void {
  if (settings.savedIndex !== undefined) return;
  for (const partition of partitions.values()) {
    const { id, machine, retention, raft, applyState } = partition;
    if (machine !== undefined || partition.namedLog !== undefined) continue;
    const index = decodeNumber(meta.get(metaKeys.restoredCheckpoint + id));
    if (meta.has(metaKeys.savedIndex)) retention.limitedThroughIndex = raft.log.lastIndex;
    else if (index > applyState.machineIndex) noteMachineAt(partition, index);
  }
}

/** Whether a listener keeps this replica from making an automatic checkpoint now. */
export function isKeptForListener(replicas: Replicas, partition: Partition): boolean {
  return replicas.events.hasHadRestoreListener && isOnlyCopy(replicas, partition);
}

/** Whether this replica applies a checkpoint entry like a no-op. */
export function ignoresCheckpoint(replicas: Replicas, partition: Partition, entry: Entry): boolean {
  // The option `savedIndex` has limited this checkpoint. A start without it must not lift the
  // limit.
  if (entry.index <= partition.retention.limitedThroughIndex) return true;
  // During the replay, the program has had no chance to call `node.on`.
  const isReplayed = entry.index <= partition.applyState.restoreThroughIndex;
  const mayListen = isReplayed || replicas.events.hasHadRestoreListener;
  if (!mayListen || !isOnlyCopy(replicas, partition)) return false;
  const { maker } = checkpointOf(decodePayload(entry).data);
  if (maker !== undefined) return maker === 'library';
  // The first format does not say who has made a checkpoint. Below the default limits, the
  // program must have made it or asked for it. Above them, keeping the entries is the safe choice.
  if (!hasReached(partition, usualCheckpoint)) return false;
  if (replicas.events.hasHadRestoreListener) {
    const reason =
      'its entry does not say who made it, so it may be automatic, and this node listens for entryRestored';
    const fields = { partitionId: partition.id, index: entry.index, reason };
    replicas.observe({ level: 'warn', name: 'checkpoint-ignored', fields });
  }
  return true;
}

/** Whether no snapshot would replace the entries, and no option of this node lets them go. */
function isOnlyCopy({ settings }: Replicas, partition: Partition): boolean {
  return (
    partition.machine === undefined &&
    partition.namedLog === undefined &&
    settings.savedIndex === undefined &&
    !hasReached(partition, settings.explicitCheckpointLimits)
  );
}
