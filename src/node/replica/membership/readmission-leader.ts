// The leader's part in a readmission, in which a node that lost its disk rejoins under a new
// replica id. The leader proposes the next step (`readmission-step.ts`) when the returning replica
// has caught up.

import type { NodeId } from '../../../ports/transport.ts';
import { confChangeRefusal, proposeConfChange } from '../../../raft/raft.ts';
import { type ConfState, type LogIndex, type ReplicaId, Role } from '../../../raft/types.ts';
import { isConnected, nodesOf } from '../../peers/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { markDirty } from '../turns.ts';
import { isReturning, leftoverRemoval, nextReadmissionStep } from './readmission-step.ts';
import { probeVoters } from './working-majority.ts';

/** On the leader, takes the partition's next readmission step. Called once per election timeout. */
export function advanceReadmissions(replicas: Replicas, partition: Partition): void {
  const { raft } = partition;
  const committedBefore = partition.membership.readmissionCommitIndex;
  noteCommitIndex(partition);
  if (committedBefore === undefined || raft.role !== Role.leader) return;
  const isCaughtUp = (replica: ReplicaId): boolean =>
    hasCaughtUp(replicas, partition, replica, committedBefore);
  const change =
    leftoverRemoval(raft.confState, replicas.cluster.roster) ??
    nextReadmissionStep(raft.confState, replicas.peers.replicaIds.values(), isCaughtUp);
  if (change === undefined || confChangeRefusal(raft, change) !== undefined) return;
  if (probeVoters(replicas, partition, change)?.length !== 0) return;
  // If a change of leader drops this entry, the next leader proposes it again.
  proposeConfChange(raft, change);
  markDirty(replicas, partition);
}

/**
 * Notes the index that learners must reach in order to have caught up. A leader also notes it when
 * it goes idle and stops ticking.
 */
export function noteCommitIndex({ raft, membership }: Partition): void {
  membership.readmissionCommitIndex = raft.role === Role.leader ? raft.log.commitIndex : undefined;
}

/**
 * Whether a learner can become a voter without delaying writes: it is connected and has received,
 * within one election timeout, everything that was committed before (dissertation 4.2.1).
 */
export function hasCaughtUp(
  replicas: Replicas,
  { raft }: Partition,
  replica: ReplicaId,
  committedBefore: LogIndex,
): boolean {
  const progress = raft.progress.get(replica);
  const nodeId = replicas.peers.nodeIds.get(replica);
  if (progress === undefined || nodeId === undefined || !isConnected(replicas.peers, nodeId))
    return false;
  // A voter that does not know the present members could not be elected, nor tell whose votes it
  // needs.
  const neededIndex = Math.max(committedBefore, raft.confIndex);
  return progress.state === 'replicate' && progress.matchIndex >= neededIndex;
}

/** The nodes that are learners only until their readmission is complete. */
export function returningNodes(
  replicas: Replicas,
  conf: Pick<ConfState, 'voters' | 'learners'>,
): NodeId[] {
  const returning = [...replicas.peers.replicaIds.values()].filter((replica) =>
    isReturning(conf, replica),
  );
  return nodesOf(replicas.peers, returning);
}
