// Checkpoints on a full disk. An ordinary checkpoint is a log entry, which such a disk refuses, so
// a log that has filled the disk would keep it full forever. A replica therefore takes one by
// itself, at the entry that it has applied last. Its base and its compaction then go ahead of the
// refused writes (`storage/overtaking.ts`). The count towards the leader's next checkpoint goes on.

import { messageOf } from '../../../base/thrown.ts';
import { changeOf } from '../../../cluster/partition-map.ts';
import { termAt } from '../../../raft/log.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { nowMs, retryAtMs, retryElectionTimeouts } from '../../shared/index.ts';
import { hasLastingStore } from '../machine-store/uncertain-store.ts';
import { addPause } from '../pauses.ts';
import { isNeededBySplit } from '../range-versions.ts';
import type { Replicas } from '../state/context.ts';
import { hasReplica, type Partition } from '../state/partition.ts';
import { hasDurableRange } from '../storage/overtaking.ts';
import { isDiskFull } from '../storage/queue.ts';
import { guard } from '../turns.ts';
import { advanceBaseOfMachine } from './bases.ts';
import { beginCheckpoint, maySnapshotAnother } from './checkpoints.ts';
import { bytesAt } from './marks.ts';
import { allowCompaction, lowestHold, trailingIndexAt } from './retention.ts';
import { checkpointBytesOf } from './stored.ts';

/** Begins the checkpoints that would end the shortage. Called at every tick. */
export function checkpointWhileFull(replicas: Replicas): void {
  const { settings, node } = replicas;
  const { plannedWhileFull: planned } = replicas.checkpoints;
  if (!lacksSpace(replicas) || node.state !== 'running') return planned.clear();
  // The program has asked for no automatic checkpoints.
  if (settings.checkpointBytes === 0 && settings.checkpointEntries === 0) return;
  // Holds are not stored, so their owners need time to take them again after a start.
  if (node.tickCount < retryElectionTimeouts * settings.electionTicks) return;
  const freeBytes = replicas.wal.space?.()?.freeBytes ?? Number.POSITIVE_INFINITY;
  // A plan is carried out as a whole, since its last checkpoints alone would not seem worthwhile.
  if (planned.size === 0) planCheckpoints(replicas, freeBytes);
  for (const [partition, bytesMax] of planned) {
    if (!maySnapshotAnother(replicas)) return;
    planned.delete(partition);
    if (replicas.partitions.get(partition.id) !== partition || !isSettled(replicas, partition))
      continue;
    const { checkpoints, applyState } = partition;
    const index = applyState.lastApplied;
    const logBytes = compactedBytesOf(replicas, partition);
    const attempt = { index, retryAtMs: retryAtMs(replicas), freeBytes, logBytes };
    checkpoints.lastAttemptWhileFull = attempt;
    const end = (): void => {
      checkpoints.isTaking = false;
    };
    beginCheckpoint(replicas, partition);
    const run = (): Promise<void> =>
      takeOwnCheckpoint(replicas, partition, { index, bytesMax }).finally(end);
    addPause(replicas, partition, { index, onMissed: end, run });
  }
}

/** A database may lack the space that the log takes, although the log itself still has room. */
function lacksSpace(replicas: Replicas): boolean {
  if (isDiskFull(replicas)) return true;
  for (const { trouble } of replicas.stores.troubledPartitions)
    if (trouble?.kind === 'full') return true;
  return false;
}

/**
 * Plans checkpoints only if together they free what the disk lacks: otherwise they would drop
 * entries that a backup may still need, for nothing. The size of a snapshot is not known before it
 * is written, so each gets a limit, which is its share of the surplus.
 */
