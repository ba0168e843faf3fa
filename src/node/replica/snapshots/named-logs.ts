// Decides when a replica of a named log drops entries, and when it stores a new base. Each replica
// does both by itself, without an entry in the log, so that an idle log ages while its partition
// sleeps. The logs are reviewed once per election timeout, and entries go in two steps:
//
// 1. A review finds them beyond a limit, and makes them due. Feeds no longer choose to begin there.
// 2. The next review has the leader of partition 0 confirm this node's map, because a limit may
//    have been raised. If they are still beyond it, the base moves past them, and they are
//    compacted.

import { isKommanderError } from '../../../base/errors.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { limitsIn, nowMs, type WaitLimits } from '../../shared/index.ts';
import { hearsLeader } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { NamedLogState } from '../state/named-logs.ts';
import { hasReplica, type Partition } from '../state/partition.ts';
import { isDiskFull, isQueueFull } from '../storage/queue.ts';
import { guard } from '../turns.ts';
import { advanceBaseInBackground } from './bases.ts';
import { droppableIndex, tickForHolds } from './log-limits.ts';
import { compactNamedLog, lowestHold } from './retention.ts';
import { savedStoredIndex, tellsSavedIndex } from './saved-index.ts';
import { lastSnapshotBytes } from './stored.ts';

/** What a start may have to read after the bases. */
export const replayLimits = {
  /** Of all logs that are being written, in equal shares. */
  busyBytes: 16_777_216,
  /** Of each log in any case: fewer bytes are not worth a base. */
  leastBytes: 65_536,
} as const;

export const baseLimits = {
  /** Session tables that are being written at a time; each takes a file and its syncs. */
  storingMax: 8,
  /** Logs that are looked at in one tick. */
  perTickMax: 256,
} as const;

interface NamedPartition extends Partition {
  readonly namedLog: NamedLogState;
}

/** Called at every tick. */
export function tickNamedLogs(replicas: Replicas): void {
  const { node, settings, namedLogs } = replicas;
  if (node.state !== 'running') return;
  if (node.tickCount % settings.electionTicks === 0) reviewLogs(replicas);
  if (namedLogs.wantingBase.size > 0) storeWantedBases(replicas);
}

function reviewLogs(replicas: Replicas): void {
  const logs = [...replicas.cluster.map.logIds.values()]
    .map((id) => replicas.partitions.get(id))
    .filter((partition) => isRunningLog(replicas, partition));
  const dueIndexes = new Map<NamedPartition, LogIndex>();
  const busyCount = logs.filter(isBusy).length;
  for (const partition of logs) {
    const { namedLog, raft } = partition;
    if (namedLog.dueIndex > raft.log.compactedIndex) dueIndexes.set(partition, namedLog.dueIndex);
    guard(replicas, partition, () => reviewLog(replicas, partition, busyCount));
  }
  if (dueIndexes.size > 0 && !replicas.namedLogs.isConfirming) void dropDue(replicas, dueIndexes);
}

function isRunningLog(
  { partitions }: Replicas,
  partition: Partition | undefined,
): partition is NamedPartition {
  if (partition?.namedLog === undefined || partition.stopError !== undefined) return false;
  return partitions.get(partition.id) === partition;
}

function isBusy({ applyState, namedLog }: NamedPartition): boolean {
  return applyState.lastApplied > namedLog.reviewedIndex;
}

function reviewLog(replicas: Replicas, partition: NamedPartition, busyCount: number): void {
  const { namedLog, applyState, checkpoints } = partition;
  const shareBytes = isBusy(partition) ? replayLimits.busyBytes / busyCount : 0;
  namedLog.reviewedIndex = applyState.lastApplied;
  // At most one byte of session table is written for each byte of log.
  const isLong = checkpoints.bytes >= Math.max(replayLimits.leastBytes, shareBytes);
  if (isLong && checkpoints.bytes >= lastSnapshotBytes(partition))
    replicas.namedLogs.wantingBase.add(partition);
  // A new member cannot take a hold before it has caught up.
  if (!hasReplica(partition) && hearsLeader(replicas, partition))
    namedLog.keptUntilTick = tickForHolds(replicas);
  const isKept = replicas.node.tickCount < namedLog.keptUntilTick;
  namedLog.dueIndex = isKept ? 0 : droppableIndex(replicas, partition, unheldIndex(partition));
}

