// In a simulated run without state machines, the listeners of a node check the entries that it
// delivers, with one `watchedLog` for each partition. This file makes those listeners, and follows
// the compactions of such logs, after which a listener may miss entries.

import type { Partition } from '../../../node/replica/state/partition.ts';
import type { NodeListeners } from '../../../node/shared/api/node.ts';
import type { NodeOptions } from '../../../node/shared/api/options.ts';
import { decodeNumber, metaKeys } from '../../../node/shared/index.ts';
import type { CommittedEntry } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { membersOf } from '../../../raft/membership.ts';
import type { ConfState, LogIndex } from '../../../raft/types.ts';
import { partitionRecord } from '../records/safety.ts';
import { ViolationError } from '../records/violation.ts';
import { type WatchedLog, watchedLog } from '../records/watched-log.ts';
import type { NodeProcess, World } from '../world.ts';

/** A named log that is created while a process runs has no `restoreStarted` there. */
function logOf(
  { namedLogs, settings, safety }: World,
  { logs }: NodeProcess,
  partitionId: PartitionId,
): WatchedLog | undefined {
  const isNamed = namedLogs !== undefined && partitionId > settings.partitions;
  if (isNamed && settings.machines === 'none' && !logs.has(partitionId))
    logs.set(partitionId, watchedLog(partitionRecord(safety, partitionId).order));
  return logs.get(partitionId);
}

/** The listeners that check the entries of a node without state machines, and those of a model. */
export function logListeners(
  world: World,
  nodeProcess: NodeProcess,
  { listeners, savedIndex }: Partial<NodeOptions>,
): NodeListeners {
  const { host, logs } = nodeProcess;
  const onEntry = ({ entry }: { readonly entry: CommittedEntry }): void => {
    const log = logOf(world, nodeProcess, entry.partitionId);
    if (nodeProcess.clock.isDead) return;
    const listener = listeners?.[entry.restored ? 'entryRestored' : 'entryReplicated'];
    if (log === undefined) return listener?.({ entry });
    if (entry.restored) world.coverage.restoredEntries += 1;
    try {
      log.checkDelivered(entry, world.nextLogicalTime++);
      world.activeModel?.onDelivered(entry);
      listener?.({ entry });
    } catch (error) {
      // The node would treat a thrown violation as a failure of the listener.
      if (!(error instanceof ViolationError)) throw error;
      world.violation ??= error;
    }
  };
  return {
    ...listeners,
    restoreStarted({ partitionId }) {
      if (partitionId === 0) return;
      const log = watchedLog(partitionRecord(world.safety, partitionId).order);
      const stored = host.durableView.partitions.get(partitionId);
      // A named log delivers all that it keeps.
      const isNamed = world.namedLogs?.records.has(partitionId) === true;
      const startIndex = (isNamed ? stored?.compactedIndex : stored?.base.index) ?? 0;
      // A new member has noted the leader's last checkpoint, which may be ahead of its base.
      const noted = host.durableView.metaAtStart?.get(metaKeys.restoredCheckpoint + partitionId);
      log.begin(Number(savedIndex?.(partitionId) ?? Math.max(startIndex, decodeNumber(noted))));
      logs.set(partitionId, log);
    },
    entryRestored: onEntry,
    entryReplicated: onEntry,
  };
}

/**
 * Notes the nodes that a configuration lacks, for `noteSkipToCheckpoint`. Compaction does not wait
 * for them, so one that becomes a member again may legitimately miss entries.
 */
export function noteMembers(world: World, partitionId: PartitionId, confState: ConfState): void {
  const members = new Set(membersOf(confState));
  for (const { nodeId, replicaId } of world.hosts.values()) {
    if (!members.has(replicaId)) world.formerMembers.add(`${partitionId} ${nodeId}`);
  }
}

/**
 * Called when a log without a state machine skips to a checkpoint, so that its listeners miss
 * entries.
 */
export function noteSkipToCheckpoint(
  world: World,
  nodeProcess: NodeProcess,
  partitionId: PartitionId,
  index: LogIndex,
): void {
  const log = logOf(world, nodeProcess, partitionId);
  if (log === undefined) return;
  // A program that tells what it has saved must miss nothing.
  if (nodeProcess.layers?.settings.savedIndex !== undefined) return;
  // The listeners of a new member begin after the leader's last checkpoint.
  const base = nodeProcess.layers?.replicas.partitions.get(partitionId)?.snapshots.leadersBase;
  log.skipToSnapshot(base?.snapshotIndex === index ? Math.max(index, base.index) : index);
  world.coverage.logOnlySkipped += 1;
  const { nodeId, durableBefore } = nodeProcess.host;
  const isAllowed =
    world.namedLogs?.records.has(partitionId) ||
    world.settings.nodeSettings.logOnlyCompaction === 'checkpoint' ||
    durableBefore !== undefined ||
    world.formerMembers.has(`${partitionId} ${nodeId}`);
  if (isAllowed) return;
  world.violation ??= new ViolationError(
    'A log without a machine is compacted no further than all its members have stored it, unless told otherwise',
    `${nodeId}, a member all the time, was told to continue after entry ${index}`,
    partitionId,
  );
}

/** Counts the compactions of a log without a state machine, and those that were held back. */
export function noteLogOnly(world: World, nodeProcess: NodeProcess, partition: Partition): void {
  const log = logOf(world, nodeProcess, partition.id);
  if (log === undefined) return;
  const { coverage } = world;
  const { compactedIndex } = partition.raft.log;
  const isJump = compactedIndex === nodeProcess.restoredIndexes.get(partition.id);
  const isShorter = compactedIndex > (log.compactedIndex ?? compactedIndex);
  if (isShorter && !isJump) coverage.logOnlyCompacted += 1;
  log.compactedIndex = compactedIndex;
  const isHeld = partition.retention.limitedBy === 'slowestReplica';
  if (isHeld && !log.isHeld) coverage.logOnlyHeld += 1;
  log.isHeld = isHeld;
  checkMissedIndex(world, nodeProcess, partition.id, log);
}

function checkMissedIndex(
  world: World,
  { host, layers }: NodeProcess,
  partitionId: PartitionId,
  log: WatchedLog,
): void {
  const index = layers?.replicas.checkpoints.missedIndexes.get(partitionId);
  if (index === undefined) return;
  if (index < log.missedIndex)
    world.violation ??= new ViolationError(
      'A node reports all entries that its listeners have missed',
      `${host.nodeId} has missed those up to ${log.missedIndex}, but now says ${index}`,
      partitionId,
    );
  log.missedIndex = index;
}
