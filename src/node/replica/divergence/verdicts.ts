// Handles the result of a check whether the replicas of a partition have diverged. Each replica
// computes a digest of its state at one log index. The leader then sends them all the verdict: the
// nodes, in groups with equal digests. One group means agreement, and several mean a difference. A
// replica remembers an agreement, and reports a difference until a later comparison of the same
// nodes finds none.

import { type Codec, list, nothing, optional, record, text, whole } from '../../../base/codec.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { Topic } from '../../peers/index.ts';
import { nodesOf } from '../../peers/index.ts';
import type { Verdict } from '../../shared/index.ts';
import { observeMassEvent } from '../mass-events.ts';
import type { Replicas } from '../state/context.ts';
import { comparisonsOf, type ReplicaComparisons } from '../state/divergence.ts';
import { hasReplica, type Partition } from '../state/partition.ts';

export const verdictFields: { readonly [Name in keyof Verdict]: Codec<Verdict[Name]> } = {
  partitionId: whole,
  index: whole,
  groups: list(list(text, memberCountMax), memberCountMax),
  agreedIndex: optional(whole),
  path: optional(text),
};

export const verdictTopic: Topic<Verdict, void, Replicas> = {
  name: 'comparison.verdict',
  callLimit: 'comparison',
  request: record<Verdict>(verdictFields),
  response: nothing,
  isReadOnly: true,
  answer: noteVerdict,
};

/** The nodes that have a replica, as far as this one knows. */
export function replicaNodes(replicas: Replicas, { raft }: Partition): NodeId[] {
  return nodesOf(replicas.peers, [...raft.progress.keys()]);
}

/** Whether both verdicts have the same groups, in any order. */
export function areAlike(one: Pick<Verdict, 'groups'>, other: Verdict | undefined): boolean {
  const shown = ({ groups }: Pick<Verdict, 'groups'>): string =>
    groups.map(String).sort().join(' ');
  return other !== undefined && shown(one) === shown(other);
}

/** The present differences and failed digests of this node's replicas. */
export function troubledReplicas(replicas: Replicas): [Partition, ReplicaComparisons][] {
  const troubled: [Partition, ReplicaComparisons][] = [];
  for (const [id, comparisonState] of replicas.comparisons.replicas) {
    const partition = replicas.partitions.get(id);
    if (partition === undefined || !hasReplica(partition)) continue;
    // A difference ends when the replicas of all groups but one have been removed.
    if (
      comparisonState.difference !== undefined &&
      groupsLeft(replicas, partition, comparisonState.difference).length < 2
    )
      endDifference(partition, comparisonState);
    if ((comparisonState.difference ?? comparisonState.failure) !== undefined)
      troubled.push([partition, comparisonState]);
  }
  return troubled;
}

function endDifference({ outcomes }: Partition, comparisonState: ReplicaComparisons): void {
  comparisonState.difference = undefined;
  // The verdict on the next difference may arrive before its outcomes, which must count again.
  if (outcomes !== undefined) outcomes.isErratic = false;
}

function groupsLeft(replicas: Replicas, partition: Partition, { groups }: Verdict): NodeId[][] {
  const members = replicaNodes(replicas, partition);
  return groups
    .map((group) => group.filter((nodeId) => members.includes(nodeId)))
    .filter((group) => group.length > 0);
}

function noteVerdict(replicas: Replicas, verdict: Verdict): void {
  const { partitionId, index, groups } = verdict;
  const partition = replicas.partitions.get(partitionId);
  if (partition === undefined) return;
  const comparisonState = comparisonsOf(replicas.comparisons, partitionId);
  // Two comparisons may end in another order than they began.
  if (index < comparisonState.comparedIndex) return;
  comparisonState.comparedIndex = index;
  const compared = groups.flat();
  if (compared.length < 2) return;
  comparisonState.last = verdict;
  const { difference } = comparisonState;
  replicas.comparisons.counts[groups.length === 1 ? 'equal' : 'different'] += 1;
  if (groups.length > 1) {
    comparisonState.difference = verdict;
    const fields = { ...verdict };
    if (!areAlike(verdict, difference))
      observeMassEvent(replicas, { level: 'error', name: 'replicas-differ', fields });
    return;
  }
  // An agreement clears an earlier difference only if each of its groups took part. Otherwise the
  // replica that differs may simply not have answered.
  const isUnanswered = (group: readonly NodeId[]): boolean =>
    !group.some((nodeId) => compared.includes(nodeId));
  if (difference !== undefined && groupsLeft(replicas, partition, difference).some(isUnanswered))
    return;
  comparisonState.agreedIndex = index;
  endDifference(partition, comparisonState);
  const fields = { partitionId, index };
  if (difference !== undefined)
    observeMassEvent(replicas, { level: 'info', name: 'replicas-agree', fields });
}
