// The continuous backup copies the logs of all partitions to a directory or bucket. One node, the
// shipper, does that, but any node may have to take over. So every node keeps the entries that are
// not shipped yet, by a hold on each of its logs, which pins them against compaction. The held
// bytes are limited. Beyond the limit, or on a full disk, the entries are released, and the backup
// continues with new snapshots after a gap (a period to which it cannot be restored).

import { isKommanderError } from '../base/errors.ts';
import { isRetired } from '../cluster/partition-map.ts';
import type { Api } from '../node/api/index.ts';
import { holdLogAfter } from '../node/api/index.ts';
import {
  continuousBackupOwner,
  hasReplica,
  isDiskFull,
  type Partition,
} from '../node/replica/index.ts';
import type { LogIndex } from '../raft/types.ts';
import type { BackupHold, Continuous } from './state.ts';
import { backupsOf } from './state.ts';

/**
 * The bytes under a hold are estimated from samples (`marks`), each of which is an applied index
 * with the total of the bytes applied up to it. This is the most samples for one hold. With fewer,
 * the held bytes would be overestimated.
 */
const samplesMax = 64;

/** Holds the whole log of every partition that has no hold yet. */
export function retainAllLogs(api: Api): void {
  for (const partition of api.replicas.partitions.values()) retainLog(api, partition);
}

/**
 * Holds a whole log, unless it has a hold. Also called before each compaction, because a new
 * replica may reach its first checkpoint before the next review.
 */
export function retainLog(api: Api, partition: Partition): void {
  const { id, raft, keyRange } = partition;
  const logHolds = backupsOf(api).continuousBackup?.logHolds;
  if (logHolds === undefined) return;
  if (id === 0 || logHolds.has(partition) || keyRange.applied.isEmptied) return;
  // Before the first tick, every replica counts as a member: the entry that adds it to the
  // members may not have been applied yet.
  const isMember = hasReplica(partition) || api.node.tickCount === 0;
  if (!isMember || raft.log.lastIndex === 0 || isRetired(api.cluster.map, id)) return;
  const hold = { logHold: undefined, index: 0, marks: [sampleOf(partition)] };
  logHolds.set(partition, hold);
  moveHold(api, partition, hold, raft.log.compactedIndex);
}

/**
 * Moves each hold up to what has been shipped, and drops the holds that are no longer needed. If
 * too many bytes are still held, gives up the largest logs first.
 */
export function reviewLogRetention(api: Api, continuous: Continuous): void {
  const { logHolds, logs, settings } = continuous;
  const shippedIndexes = new Map(
    logs?.needless.map(({ partitionId, index }) => [partitionId, index]),
  );
  const heldSizes: { partition: Partition; hold: BackupHold; bytes: number }[] = [];
  retainAllLogs(api);
  for (const [partition, hold] of logHolds) {
    const { id } = partition;
    // `logs` is the shipper's last report. For each partition in the backup's partition map, it has
    // the index up to which the backup no longer needs the log.
    const index = shippedIndexes.get(id);
    // A partition that was merged or removed (`isRetired`) is held until the backup has got past
    // that change. The backup's map then lacks the partition, although its id has been given out.
    const isGoneFromBackup = index === undefined && id < (logs?.nextPartitionId ?? 0);
    if (isRetired(api.cluster.map, id) ? isGoneFromBackup : !hasReplica(partition)) {
      hold.logHold?.release();
      logHolds.delete(partition);
      continue;
    }
    moveHold(api, partition, hold, index ?? 0);
    heldSizes.push({ partition, hold, bytes: heldBytesOf(partition, hold) });
  }
  continuous.heldBytes = heldSizes.reduce((sum, { bytes }) => sum + bytes, 0);
  const bytesMax = isDiskFull(api.replicas) ? 0 : settings.heldBytesMax;
  if (continuous.heldBytes <= bytesMax) return;
  for (const { partition, hold, bytes } of heldSizes.sort((a, b) => b.bytes - a.bytes)) {
    if (continuous.heldBytes <= bytesMax) break;
    continuous.heldBytes -= bytes;
    moveHold(api, partition, hold, partition.applyState.lastApplied);
  }
  api.observe({ level: 'warn', name: 'backup-log-released', fields: { bytesMax } });
}

/** Holds the entries after `index`. A hold never goes back. */
function moveHold(api: Api, partition: Partition, hold: BackupHold, index: LogIndex): void {
  const afterIndex = Math.max(index, hold.index, partition.raft.log.compactedIndex);
  const former = hold.logHold;
  if (former !== undefined && afterIndex === hold.index) return;
  hold.index = afterIndex;
  try {
    hold.logHold = holdLogAfter(api, partition, afterIndex, continuousBackupOwner);
  } catch (error) {
    // The application has used up the partition's limit of holds. The next review tries again.
    if (!isKommanderError(error, 'TOO_MANY_HOLDS')) throw error;
    hold.logHold = undefined;
  }
  former?.release();
}

function sampleOf({ applyState, retention }: Partition): BackupHold['marks'][number] {
  return { index: applyState.lastApplied, bytes: retention.appliedBytes };
}

/** Notes the present size of the log, and estimates the size of its held entries. */
function heldBytesOf(partition: Partition, { marks, index }: BackupHold): number {
  const now = sampleOf(partition);
  if (marks.length === samplesMax) marks.pop();
  if (now.index > (marks.at(-1)?.index ?? 0)) marks.push(now);
  while ((marks[1]?.index ?? Infinity) <= index) marks.shift();
  const [first = now] = marks;
  const bytes = now.bytes - first.bytes;
  // The size of entries from before this node's start is unknown, so they are assumed to be as
  // large as the later ones.
  const unmeasuredCount = Math.max(0, first.index - index);
  return Math.round(bytes * (1 + unmeasuredCount / Math.max(1, now.index - first.index)));
}