function planCheckpoints(replicas: Replicas, freeBytes: number): void {
  const gains = new Map<Partition, number>();
  let gainedBytes = 0;
  for (const partition of replicas.partitions.values()) {
    // Without a machine, only the leader knows which entries the members still need.
    if (partition.machine?.snapshot === undefined || !isSettled(replicas, partition)) continue;
    compactBelowBase(replicas, partition);
    // The base of the system partition would wait behind the refused writes.
    if (partition.id === 0) continue;
    const bytes = compactedBytesOf(replicas, partition);
    if (bytes <= 0 || !mayAttempt(replicas, partition, freeBytes)) continue;
    if (!isDiskFull(replicas) && !isWorthRepeating(replicas, partition, bytes)) continue;
    gains.set(partition, bytes);
    gainedBytes += bytes;
  }
  const missingBytes = isDiskFull(replicas) ? replicas.writer.missingBytes : 0;
  const wantedBytes = Math.max(missingBytes, replicas.wal._freedUnitBytes ?? 0);
  if (gainedBytes <= wantedBytes) return;
  const surplusShare = 1 - wantedBytes / gainedBytes;
  for (const [partition, bytes] of gains) {
    const bytesMax = checkpointBytesOf(replicas, partition) + surplusShare * bytes;
    replicas.checkpoints.plannedWhileFull.set(partition, bytesMax);
  }
}

/**
 * Compacts what a checkpoint of an earlier process has allowed, but a hold has kept. The size of
 * those entries is unknown, and dropping them needs no snapshot.
 */
function compactBelowBase(replicas: Replicas, partition: Partition): void {
  const { baseIndex: index } = partition.storage;
  if (partition.retention.checkpointMarks.length > 0) return;
  if (index <= partition.raft.log.compactedIndex) return;
  guard(replicas, partition, () =>
    allowCompaction(replicas, partition, { index, membersIndex: index }),
  );
}

/** About the size of the entries that a checkpoint would remove now. */
function compactedBytesOf(replicas: Replicas, partition: Partition): number {
  const { applyState, retention, raft, storage } = partition;
  // The base may also be the snapshot of an idle state, which has compacted nothing.
  const checkpointIndex = retention.checkpointMarks.at(-1)?.index ?? storage.baseIndex;
  if (applyState.lastApplied < storage.baseIndex || applyState.lastApplied <= checkpointIndex)
    return 0;
  const fromIndex = Math.max(retention.trailingIndex, raft.log.compactedIndex);
  const throughIndex = Math.min(
    trailingIndexAt(replicas, partition, applyState.lastApplied),
    (lowestHold(partition)?.fromIndex ?? Number.POSITIVE_INFINITY) - 1,
  );
  if (throughIndex <= fromIndex) return 0;
  return bytesAt(partition, throughIndex) - bytesAt(partition, fromIndex);
}

function mayAttempt(replicas: Replicas, partition: Partition, freeBytes: number): boolean {
  if (checkpointBytesOf(replicas, partition) > freeBytes) return false;
  const last = partition.checkpoints.lastAttemptWhileFull;
  if (last?.index !== partition.applyState.lastApplied) return true;
  if (nowMs(replicas) < last.retryAtMs) return false;
  // A machine's own store may have made more entries durable, and is cheap to ask.
  if (hasLastingStore(replicas, partition)) return true;
  // The same state would not fit into the same space.
  return freeBytes > last.freeBytes || freeBytes === Number.POSITIVE_INFINITY;
}

/**
 * While only a database lacks space, writes go on, and each would be a reason for another snapshot.
 * So the work of all attempts must stay in proportion to the entries that they remove.
 */
function isWorthRepeating(replicas: Replicas, partition: Partition, logBytes: number): boolean {
  const last = partition.checkpoints.lastAttemptWhileFull;
  const { baseIndex } = partition.storage;
  // After an ordinary checkpoint, this counts as the first attempt.
  if (last === undefined || last.index < baseIndex) return true;
  if (nowMs(replicas) < last.retryAtMs) return false;
  const wasGivenUp = last.index > baseIndex && !hasLastingStore(replicas, partition);
  return logBytes > (wasGivenUp ? 2 * last.logBytes : checkpointBytesOf(replicas, partition));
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
  { index, bytesMax }: { readonly index: LogIndex; readonly bytesMax: number },
): Promise<void> {
  const term = termAt(partition.raft.log, index);
  const { baseIndex } = partition.storage;
  // A later snapshot may have become the base meanwhile.
  if (term === undefined || index < baseIndex) return;
  try {
    // A second snapshot at the base's index would get its name.
    if (index === baseIndex) allowCompaction(replicas, partition, { index, membersIndex: index });
    else await advanceBaseOfMachine(replicas, partition, { index, term, bytesMax });
  } catch (error) {
    const fields = { partitionId: partition.id, reason: messageOf(error) };
    replicas.observe({ level: 'warn', name: 'checkpoint-failed', fields });
  }
}
