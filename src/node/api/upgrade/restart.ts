// Decides which nodes may safely be stopped in a rolling upgrade: those without which every
// partition keeps a majority of voters that have caught up. Pure.

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { isQuorum, type VoterSets } from '../../../raft/quorum.ts';
import type { LogIndex, ReplicaId } from '../../../raft/types.ts';
import type { RestartVerdict } from '../../shared/index.ts';

/** What a replica says about itself. */
export interface ReplicaReport extends VoterSets {
  readonly partitionId: PartitionId;
  /** The index of the entry that named these voters. */
  readonly confIndex: LogIndex;
  /** The replica has everything that was committed when it was asked, and can store more. */
  readonly isCurrent: boolean;
  /** Unused, but it has its place on the wire. */
  readonly matched: readonly ReplicaId[] | undefined;
}

/** What is known about the replicas of a partition. */
export interface Group {
  readonly partitionId: PartitionId;
  /** Undefined if no node has named the voters. */
  readonly members: VoterSets | undefined;
  readonly reports: Map<ReplicaId, ReplicaReport>;
}

export interface Member {
  readonly nodeId: NodeId;
  readonly replicaId: ReplicaId;
  readonly hasReported: boolean;
  /** The peers with which the member reports no contact. */
  readonly unreachedPeers?: readonly NodeId[] | undefined;
}

type Members = ReadonlyMap<ReplicaId, Member>;

const namedPartitionsMax = 16;

/**
 * Whether this member may stop. In each partition (`Group`) where it votes, the other voters that
 * are current must be able to elect a leader.
 */
export function judgeRestart(
  { replicaId }: Member,
  members: Members,
  groups: readonly Group[],
): RestartVerdict {
  const atRisk: Group[] = [];
  for (const group of groups) {
    if (group.members === undefined) atRisk.push(group);
    if (group.members === undefined || !votersOf(group.members).includes(replicaId)) continue;
    const others = votersOf(group.members).flatMap(
      (id) => (id !== replicaId && members.get(id)) || [],
    );
    const current = others.filter((each) => standingOf(group, each) === 'current');
    if (!canElect(group.members, current)) atRisk.push(group);
  }
  const [firstAtRisk] = atRisk;
  const more = atRisk.length > 1 ? ` (and ${atRisk.length - 1} more)` : '';
  return {
    isSafe: firstAtRisk === undefined,
    reason:
      firstAtRisk &&
      `partition ${firstAtRisk.partitionId}${more} ${riskOf(firstAtRisk, replicaId, members)}`,
    partitionIds: atRisk.slice(0, namedPartitionsMax).map(({ partitionId }) => partitionId),
    unverified: [],
  };
}

function votersOf({ voters, votersOutgoing }: VoterSets): readonly ReplicaId[] {
  return votersOutgoing.length === 0 ? voters : [...new Set([...voters, ...votersOutgoing])];
}

/**
 * Whether one of these members reaches a majority of the voters. Being current is not enough: they
 * may all get their entries from the node that is about to stop, and not reach each other.
 */
function canElect(sets: VoterSets, among: readonly Member[]): boolean {
  const cannotReach = (one: Member, other: Member): boolean =>
    one.unreachedPeers?.includes(other.nodeId) === true;
  return among.some((candidate) => {
    const reached = among.filter(
      (each) => !cannotReach(candidate, each) && !cannotReach(each, candidate),
    );
    return isQuorum(sets, (id) => reached.some(({ replicaId }) => replicaId === id));
  });
}

function standingOf(
  { reports }: Group,
  { replicaId, hasReported }: Member,
): 'current' | 'behind' | 'down' {
  if (!hasReported) return 'down';
  return reports.get(replicaId)?.isCurrent ? 'current' : 'behind';
}

function riskOf(group: Group, stopped: ReplicaId, members: Members): string {
  if (group.members === undefined) return 'has no leader that tells its voters; wait for one';
  const others = votersOf(group.members).filter((id) => id !== stopped);
  const answering = [...members.values()]
    .filter(({ replicaId, hasReported }) => others.includes(replicaId) && hasReported)
    .map(({ nodeId }) => nodeId);
  const problems = others.flatMap((id) => {
    const member = members.get(id);
    if (member === undefined) return 'a lost replica is not replaced yet';
    const standing = standingOf(group, member);
    if (standing === 'down') return `${member.nodeId} does not answer`;
    if (standing === 'behind') return `${member.nodeId} has not caught up`;
    const unreachedIds = answering.filter((nodeId) => member.unreachedPeers?.includes(nodeId));
    return unreachedIds.map((nodeId) => `${member.nodeId} does not reach ${nodeId}`);
  });
  return problems.length === 0
    ? 'has fewer than three voters; add some, or accept a pause'
    : `would have no majority: ${problems.join(', ')}`;
}
