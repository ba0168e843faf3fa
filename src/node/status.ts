// The status of a node as plain values, for operators and programs.

import { hashOfKey } from '../cluster/hash-ranges.ts';
import { partitionIdsOf } from '../cluster/partition-map.ts';
import type { RosterMember } from '../cluster/roster.ts';
import { emptyConfState } from '../raft/types.ts';
import { partsOf } from './control/members/readmission.ts';
import { type Host, leaderNode, partitionOf } from './host.ts';
import { stateBytesOf } from './replica/memory/state-sizes.ts';
import { holdsOf, logKeeper } from './replica/snapshots/retention.ts';
import { isLagging } from './replica/state/lag.ts';
import { hasReplica, type Partition } from './replica/state/partition.ts';
import { isDiskFull } from './replica/storage/queue.ts';
import type {
  ClusterMember,
  NodeStatus,
  PartitionStatus,
  StatusOptions,
} from './shared/api/node.ts';
import { badArgument } from './shared/bad-argument.ts';
import { clusterIdOf } from './shared/formats/genesis-record.ts';

/** @throws INVALID_ARGUMENT */
export function statusOf(host: Host, page?: StatusOptions): NodeStatus {
  const partitionCount = host.map.entries.size + 1;
  const { fromPartition = 0, limit = partitionCount } = page ?? {};
  for (const [name, value] of Object.entries({ fromPartition, limit }))
    if (!Number.isSafeInteger(value) || value < 0) throw badArgument(name, value);
  const ids = partitionIdsOf(host.map).filter((id) => id >= fromPartition);
  const partitions = ids.slice(0, limit).map((id) => partitionOf(host, id));
  const informed = partitions.filter((partition) => knowsMembers(host, partition));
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
      directoryId: directoryIdOf(host, member.nodeId),
      refused:
        member.nodeId === nodeId
          ? host.state === 'refused'
          : host.genesis.unknownDirectories.has(member.nodeId) ||
            host.rosterWork.emptied.has(member.nodeId),
      ...partsOf(host, member.nodeId, informed),
    })),
    partitions: partitions.map((partition) => partitionStatus(host, partition)),
    partitionCount,
    nextPartition: ids[limit],
    mapVersion: host.map.version,
    wal: host.wal.stats(),
    diskFull: isDiskFull(host),
    lagging: host.lag.isOutdone,
    memory: host.memory.status,
    timerLatenessMsMax: host.timerLatenessMsMax,
  };
}

/** Any other node has the first members, or the last that it has heard of. */
function knowsMembers(host: Host, partition: Partition): boolean {
  return hasReplica(partition) && host.state !== 'refused';
}

function directoryIdOf({ genesis }: Host, nodeId: string): number | undefined {
  const admission = genesis.admissions.get(nodeId);
  return admission && hashOfKey(admission.nonce);
}

export function shownMember(member: RosterMember): ClusterMember {
  const { nodeId, endpoint, phase } = member;
  return { nodeId, endpoint, phase: phase === 'member' || phase === 'leaving' ? phase : 'joining' };
}

function partitionStatus(host: Host, partition: Partition): PartitionStatus {
  const { raft } = partition;
  return {
    partitionId: partition.id,
    hasReplica: hasReplica(partition),
    role: raft.role,
    term: raft.currentTerm,
    leader: leaderNode(host, partition),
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
      keptBy: logKeeper(host, partition),
    },
    stateBytes: stateBytesOf(host, partition),
    queuedProposals: partition.proposals.entries,
    lagging: isLagging(partition),
    stopped: partition.stopped?.message,
  };
}
