// Makes the report of one replica, from which `kommander explain` derives what is wrong: its Raft
// state, what it has been waiting for, which followers are behind, and what keeps its log from
// being compacted. This only reads, so an idle replica that sleeps (has stopped its heartbeats)
// stays asleep.

import type { KommanderError } from '../../../base/errors.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex, ReplicaId } from '../../../raft/types.ts';
import { nodesOf, otherDirectoryOf } from '../../peers/index.ts';
import type { Partition } from '../../replica/index.ts';
import {
  bytesBeyondLimits,
  hasReplica,
  isLeading,
  leaderNode,
  logKeeper,
} from '../../replica/index.ts';
import type { ReplicaReport } from '../../shared/index.ts';
import { messageText, usualCheckpoint } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { Awaited } from '../state/diagnosis.ts';

/** A log is long when it has grown to this many times the size at which a checkpoint is due. */
const longCheckpoints = 4;

export interface ReplicasRequest {
  readonly partitionIds: readonly PartitionId[];
  /**
   * Nodes that report too. A replica that follows one of them is left out of the answer, unless
   * something about it is remarkable.
   */
  readonly leaders: readonly NodeId[];
}

export function replicaReports(
  api: Api,
  { partitionIds, leaders }: ReplicasRequest,
): ReplicaReport[] {
  const reports: ReplicaReport[] = [];
  // Until the cluster has formed, the replicas have nothing but the list of first members.
  if (!api.cluster.genesis.isComplete) return reports;
  for (const partitionId of partitionIds) {
    const partition = api.replicas.partitions.get(partitionId);
    // A replica that never ran has not applied the entry that made it a member.
    if (partition === undefined || !(hasReplica(partition) || partition.stopError)) continue;
    // A node that has only the option `machines` does not run the partitions of the option
    // `stateMachine`.
    if (partition.stopError?.code === 'UNKNOWN_PARTITION') continue;
    const leader = leaderNode(api.replicas, partition);
    const isCovered = leader !== undefined && leaders.includes(leader);
    if (!isCovered || isRemarkable(api, partition)) reports.push(replicaReport(api, partition));
  }
  return reports;
}

function replicaReport(api: Api, partition: Partition): ReplicaReport {
  const { raft, applyState, stopError } = partition;
  const { commitIndex, lastIndex } = raft.log;
  const leader = leaderNode(api.replicas, partition);
  const isLeader = isLeading(api.replicas, partition);
  return {
    partitionId: partition.id,
    nodeId: api.settings.nodeId,
    role: raft.role,
    term: raft.currentTerm,
    leader,
    voters: namesOf(api, raft.confState.voters),
    votersOutgoing: namesOf(api, raft.confState.votersOutgoing),
    learners: namesOf(api, raft.confState.learners),
    lastIndex,
    commitIndex,
    lastApplied: applyState.lastApplied,
    isAsleep: partition.quiescence.sleep !== undefined,
    queuedProposals: partition.proposals.entries,
    leaderlessMs: leader === undefined ? delayMs(api, partition, 'leader') : 0,
    commitDelayMs: isLeader && commitIndex < lastIndex ? delayMs(api, partition, 'commit') : 0,
    applyDelayMs: applyState.lastApplied < commitIndex ? delayMs(api, partition, 'apply') : 0,
    behind: isLeader ? replicasBehind(api, partition) : [],
    log: logReport(api, partition),
    stopped: stopError && errorReport(stopError),
  };
}

/**
 * Whether a rule might find something in the replica's report. The check is cheap enough for all
 * replicas.
 */
function isRemarkable(api: Api, partition: Partition): boolean {
  if (leaderNode(api.replicas, partition) === undefined) return true;
  return api.history.delays.has(partition.id) || isLogLong(api, partition);
}

export function errorReport({ code, message, cause }: KommanderError): {
  code: string;
  message: string;
} {
  const lacksCauseText = cause instanceof Error && !message.includes(cause.message);
  const text = lacksCauseText ? `${message} (cause: ${cause.message})` : message;
  return { code, message: messageText(text) };
}

function namesOf(api: Api, replicas: readonly ReplicaId[]): NodeId[] {
  const names = replicas.map((replica) => api.peers.nodeIds.get(replica));
  return names.every((name) => name !== undefined) ? names.sort() : nodesOf(api.peers, replicas);
}

