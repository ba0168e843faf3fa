// The status of a node as plain values, for operators and programs.

import type { RosterMember } from '../cluster/roster.ts';
import type { ClusterMember, NodeStatus, PartitionStatus } from './api.ts';
import { clusterIdOf } from './formation/genesis-record.ts';
import type { Host } from './host.ts';
import { leaderNode } from './host.ts';
import { partsOf } from './membership/readmission.ts';
import type { Partition } from './partition.ts';
import { holdsOf, logKeeper } from './snapshots/retention.ts';
import { isDiskFull } from './storage/storage-queue.ts';

export function statusOf(host: Host): NodeStatus {
  const { nodeId } = host.settings;
  return {
    nodeId,
    clusterId: clusterIdOf(host.genesis),
    incarnation: host.incarnation,
    state:
      host.state === 'failed' && host.failure?.code === 'NODE_REMOVED' ? 'removed' : host.state,
    failure: host.failure?.message,
    endpoint: host.endpoint,
    rosterVersion: host.roster.version,
    roster: host.roster.members.map((member) => ({
      ...shownMember(member),
      endpoint:
        member.nodeId === nodeId
          ? host.endpoint
          : (host.endpoints.get(member.nodeId) ?? member.endpoint),
      reachable: member.nodeId === nodeId || host.reachable.has(member.nodeId),
      replicaId: host.replicaIds.get(member.nodeId) ?? member.replicaId,
      refused:
        member.nodeId === nodeId
          ? host.state === 'refused'
          : host.genesis.unknownDirectories.has(member.nodeId) ||
            host.rosterWork.emptied.has(member.nodeId),
      ...partsOf(host, member.nodeId),
    })),
    partitions: [...host.partitions.values()].map((partition) => partitionStatus(host, partition)),
    wal: host.wal.stats(),
    diskFull: isDiskFull(host),
    timerLatenessMsMax: host.timerLatenessMsMax,
  };
}

export function shownMember(member: RosterMember): ClusterMember {
  const { nodeId, endpoint, phase } = member;
  return { nodeId, endpoint, phase: phase === 'member' || phase === 'leaving' ? phase : 'joining' };
}

function partitionStatus(host: Host, partition: Partition): PartitionStatus {
  const { raft } = partition;
  return {
    partitionId: partition.id,
    role: raft.role,
    term: raft.currentTerm,
    leader: leaderNode(host, partition),
    commitIndex: raft.log.commitIndex,
    lastApplied: partition.applying.lastApplied,
    lastIndex: raft.log.lastIndex,
    compactedIndex: raft.log.compactedIndex,
    confState: raft.confState,
    log: {
      entries: raft.log.lastIndex - raft.log.compactedIndex,
      checkpointIndex: partition.checkpoints.index,
      entriesSinceCheckpoint: partition.checkpoints.entries,
      bytesSinceCheckpoint: partition.checkpoints.bytes,
      holds: holdsOf(partition),
      keptBy: logKeeper(host, partition),
    },
    queuedProposals: partition.proposals.entries,
    stopped: partition.stopped?.message,
  };
}
