// Collects the log positions of all partition leaders, from which a backup takes its consistent
// recovery point (`cut.ts`). It makes one call to each node, which can also pause that node's
// appends. No Raft core gets a message, so no idle partition wakes.
//
// A node that believes itself the leader may have been deposed. So every replica reports its term,
// and a leader's answer counts only once a quorum of its voters has named the same term, as with a
// read index (Raft dissertation, section 6.4).

import { list, optional, record, whole } from '../base/codec.ts';
import { memberCountMax } from '../base/node-limits.ts';
import { partitionCountMax } from '../cluster/hash-ranges.ts';
import type { Api } from '../node/api/index.ts';
import { type BackupWork, backupCallLimits } from '../node/api/index.ts';
import { roundTripLimits } from '../node/control/index.ts';
import { connectedIds, type Topic, tryCallPeer } from '../node/peers/index.ts';
import type { Partition } from '../node/replica/index.ts';
import { isAtVersion, isFenced, pauseAppending, resumeAppending } from '../node/replica/index.ts';
import type { PartitionId } from '../ports/wal.ts';
import { type VoterSets, voteResult } from '../raft/quorum.ts';
import { hasCommittedInTerm } from '../raft/read-index.ts';
import { type LogIndex, type ReplicaId, Role, type Term } from '../raft/types.ts';

/** What a leader that has committed an entry of its term says of its log. */
export interface LeaderPosition extends VoterSets {
  readonly term: Term;
  readonly commitIndex: LogIndex;
  readonly lastIndex: LogIndex;
  /**
   * The version of the range at `commitIndex`, and for partition 0 that of the map; undefined while
   * it may be changing.
   */
  readonly version: number | undefined;
}

export type LeaderPositions = ReadonlyMap<PartitionId, LeaderPosition>;

/** The report of a replica that knows a leader. Only the leader's own report has `lead`. */
interface ReplicaPosition {
  readonly partitionId: PartitionId;
  readonly replicaId: ReplicaId;
  readonly term: Term;
  readonly lead: LeaderPosition | undefined;
}

/**
 * The confirmed leaders of `ids`. Resolves as soon as all are known, so a slow node that leads
 * nothing delays nobody.
 *
 * @param pauseMs how long each node appends nothing; 0 ends a pause
 */
export function findLeads(
  work: BackupWork,
  ids: readonly PartitionId[],
  pauseMs: number,
): Promise<LeaderPositions> {
  const { control, peers, settings } = work.api;
  // Not with the caller's signal: the call that ends a pause must be sent in any case.
  const limits = roundTripLimits({
    control,
    limits: backupCallLimits({ ...work, signal: undefined }),
  });
  const positionsByPartition = new Map(ids.map((id): [PartitionId, ReplicaPosition[]] => [id, []]));
  const leads = new Map<PartitionId, LeaderPosition>();
  const { promise, resolve, reject } = Promise.withResolvers<LeaderPositions>();
  const addPositions = (positions: readonly ReplicaPosition[]): void => {
    for (const position of positions) {
      const known = positionsByPartition.get(position.partitionId);
      if (known === undefined || leads.has(position.partitionId)) continue;
      known.push(position);
      const lead = known.find((each) => each.lead && isConfirmed(each.lead, known))?.lead;
      if (lead !== undefined) leads.set(position.partitionId, lead);
    }
    if (leads.size === ids.length) resolve(leads);
  };
  const calls = [...connectedIds(peers), settings.nodeId].map((nodeId) =>
    tryCallPeer(peers, nodeId, { topic: positionsTopic, request: pauseMs, limits }).then(
      (positions) => positions && addPositions(positions),
    ),
  );
  Promise.all(calls).then(() => resolve(leads), reject);
  return promise;
}

function isConfirmed(lead: LeaderPosition, positions: readonly ReplicaPosition[]): boolean {
  const votes = new Map(positions.map(({ replicaId, term }) => [replicaId, term === lead.term]));
  return voteResult(lead, votes) === 'won';
}

/** During a readmission, a node has two replicas. */
const replicaIds = list(whole, 2 * memberCountMax);

/** The peer RPC that reports a node's positions. Its request is `pauseMs`, as in `findLeads`. */
export const positionsTopic: Topic<number, readonly ReplicaPosition[], Api> = {
  name: 'backup-positions',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: whole,
  response: list(
    record<ReplicaPosition>({
      partitionId: whole,
      replicaId: whole,
      term: whole,
      lead: optional(
        record<LeaderPosition>({
          term: whole,
          commitIndex: whole,
          lastIndex: whole,
          version: optional(whole),
          voters: replicaIds,
          votersOutgoing: replicaIds,
        }),
      ),
    }),
    // A node may still have partitions that have left the map.
    2 * partitionCountMax,
  ),
  answer(api, pauseMs) {
    const { replicas } = api;
    if (pauseMs > 0) pauseAppending(replicas, pauseMs);
    else resumeAppending(replicas);
    const positions: ReplicaPosition[] = [];
    for (const partition of replicas.partitions.values()) {
      const { id: replicaId, currentTerm: term, leader } = partition.raft;
      if (leader === undefined || partition.stopError !== undefined) continue;
      const lead = leaderPositionOf(api, partition);
      positions.push({ partitionId: partition.id, replicaId, term, lead });
    }
    return positions;
  },
};

function leaderPositionOf(api: Api, partition: Partition): LeaderPosition | undefined {
  const { raft } = partition;
  if (raft.role !== Role.leader || !hasCommittedInTerm(raft)) return undefined;
  const { commitIndex, lastIndex } = raft.log;
  const { voters, votersOutgoing } = raft.confState;
  const version = committedVersion(api, partition);
  const logPosition = { term: raft.currentTerm, commitIndex, lastIndex };
  return { ...logPosition, version, voters, votersOutgoing };
}

function committedVersion({ cluster, replicas }: Api, partition: Partition): number | undefined {
  const { id, raft, applyState, keyRange } = partition;
  if (id === 0)
    return applyState.lastApplied < raft.log.commitIndex ? undefined : cluster.map.version;
  // A leader is "fenced" while its range is not certain, for example because its log may hold a
  // split or merge that it has not applied yet.
  const { version } = keyRange.applied;
  return isAtVersion(partition, version) && !isFenced(replicas, partition) ? version : undefined;
}
