// Checkpoints on a full disk. An ordinary checkpoint is a log entry, which such a disk refuses, so
// a log that has filled the disk would keep it full forever. A replica therefore takes one by
// itself, at the entry that it has applied last. Its base and its compaction then go ahead of the
// refused writes (`storage/overtaking.ts`). The count towards the leader's next checkpoint goes on.

import { messageOf } from '../../../base/thrown.ts';
import { changeOf } from '../../../cluster/partition-map.ts';
import { termAt } from '../../../raft/log.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { nowMs, retryAtMs } from '../../shared/index.ts';
import { addPause } from '../pauses.ts';
import { isNeededBySplit } from '../range-versions.ts';
import type { Replicas } from '../state/context.ts';
import { hasReplica, type Partition } from '../state/partition.ts';
import { hasDurableRange } from '../storage/overtaking.ts';
import { isDiskFull } from '../storage/queue.ts';
import { advanceBaseOfMachine } from './bases.ts';
import { beginCheckpoint, maySnapshotAnother } from './checkpoints.ts';
import { allowCompaction, lowestHold, trailingIndexAt } from './retention.ts';
import { checkpointBytesOf } from './stored.ts';

/** Begins the checkpoints that would shorten a log. Called at every tick. */
export function checkpointWhileFull(replicas: Replicas): void {
  if (!isDiskFull(replicas) || replicas.node.state !== 'running') return;
  const { checkpointBytes, checkpointEntries } = replicas.settings;
  // The program has asked for no automatic checkpoints.
  if (checkpointBytes === 0 && checkpointEntries === 0) return;
  const freeBytes = replicas.wal.space?.()?.freeBytes ?? Number.POSITIVE_INFINITY;
  for (const partition of replicas.partitions.values()) {
    const { checkpoints, applyState } = partition;
    const index = applyState.lastApplied;
    const last = checkpoints.lastAttemptWhileFull;
    if (last?.index === index && nowMs(replicas) < last.retryAtMs) continue;
    if (!wouldShortenLog(replicas, partition) || !isSettled(replicas, partition)) continue;
    if (checkpointBytesOf(replicas, partition) > freeBytes) continue;
    if (!maySnapshotAnother(replicas)) return;
    checkpoints.lastAttemptWhileFull = { index, retryAtMs: retryAtMs(replicas) };
    const end = (): void => {
      checkpoints.isTaking = false;
    };
    beginCheckpoint(replicas, partition);
    const run = (): Promise<void> => takeOwnCheckpoint(replicas, partition, index).finally(end);
    addPause(replicas, partition, { index, onMissed: end, run });
  }
}

function wouldShortenLog(replicas: Replicas, partition: Partition): boolean {
  const { machine, applyState, retention, raft } = partition;
  // Without a machine, only the leader knows which entries the members still need.
  if (machine?.snapshot === undefined) return false;
  const throughIndex = Math.min(
    trailingIndexAt(replicas, partition, applyState.lastApplied),
    (lowestHold(partition)?.fromIndex ?? Number.POSITIVE_INFINITY) - 1,
  );
  return throughIndex > Math.max(retention.trailingIndex, raft.log.compactedIndex);
}

/** Whether the replica is sound and idle. Splits and merges take snapshots in their own order. */
function isSettled(replicas: Replicas, partition: Partition): boolean {
  const { id, applyState, snapshots, keyRange, stopError, trouble } = partition;
  if (stopError !== undefined || trouble !== undefined || !hasReplica(partition)) return false;
  if (!applyState.isRestored || applyState.stage !== 'ready') return false;
  if (partition.checkpoints.isTaking || snapshots.pendingSnapshot !== undefined) return false;
  if (keyRange.applied.sealedFor !== undefined || isNeededBySplit(replicas, partition))
    return false;
  return (
    changeOf(replicas.cluster.map, id) === undefined && hasDurableRange(partition, keyRange.applied)
  );
}

/** Never rejects: the log still has every entry, and nobody has asked for this checkpoint. */
async function takeOwnCheckpoint(
  replicas: Replicas,
  partition: Partition,
  index: LogIndex,
): Promise<void> {
  const term = termAt(partition.raft.log, index);
  // A snapshot from the leader may have replaced the log meanwhile.
  if (term === undefined || index < partition.storage.baseIndex) return;
  try {
    // An earlier process may have stored this base without compacting the log. A second snapshot
    // would get the name of the stored one.
    if (index === partition.storage.baseIndex)
      allowCompaction(replicas, partition, { index, membersIndex: index });
    else await advanceBaseOfMachine(replicas, partition, { index, term });
  } catch (error) {
    const fields = { partitionId: partition.id, reason: messageOf(error) };
    replicas.observe({ level: 'warn', name: 'checkpoint-failed', fields });
  }
}
