// Decides when committed entries are applied. Sockets send, and the store syncs, only after a turn
// (one pass) of the main loop has ended. If the turn applied its entries first, the other nodes
// would have to wait for this node's state machine. So the partitions that have entries to apply
// (`toApply`) may wait, in three ways:
//
// - A follower on which no caller waits is moved to `backlog.deferredPartitions` until the running
//   disk write ends.
// - A large batch is postponed for a few turns.
// - When the time budget for applying is spent (`budget.pause` is set), timers and I/O get a turn
//   before any partition continues.

import { Role } from '../../../raft/types.ts';
import { runApplier } from '../apply/applier.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { isWriterBusy } from '../storage/queue.ts';
import { guard, scheduleTurn } from '../turns.ts';

/**
 * The turns for which a large batch may wait. Replicas also wait after a leader has just told its
 * followers of a commit (`isAnnounced`): HTTP/2 needs these turns to send.
 */
const postponedTurnsMax = 3;

/**
 * Applies the committed entries that should not wait.
 *
 * @param hasSent whether frames wait for the end of this turn
 * @returns false if the turn should end first
 */
export function applyBacklog(replicas: Replicas, hasSent: boolean): boolean {
  const { toApply, backlog, budget } = replicas.turns;
  const { heldEntriesMin, postponedEntriesMin } = replicas.thresholds;
  if (budget.pause !== undefined && toApply.size > 0) return false;
  if (backlog.deferredPartitions.size > 0 || backlog.entryCount >= heldEntriesMin)
    holdUnawaited(replicas);
  const isLarge = backlog.entryCount >= postponedEntriesMin && toApply.size > 0;
  const mustWait = backlog.isAnnounced || (isLarge && (hasSent || isWriterBusy(replicas)));
  if (mustWait && backlog.turnCount++ < postponedTurnsMax) return false;
  backlog.entryCount = backlog.turnCount = 0;
  backlog.isReleased = backlog.isAnnounced = false;
  if (toApply.size === 0) return true;
  const partitions = toApply.drain();
  for (let at = 0; at < partitions.length; at++) {
    const partition = partitions[at] as Partition;
    guard(replicas, partition, runApplier);
    if (budget.pause === undefined) continue;
    // The partition that has spent the time goes last, so that its backlog starves no other.
    for (const waiting of partitions.slice(at + 1)) toApply.add(waiting);
    toApply.add(partition);
    return false;
  }
  return true;
}

/** Defers, until the running disk write ends, the partitions on which no caller waits. */
function holdUnawaited({ turns, writer, node, onShortcut }: Replicas): void {
  const { toApply, backlog } = turns;
  if (writer.stage !== 'syncing' || backlog.isReleased || node.state !== 'running') return;
  if (backlog.deferredPartitions.size === 0) backlog.heldAtSync = writer.syncCount;
  for (const partition of toApply.drain()) {
    if (isAwaited(partition)) toApply.add(partition);
    else {
      backlog.deferredPartitions.add(partition);
      onShortcut?.('applyDeferred', partition.id);
    }
  }
}

function isAwaited({ raft, proposals, reads }: Partition): boolean {
  return raft.role === Role.leader || proposals.entries > 0 || reads.rounds.length > 0;
}

/**
 * Called when a partition has new work. If it was deferred, it is reconsidered, because a caller
 * may wait on it now.
 */
export function reviewHeld({ turns }: Replicas, partition: Partition): void {
  if (turns.backlog.deferredPartitions.has(partition)) turns.toApply.add(partition);
}

/** Called at the end of a turn. If the write has ended, its acknowledgements are on their way. */
export function releaseAfterWrite(replicas: Replicas): void {
  const { writer, turns } = replicas;
  if (writer.stage !== 'syncing' || writer.syncCount !== turns.backlog.heldAtSync)
    releaseHeld(replicas);
}

/** Called at every tick, so that a slow disk does not stop the state machines. */
export function releaseHeld(replicas: Replicas): void {
  const { toApply, backlog } = replicas.turns;
  if (backlog.deferredPartitions.size === 0) return;
  for (const partition of backlog.deferredPartitions.drain()) toApply.add(partition);
  backlog.isReleased = true;
  scheduleTurn(replicas);
}
