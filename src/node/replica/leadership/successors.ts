// Chooses who leads next, whatever the reason for the change. The caller knows which voters are
// fit for its reason. Of those, the ones that can answer at once come first, and then
// `electionPriority` decides.

import type { NodeId } from '../../../ports/transport.ts';
import { successors } from '../../../raft/raft.ts';
import type { LogIndex, ReplicaId } from '../../../raft/types.ts';
import { hasContact } from '../../peers/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';

/**
 * The first candidate with the highest priority, among those that have applied the log if there are
 * any. One whose priority is unknown ranks with the best.
 *
 * @param spread different numbers choose different candidates of the highest priority
 */
export function chooseSuccessor(
  replicas: Replicas,
  partition: Partition,
  candidates: readonly ReplicaId[],
  spread = 0,
): ReplicaId | undefined {
  const ready = candidates.filter((id) => !isUnready(replicas, partition, id));
  const fit = ready.length > 0 ? ready : candidates;
  const highest = Math.max(...fit.map((id) => priorityOf(replicas, id) ?? 1));
  const best = fit.filter((id) => (priorityOf(replicas, id) ?? highest) === highest);
  return best[spread % best.length];
}

/** Whether this leader knows that a follower has yet to restore a snapshot or apply the log. */
export function isUnready({ lag }: Replicas, partition: Partition, id: ReplicaId): boolean {
  return lag.unreadyPeers.get(id)?.neededIndexes.has(partition.id) === true;
}

/** `chooseSuccessor` for callers that know the candidates by their nodes. */
export function chooseSuccessorNode(
  replicas: Replicas,
  partition: Partition,
  candidates: readonly NodeId[],
  spread = 0,
): NodeId | undefined {
  const ids = candidates.flatMap((nodeId) => replicas.peers.replicaIds.get(nodeId) ?? []);
  return replicas.peers.nodeIds.get(chooseSuccessor(replicas, partition, ids, spread) ?? 0);
}

/**
 * The candidates for a transfer, the longest log first. There are none while the best one has yet
 * to answer. One that needs a snapshot would not catch up in time, so it counts only if all do.
 */
export function transferCandidates(replicas: Replicas, partition: Partition): ReplicaId[] {
  const { raft } = partition;
  const active = successors(raft);
  const best = chooseSuccessor(replicas, partition, answeringVoters(replicas, partition));
  if (best === undefined || !active.includes(best)) return [];
  const prompt = active.filter((id) => raft.progress.get(id)?.state !== 'snapshot');
  return prompt.length > 0 ? prompt : active;
}

/**
 * The other voters that answer this leader, and then those that are likely to: every quorum check
 * marks all as inactive, and a distant one needs longer to show that it is not.
 */
export function answeringVoters(
  { peers, settings }: Replicas,
  { raft, quiescence }: Partition,
): ReplicaId[] {
  // During a readmission, the group also has the member's former replica id, which has no node.
  const active = successors(raft).filter((id) => peers.nodeIds.has(id));
  if (quiescence.sleep !== undefined || 2 * raft.electionElapsed >= settings.electionTicks)
    return active;
  const isAwaited = (id: ReplicaId): boolean =>
    !active.includes(id) && hasContact(peers, peers.nodeIds.get(id) ?? '');
  return [...active, ...raft.confState.voters.filter(isAwaited)];
}

/**
 * The candidates of a leader that cannot bring its successor up to date: those with the longest
 * log. A longer one of priority 0 does not count, for it campaigns if it must (`last-resort.ts`).
 */
export function withLongestLog(
  replicas: Replicas,
  candidates: readonly ReplicaId[],
  lastIndexOf: (id: ReplicaId) => LogIndex,
): ReplicaId[] {
  const willing = candidates.filter((id) => priorityOf(replicas, id) !== 0);
  const lastIndex = Math.max(...(willing.length > 0 ? willing : candidates).map(lastIndexOf));
  return candidates.filter((id) => lastIndexOf(id) >= lastIndex);
}

/** Undefined for a peer that was not heard, or whose release does not tell. */
export function priorityOf({ peers, settings }: Replicas, id: ReplicaId): number | undefined {
  const nodeId = peers.nodeIds.get(id);
  if (nodeId === settings.nodeId) return settings.electionPriority;
  return peers.table.get(nodeId ?? '')?.electionPriority;
}
