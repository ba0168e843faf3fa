// Gets thousands of elections done. They are paced, so that they do not block the node until its peers give up on it. And
// split votes are avoided: among so many, some partition would have several in a row.

import { lastTerm } from '../../raft/log.ts';
import { type RequestVote, Role } from '../../raft/types.ts';
import { type Host, isCrowded } from '../host.ts';
import type { Partition } from '../partition.ts';

/** Campaigns that the timers of the application's partitions start in one tick. */
export const campaignsMax = 128;

/** Which of the partitions whose timeouts are over campaign in this tick. Those in which callers wait (`wanted`) go first. */
export function nextCampaigns(
  host: Host,
  { wanted, others }: { readonly wanted: Partition[]; readonly others: Partition[] },
): Partition[] {
  const first = drawn(host, wanted, campaignsMax);
  return [...first, ...drawn(host, others, campaignsMax - first.length)];
}

/**
 * Whether to drop a request for a pre-vote that has crossed this replica's own. Of two with equal logs, only one does, and
 * wins. The time limit keeps a replica that cannot win from blocking the other.
 */
export function outranks(host: Host, { id, raft }: Partition, request: RequestVote): boolean {
  if (!isCrowded(host) || !request.preVote || raft.role !== Role.preCandidate) return false;
  if (2 * raft.electionElapsed >= host.settings.electionTicks) return false;
  const { term, lastLogIndex, lastLogTerm, from } = request;
  const isEqual = lastLogIndex === raft.log.lastIndex && lastLogTerm === lastTerm(raft.log);
  return (
    isEqual && term === raft.currentTerm + 1 && (id % 2 === 0 ? raft.id < from : raft.id > from)
  );
}

/** Takes up to `count` out of `partitions`. At random, or all nodes would campaign in the same ones. */
function drawn({ random }: Host, partitions: Partition[], count: number): Partition[] {
  if (partitions.length <= count) return partitions;
  const draw = (): Partition[] => partitions.splice(random.below(partitions.length), 1);
  return Array.from({ length: count }, draw).flat();
}