/**
 * How long the replica has waited for a leader, a commit, its state machine or a follower, as
 * `history.ts` has measured it. The longer of the present wait and the one before it counts.
 */
function delayMs(api: Api, partition: Partition, awaited: Awaited): number {
  const delay = api.history.delays.get(partition.id)?.get(awaited);
  return delay === undefined ? 0 : Math.max(delay.waitedMs, delay.previousWaitMs);
}

/**
 * The index up to which the node has confirmed the leader's log; 0 if it has confirmed nothing.
 * What the node confirmed before it lost its directory does not count.
 */
export function confirmedIndex(
  api: Api,
  { raft, lag }: Partition,
  { nodeId, replicaId }: { readonly nodeId: NodeId; readonly replicaId: ReplicaId },
): LogIndex {
  if (otherDirectoryOf(api.peers, nodeId) !== undefined) return 0;
  // A new leader has no match index for a replica that is down, so use the last one known.
  return raft.progress.get(replicaId)?.matchIndex || (lag.peerIndexes?.get(replicaId) ?? 0);
}

function replicasBehind(api: Api, partition: Partition): ReplicaReport['behind'] {
  const { progress, log } = partition.raft;
  const behind: ReplicaReport['behind'][number][] = [];
  for (const [replicaId, followerProgress] of progress) {
    const nodeId = api.peers.nodeIds.get(replicaId);
    if (nodeId === undefined) continue;
    const matchIndex = confirmedIndex(api, partition, { nodeId, replicaId });
    if (matchIndex >= log.lastIndex) continue;
    const ms = matchIndex < log.commitIndex ? delayMs(api, partition, replicaId) : 0;
    behind.push({
      nodeId,
      matchIndex,
      delayMs: ms,
      needsSnapshot: followerProgress.state === 'snapshot',
    });
  }
  return behind;
}

function logReport(api: Api, partition: Partition): ReplicaReport['log'] {
  const { log } = partition.raft;
  const retentionCause = logKeeper(api.replicas, partition);
  const owner = 'owner' in retentionCause ? retentionCause.owner.toWellFormed() : undefined;
  return {
    entries: log.lastIndex - log.compactedIndex,
    bytesSinceCheckpoint: partition.checkpoints.bytes,
    // No checkpoint will come for a listener's log, so there is no reason to wait for one.
    isLong: retentionCause.reason === 'restoreListener' || isLogLong(api, partition),
    keptBy: retentionCause.reason,
    keeper: 'nodeId' in retentionCause ? retentionCause.nodeId : owner,
  };
}

function isLogLong({ settings, replicas }: Api, partition: Partition): boolean {
  if (partition.namedLog !== undefined)
    return bytesBeyondLimits(replicas, partition) >= longCheckpoints * usualCheckpoint.bytes;
  const { raft, checkpoints, storage, retention } = partition;
  // A checkpoint allows the log below it to be compacted. So this counts the entries since the last
  // checkpoint, plus older ones that something keeps from compaction (`heldEntries`). Entries that
  // are kept on purpose do not count: the option `trailingEntries`, and those that are kept because
  // a follower gets them more cheaply than a snapshot (`cheaperEntries`).
  const cheaperEntries = retention.trailingIndex - retention.allowedIndex;
  const heldEntries =
    checkpoints.index - raft.log.compactedIndex - settings.trailingEntries - cheaperEntries;
  const entries = checkpoints.entries + Math.max(0, heldEntries);
  const bytes = checkpoints.bytes + (heldEntries > 0 ? heldEntries * meanEntryBytes(partition) : 0);
  // No checkpoint is due before the log is as large as the snapshot.
  if (bytes < longCheckpoints * (storage.durableBase?.stored?.byteLength ?? 0)) return false;
  return (
    entries >= longCheckpoints * (settings.checkpointEntries || usualCheckpoint.entries) ||
    bytes >= longCheckpoints * (settings.checkpointBytes || usualCheckpoint.bytes)
  );
}

/** The mean size of the entries that were applied last. The size of older entries is not known. */
function meanEntryBytes({ retention, applyState }: Partition): number {
  const { index = 0, bytes = 0 } = retention.byteMarks[0] ?? {};
  return (retention.appliedBytes - bytes) / Math.max(1, applyState.lastApplied - index);
}
