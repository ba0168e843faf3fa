// The status of a node as plain values, for operators and programs.

import { hashOfKey } from '../cluster/hash-ranges.ts';
import { machineField, partitionIdsOf } from '../cluster/partition-map.ts';
import { emptyConfState } from '../raft/types.ts';
import { partsOf, shownMember } from './control/index.ts';
import type { Host } from './host.ts';
import { isConnected, otherDirectoryOf } from './peers/index.ts';
import type { Partition } from './replica/index.ts';
import {
  hasReplica,
  holdsOf,
  isDiskFull,
  isLagging,
  leaderNode,
  logKeeper,
  partitionOf,
  stateBytesOf,
} from './replica/index.ts';
import { backupStatus } from './services/index.ts';
import type { NodeStatus, PartitionStatus, StatusOptions } from './shared/index.ts';
import { badArgument, clusterIdOf } from './shared/index.ts';

/** @throws INVALID_ARGUMENT */
export function statusOf(host: Host, page?: StatusOptions): NodeStatus {
  const partitionCount = host.cluster.map.entries.size + 1;
  const { fromPartition = 0, limit = partitionCount } = page ?? {};
  for (const [name, value] of Object.entries({ fromPartition, limit }))
    if (!Number.isSafeInteger(value) || value < 0) throw badArgument(name, value);
  const ids = partitionIdsOf(host.cluster.map).filter((id) => id >= fromPartition);
  const partitions = ids.slice(0, limit).map((id) => partitionOf(host.replicas, id));
  const informed = partitions.filter((partition) => knowsMembers(host, partition));
  const { nodeId } = host.settings;
  const backup = backupStatus(host.services);
  return {
    nodeId,
    clusterId: clusterIdOf(host.cluster.genesis),
    incarnation: host.node.incarnation,
    state:
      host.node.state === 'failed' && host.node.failure?.code === 'NODE_REMOVED'
        ? 'removed'
        : host.node.state,
    failure: host.node.failure?.message,
    endpoint: host.control.gossip.endpoint,
    rosterVersion: host.cluster.roster.version,
    roster: host.cluster.roster.members.map((member) => ({
      ...shownMember(member),
      endpoint:
        member.nodeId === nodeId
          ? host.control.gossip.endpoint
          : (host.peers.table.get(member.nodeId)?.endpoint ?? member.endpoint),
      reachable: member.nodeId === nodeId || isConnected(host.peers, member.nodeId),
      replicaId: host.peers.replicaIds.get(member.nodeId) ?? member.replicaId,
      directoryId: directoryIdOf(host, member.nodeId),
      refused:
        member.nodeId === nodeId
          ? host.node.state === 'refused'
          : otherDirectoryOf(host.peers, member.nodeId) !== undefined,
      ...partsOf(host.control, member.nodeId, informed),
    })),
    partitions: partitions.map((partition) => partitionStatus(host, partition)),
    partitionCount,
    nextPartition: ids[limit],
    mapVersion: host.cluster.map.version,
    wal: host.replicas.wal.stats(),
    diskFull: isDiskFull(host.replicas),
    lagging: host.replicas.lag.isOutdone,
    memory: host.replicas.memory.status,
    timerLatenessMsMax: host.node.timerLatenessMsMax,
    ...(backup && { backup }),
  };
}

/** A node without a replica, or a refused node, knows only the first or outdated members. */
function knowsMembers(host: Host, partition: Partition): boolean {
  return hasReplica(partition) && host.node.state !== 'refused';
}

function directoryIdOf({ cluster: { genesis } }: Host, nodeId: string): number | undefined {
  const admission = genesis.admissions.get(nodeId);
  return admission && hashOfKey(admission.nonce);
}

function partitionStatus(host: Host, partition: Partition): PartitionStatus {
  const { raft } = partition;
  return {
    partitionId: partition.id,
    ...machineField(host.cluster.map, partition.id),
    ...versionField(partition),
    hasReplica: hasReplica(partition),
    role: raft.role,
    term: raft.currentTerm,
    leader: leaderNode(host.replicas, partition),
    commitIndex: raft.log.commitIndex,
    lastApplied: partition.applying.lastApplied,
    lastIndex: raft.log.lastIndex,
    compactedIndex: raft.log.compactedIndex,
    confState: knowsMembers(host, partition) ? raft.confState : emptyConfState,
    log: {
      entries: raft.log.lastIndex - raft.log.compactedIndex,
      checkpointIndex: partition.checkpoints.index,
      entriesSinceCheckpoint: partition.checkpoints.entries,
      bytesSinceCheckpoint: partition.checkpoints.bytes,
      holds: holdsOf(partition),
      keptBy: logKeeper(host.replicas, partition),
    },
    stateBytes: stateBytesOf(host.replicas, partition),
    queuedProposals: partition.proposals.entries,
    lagging: isLagging(partition),
    stopped: partition.stopped?.message,
  };
}

function versionField(partition: Partition): Pick<PartitionStatus, 'machineVersion'> {
  const { version = 0, isPlain, isOnDemand, newestVersion } = partition.versioning?.agenda ?? {};
  const isShown =
    version > 0 && hasReplica(partition) && !(isPlain && (isOnDemand || newestVersion === 1));
  return isShown ? { machineVersion: version } : {};
}
