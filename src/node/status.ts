// The status of a node as plain values, for operators and programs.

import { hashOfKey } from '../cluster/hash-ranges.ts';
import { logFields, machineField, partitionIdsOf } from '../cluster/partition-map.ts';
import type { NodeId } from '../ports/transport.ts';
import { emptyConfState } from '../raft/types.ts';
import { partitionRolesOf, shownMember } from './control/index.ts';
import type { Layers } from './layers.ts';
import { isConnected, isTooOld, otherDirectoryOf } from './peers/index.ts';
import type { Partition } from './replica/index.ts';
import {
  firstFeedIndex,
  hasReplica,
  holdsOf,
  isDiskFull,
  isLagging,
  leaderNode,
  logKeeper,
  markedBytes,
  oldestKeyAgeMs,
  partitionOf,
  stateBytesOf,
} from './replica/index.ts';
import type { NodeStatus, PartitionStatus, StatusOptions } from './shared/index.ts';
import { badArgument, clusterIdOf } from './shared/index.ts';

/** @throws INVALID_ARGUMENT */
export function statusOf(layers: Layers, page?: StatusOptions): NodeStatus {
  const partitionCount = layers.cluster.map.entries.size + 1;
  const { fromPartition = 0, limit = partitionCount } = page ?? {};
  for (const [name, value] of Object.entries({ fromPartition, limit }))
    if (!Number.isSafeInteger(value) || value < 0) throw badArgument(name, value);
  const ids = partitionIdsOf(layers.cluster.map).filter((id) => id >= fromPartition);
  const partitions = ids.slice(0, limit).map((id) => partitionOf(layers.replicas, id));
  const partitionsWithMembers = partitions.filter((partition) => knowsMembers(layers, partition));
  const { nodeId } = layers.settings;
  const backup = layers.api.continuousBackup?.status();
  return {
    nodeId,
    clusterId: clusterIdOf(layers.cluster.genesis),
    incarnation: layers.node.incarnation,
    state:
      layers.node.state === 'failed' && layers.node.failure?.code === 'NODE_REMOVED'
        ? 'removed'
        : layers.node.state,
    failure: layers.node.failure?.message,
    endpoint: layers.control.gossip.endpoint,
    rosterVersion: layers.cluster.roster.version,
    roster: layers.cluster.roster.members.map((member) => ({
      ...shownMember(member),
      endpoint:
        member.nodeId === nodeId
          ? layers.control.gossip.endpoint
          : (layers.peers.table.get(member.nodeId)?.endpoint ?? member.endpoint),
      reachable: member.nodeId === nodeId || isReachable(layers, member.nodeId),
      replicaId: layers.peers.replicaIds.get(member.nodeId) ?? member.replicaId,
      directoryId: directoryIdOf(layers, member.nodeId),
      refused:
        member.nodeId === nodeId
          ? layers.node.state === 'refused'
          : otherDirectoryOf(layers.peers, member.nodeId) !== undefined,
      ...partitionRolesOf(layers.control, member.nodeId, partitionsWithMembers),
    })),
    partitions: partitions.map((partition) => partitionStatus(layers, partition)),
    partitionCount,
    nextPartition: ids[limit],
    mapVersion: layers.cluster.map.version,
    wal: layers.replicas.wal.stats(),
    diskFull: isDiskFull(layers.replicas),
    lagging: layers.replicas.lag.isOutdone,
    memory: layers.replicas.memoryWatch.status,
    timerLatenessMsMax: layers.node.timerLatenessMsMax,
    ...(backup && { backup }),
    ...(layers.cluster.genesis.isReadOnly && { readOnly: true }),
  };
}

/** A node without a replica, or a refused node, knows only the initial or outdated members. */
function knowsMembers(layers: Layers, partition: Partition): boolean {
  return hasReplica(partition) && layers.node.state !== 'refused';
}

function directoryIdOf({ cluster: { genesis } }: Layers, nodeId: string): number | undefined {
  const admission = genesis.admissions.get(nodeId);
  return admission && hashOfKey(admission.nonce);
}

function partitionStatus(layers: Layers, partition: Partition): PartitionStatus {
  const { raft } = partition;
  const keyAgeMs = oldestKeyAgeMs(layers.replicas, partition);
  return {
    partitionId: partition.id,
    ...machineField(layers.cluster.map, partition.id),
    ...logFields(layers.cluster.map, partition.id),
    ...versionField(partition),
    hasReplica: hasReplica(partition),
    role: raft.role,
    term: raft.currentTerm,
    leader: leaderNode(layers.replicas, partition),
    commitIndex: raft.log.commitIndex,
    lastApplied: partition.applyState.lastApplied,
    lastIndex: raft.log.lastIndex,
    compactedIndex: raft.log.compactedIndex,
    confState: knowsMembers(layers, partition) ? raft.confState : emptyConfState,
    log: {
      entries: raft.log.lastIndex - raft.log.compactedIndex,
      firstIndex: firstFeedIndex(partition),
      ...(partition.namedLog && { bytes: markedBytes(partition.namedLog.marks) }),
      checkpointIndex: partition.checkpoints.index,
      entriesSinceCheckpoint: partition.checkpoints.entries,
      bytesSinceCheckpoint: partition.checkpoints.bytes,
      holds: holdsOf(partition),
      keptBy: logKeeper(layers.replicas, partition),
    },
    stateBytes: shownStateBytes(layers, partition),
    ...(keyAgeMs !== undefined && { oldestKeyAgeMs: keyAgeMs }),
    queuedProposals: partition.proposals.entries,
    lagging: isLagging(partition),
    stopped: partition.stopError?.message,
  };
}

/**
 * A checkpoint measures the rows of a service's database. Its snapshot also has the stored results,
 * so that counts only from a restore, split or merge until the next checkpoint.
 */
function shownStateBytes({ replicas }: Layers, partition: Partition): number | undefined {
  const { rowBytes, measuredRangeIndex } = partition.retention;
  if (rowBytes !== undefined && measuredRangeIndex === partition.keyRange.sinceIndex)
    return rowBytes;
  return stateBytesOf(replicas, partition) ?? rowBytes;
}

function versionField(partition: Partition): Pick<PartitionStatus, 'machineVersion'> {
  const { version = 0, isPlain, isOnDemand, newestVersion } = partition.versionState?.facts ?? {};
  // `isPlain`: the state is that of a first version with `apply`. Its version is hidden if there is
  // no later one, or if the partition migrates only on demand.
  const isShown =
    version > 0 && hasReplica(partition) && !(isPlain && (isOnDemand || newestVersion === 1));
  return isShown ? { machineVersion: version } : {};
}

/** A peer that is too old has a connection, but nothing except gossip passes over it. */
function isReachable({ peers }: Layers, nodeId: NodeId): boolean {
  return isConnected(peers, nodeId) && !isTooOld(peers.table.get(nodeId));
}
