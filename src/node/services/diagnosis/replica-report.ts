// The facts of one replica. Collecting them only reads, so a replica that sleeps stays asleep.

import type { KommanderError } from '../../../base/errors.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { LogIndex, ReplicaId } from '../../../raft/types.ts';
import { nodesOf, otherDirectoryOf } from '../../peers/index.ts';
import type { Partition } from '../../replica/index.ts';
import { isLeading, leaderNode, logKeeper } from '../../replica/index.ts';
import type { ReplicaReport } from '../../shared/index.ts';
import { messageText, usualCheckpoint } from '../../shared/index.ts';
import type { Services } from '../state/context.ts';
import type { Awaited } from '../state/diagnosis.ts';

/** A log is long when it holds as much as should have led to this many checkpoints. */
const longCheckpoints = 4;

export function replicaReport(services: Services, partition: Partition): ReplicaReport {
  const { raft, applying, stopped } = partition;
  const { commitIndex, lastIndex } = raft.log;
  const leader = leaderNode(services.replicas, partition);
  const isLeader = isLeading(services.replicas, partition);
  return {
    partitionId: partition.id,
    nodeId: services.settings.nodeId,
    role: raft.role,
    term: raft.currentTerm,
    leader,
    voters: namesOf(services, raft.confState.voters),
    votersOutgoing: namesOf(services, raft.confState.votersOutgoing),
    learners: namesOf(services, raft.confState.learners),
    lastIndex,
    commitIndex,
    lastApplied: applying.lastApplied,
    isAsleep: partition.quiet.sleep !== undefined,
    queuedProposals: partition.proposals.entries,
    leaderlessMs: leader === undefined ? delayMs(services, partition, 'leader') : 0,
    commitDelayMs: isLeader && commitIndex < lastIndex ? delayMs(services, partition, 'commit') : 0,
    applyDelayMs: applying.lastApplied < commitIndex ? delayMs(services, partition, 'apply') : 0,
    behind: isLeader ? replicasBehind(services, partition) : [],
    log: logReport(services, partition),
    stopped: stopped && errorReport(stopped),
  };
}

/**
 * Whether a rule might find something in the replica's report. The check is cheap enough for all
 * replicas.
 */
export function isRemarkable(services: Services, partition: Partition): boolean {
  if (leaderNode(services.replicas, partition) === undefined) return true;
  return services.history.delays.has(partition.id) || isLogLong(services, partition);
}

export function errorReport({ code, message, cause }: KommanderError): {
  code: string;
  message: string;
} {
  const isUntold = cause instanceof Error && !message.includes(cause.message);
  const text = isUntold ? `${message} (cause: ${cause.message})` : message;
  return { code, message: messageText(text) };
}

function namesOf(services: Services, replicas: readonly ReplicaId[]): NodeId[] {
  const names = replicas.map((replica) => services.peers.nodeIds.get(replica));
  return names.every((name) => name !== undefined)
    ? names.sort()
    : nodesOf(services.peers, replicas);
}

function delayMs(services: Services, partition: Partition, awaited: Awaited): number {
  const delay = services.history.delays.get(partition.id)?.get(awaited);
  return delay === undefined ? 0 : Math.max(delay.waitedMs, delay.formerMs);
}

/**
 * The index up to which the node has confirmed the leader's log; 0 if it has confirmed nothing.
 * What a lost directory had confirmed is void.
 */
export function confirmedIndex(
  services: Services,
  { raft, lag }: Partition,
  { nodeId, replicaId }: { readonly nodeId: NodeId; readonly replicaId: ReplicaId },
): LogIndex {
  if (otherDirectoryOf(services.peers, nodeId) !== undefined) return 0;
  // A replica that is down tells a new leader nothing.
  return raft.progress.get(replicaId)?.matchIndex || (lag.peerIndexes?.get(replicaId) ?? 0);
}

function replicasBehind(services: Services, partition: Partition): ReplicaReport['behind'] {
  const { progress, log } = partition.raft;
  const behind: ReplicaReport['behind'][number][] = [];
  for (const [replicaId, known] of progress) {
    const nodeId = services.peers.nodeIds.get(replicaId);
    if (nodeId === undefined) continue;
    const matchIndex = confirmedIndex(services, partition, { nodeId, replicaId });
    if (matchIndex >= log.lastIndex) continue;
    const ms = matchIndex < log.commitIndex ? delayMs(services, partition, replicaId) : 0;
    behind.push({ nodeId, matchIndex, delayMs: ms, needsSnapshot: known.state === 'snapshot' });
  }
  return behind;
}

function logReport(services: Services, partition: Partition): ReplicaReport['log'] {
  const { log } = partition.raft;
  const kept = logKeeper(services.replicas, partition);
  const owner = 'owner' in kept ? kept.owner.toWellFormed() : undefined;
  return {
    entries: log.lastIndex - log.compactedIndex,
    bytesSinceCheckpoint: partition.checkpoints.bytes,
    isLong: isLogLong(services, partition),
    keptBy: kept.reason,
    keeper: 'nodeId' in kept ? kept.nodeId : owner,
  };
}

function isLogLong({ settings }: Services, partition: Partition): boolean {
  const { raft, checkpoints, storage } = partition;
  const heldEntries = checkpoints.index - raft.log.compactedIndex - settings.trailingEntries;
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
function meanEntryBytes({ retention, applying }: Partition): number {
  const { index = 0, bytes = 0 } = retention.marks[0] ?? {};
  return (retention.appliedBytes - bytes) / Math.max(1, applying.lastApplied - index);
}