function unheldIndex(partition: Partition): LogIndex {
  const heldIndex = lowestHold(partition)?.fromIndex ?? Infinity;
  return Math.min(partition.applyState.lastApplied, heldIndex - 1);
}

/** Never rejects: the entries stay due, and the next review tries again. */
async function dropDue(
  replicas: Replicas,
  dueIndexes: ReadonlyMap<NamedPartition, LogIndex>,
): Promise<void> {
  const work = replicas.namedLogs;
  work.isConfirming = true;
  if (await tryConfirmLimits(replicas, limitsIn(replicas, 2 * replicas.settings.electionMs))) {
    for (const [partition, dueIndex] of dueIndexes) {
      const savedIndex = tellsSavedIndex(replicas, partition)
        ? await savedStoredIndex(replicas, partition)
        : dueIndex;
      if (replicas.node.state !== 'running' || !isRunningLog(replicas, partition)) continue;
      partition.retention.limitedBy = savedIndex < dueIndex ? 'savedIndex' : undefined;
      guard(replicas, partition, () => drop(replicas, partition, Math.min(dueIndex, savedIndex)));
    }
  }
  work.isConfirming = false;
}

/** Full disks may leave partition 0 without a leader, and only dropped entries can free them. */
async function tryConfirmLimits(replicas: Replicas, limits: WaitLimits): Promise<boolean> {
  try {
    await replicas.owner.refreshMap(limits);
    return true;
  } catch (error) {
    const level = isKommanderError(error) ? 'debug' : 'error';
    replicas.observe({ level, name: 'retention-waits', fields: { error } });
    return isDiskFull(replicas);
  }
}

function drop(replicas: Replicas, partition: NamedPartition, dueIndex: LogIndex): void {
  const { namedLog, storage } = partition;
  namedLog.confirmedIndex = droppableIndex(replicas, partition, dueIndex);
  if (namedLog.confirmedIndex > storage.baseIndex) replicas.namedLogs.wantingBase.add(partition);
  // On a full disk, nothing else would empty the queue.
  if (!isQueueFull(replicas, partition) || isDiskFull(replicas))
    compactNamedLog(replicas, partition);
}

/** A log that cannot store its base now leaves the queue, and returns at a later review. */
function storeWantedBases(replicas: Replicas): void {
  const work = replicas.namedLogs;
  let count = 0;
  for (const partition of work.wantingBase) {
    if (work.storingCount >= baseLimits.storingMax || count++ === baseLimits.perTickMax) return;
    work.wantingBase.delete(partition);
    if (!isRunningLog(replicas, partition) || !canStoreBase(replicas, partition)) continue;
    guard(replicas, partition, () => {
      const storing = advanceBaseInBackground(replicas, partition);
      if (storing === undefined) return;
      work.storingCount += 1;
      void storing.then(() => {
        work.storingCount -= 1;
      });
    });
  }
}

function canStoreBase(replicas: Replicas, partition: Partition): boolean {
  const { applyState, snapshots, storage, checkpoints } = partition;
  // In any other stage, the session table and the marks may be ahead of the applied index.
  if (applyState.stage !== 'ready' || snapshots.pendingSnapshot !== undefined) return false;
  // One base waits for the disk at a time.
  if (storage.baseNames.length > 1 || nowMs(replicas) < checkpoints.notBeforeMs) return false;
  return applyState.lastApplied > storage.baseIndex;
}

/**
 * The first entry that this replica means to keep, as a stored index. Due entries count as kept
 * unless the limits are confirmed, because a feed would otherwise skip what a raised limit saves.
 */
export async function firstKeptIndex(
  replicas: Replicas,
  partition: Partition,
  signal: AbortSignal | undefined,
): Promise<LogIndex> {
  const dueIndex = Math.min(partition.namedLog?.dueIndex ?? 0, unheldIndex(partition));
  // The wait must be well within the two election timeouts that a feed gives to one attempt.
  const limits = { ...limitsIn(replicas, replicas.settings.electionMs / 2), signal };
  const isConfirmed =
    dueIndex > partition.raft.log.compactedIndex && (await tryConfirmLimits(replicas, limits));
  const passedIndex = isConfirmed ? droppableIndex(replicas, partition, dueIndex) : 0;
  return Math.max(partition.raft.log.compactedIndex, passedIndex) + 1;
}
