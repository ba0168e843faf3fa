// A leader keeps its log for a follower that is catching up. Otherwise the next checkpoint would
// drop the entries that the follower lacks, and under steady writes the follower would get one
// snapshot after the other without ever catching up. The leader gives up on a follower that stays
// silent, or keeps falling further behind.
//
// `retention.catchUps` has these followers. While one receives a snapshot
// (`progress.snapshotIndex`), the log grows through no fault of its own. The log that has gathered
// by the end of the transfer is its backlog (`backlogBytes`), and only growth beyond that counts
// against it.

import type { Progress } from '../../../raft/progress.ts';
import { type LogIndex, type ReplicaId, Role } from '../../../raft/types.ts';
import { hasContact } from '../../peers/index.ts';
import { usualCheckpoint } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { CatchUp } from '../state/snapshots.ts';
import { bytesBetween } from './log-limits.ts';
import { lastSnapshotBytes } from './stored.ts';

/**
 * The leader gives up on a follower whose backlog has grown by more than this many times the larger
 * of `checkpointBytes` and the snapshot's size.
 */
const keptIntervalsMax = 8;
/**
 * Election timeouts for which a follower that catches up may be silent: restoring a large state may
 * block its process.
 */
const silentElectionsMax = 30;
/** Checkpoints whose position in the log is remembered. */
const checkpointMarksMax = 64;

interface Need {
  readonly replicaId: ReplicaId;
  /** The follower needs the entries after this index. */
  readonly index: LogIndex;
}

/**
 * Notes how many bytes had been applied at a checkpoint. The size of the kept log is estimated from
 * these marks.
 */
export function markCheckpoint({ retention, raft }: Partition, index: LogIndex): void {
  const { checkpointMarks: marks } = retention;
  while ((marks[1]?.index ?? Infinity) <= raft.log.compactedIndex) marks.shift();
  // At the limit, drop the second mark. `bytesAfter` then falls back on the first, which may make
  // the estimate too high, but never too low.
  if (marks.length >= checkpointMarksMax) marks.splice(1, 1);
  marks.push({ index, bytes: retention.appliedBytes });
}

/**
 * Decides again for which followers the log is kept below `allowedIndex`, the index up to which it
 * could otherwise be compacted.
 */
export function reviewCatchUps(replicas: Replicas, partition: Partition): void {
  const { raft, retention } = partition;
  const former = retention.catchUps;
  const next = new Map<ReplicaId, CatchUp>();
  for (const [replicaId, progress] of raft.role === Role.leader ? raft.progress : []) {
    if (replicaId === raft.id) continue;
    const lastSeenTick = heardTickOf(
      replicas,
      partition,
      replicaId,
      former?.get(replicaId)?.lastSeenTick,
    );
    const index = neededIndex(progress);
    if (lastSeenTick === undefined || index < raft.log.compactedIndex) continue;
    if (index >= retention.allowedIndex && progress.snapshotIndex === undefined) continue;
    // What a named log keeps anyway costs nothing, however far behind its end the follower is.
    const keptBytes =
      partition.namedLog === undefined
        ? bytesAfter(partition, index)
        : bytesBetween(partition, index, retention.allowedIndex);
    const isReceiving = progress.snapshotIndex !== undefined;
    const backlogBytes = isReceiving ? keptBytes : (former?.get(replicaId)?.backlogBytes ?? 0);
    // The leader keeps no more bytes than its disk still has free: a follower is no reason to fill
    // the disk.
    const freeBytes = replicas.wal.space?.()?.freeBytes ?? Infinity;
    const bytesMax = Math.min(backlogBytes + growthBytesMax(replicas, partition), freeBytes);
    if (isReceiving || keptBytes <= bytesMax) next.set(replicaId, { lastSeenTick, backlogBytes });
    else if (former?.has(replicaId)) {
      const peer = replicas.peers.nodeIds.get(replicaId);
      const fields = { partitionId: partition.id, peer, keptBytes, bytesMax };
      replicas.observe({ level: 'warn', name: 'catch-up-abandoned', fields });
    }
  }
  retention.catchUps = next.size > 0 ? next : undefined;
  if (next.size > 0) replicas.checkpoints.catchingUp.add(partition);
  else replicas.checkpoints.catchingUp.delete(partition);
}

/** The follower for which the most entries are kept. */
export function lowestCatchUp({ raft, retention }: Partition): Need | undefined {
  let lowest: Need | undefined;
  for (const replicaId of retention.catchUps?.keys() ?? []) {
    const progress = raft.progress.get(replicaId);
    const index = progress === undefined ? Infinity : neededIndex(progress);
    if (index < (lowest?.index ?? Infinity)) lowest = { replicaId, index };
  }
  return lowest;
}

/**
 * The last tick of contact with a follower that is catching up. Undefined if it has been silent for
 * too long, or is not behind and was not catching up at the last review either.
 *
 * @param formerTick the result of the last review, if the log was kept for this follower then
 */
function heardTickOf(
  replicas: Replicas,
  { raft, retention }: Partition,
  replicaId: ReplicaId,
  formerTick: number | undefined,
): number | undefined {
  const { nextIndex = Infinity, snapshotIndex } = raft.progress.get(replicaId) ?? {};
  // Entries that are on their way need not be kept; `trailingEntries` covers those that get lost.
  const isBehind = snapshotIndex !== undefined || nextIndex <= retention.allowedIndex;
  if (formerTick === undefined && !isBehind) return undefined;
  if (hasContact(replicas.peers, replicas.peers.nodeIds.get(replicaId) ?? ''))
    return replicas.node.tickCount;
  const tick = formerTick ?? (snapshotIndex === undefined ? -Infinity : replicas.node.tickCount);
  const isRecent =
    replicas.node.tickCount - tick < silentElectionsMax * replicas.settings.electionTicks;
  return isRecent ? tick : undefined;
}

/** The follower needs the entries after this index. */
function neededIndex({ state, matchIndex, nextIndex }: Progress): LogIndex {
  return state === 'replicate' ? matchIndex : nextIndex - 1;
}

/** An upper bound on the size of the entries after `index` that were applied since the start. */
function bytesAfter({ retention }: Partition, index: LogIndex): number {
  const mark = retention.checkpointMarks.findLast((each) => each.index <= index);
  return retention.appliedBytes - (mark?.bytes ?? 0);
}

function growthBytesMax({ settings }: Replicas, partition: Partition): number {
  const intervalBytes = settings.checkpointBytes || usualCheckpoint.bytes;
  return keptIntervalsMax * Math.max(intervalBytes, lastSnapshotBytes(partition));
}
