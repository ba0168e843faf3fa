// Gives a new partition its first leader without waiting for an election timeout. After a split,
// the leader of the split partition (the source) usually leads the new one (the target) too.
// Otherwise one replica campaigns at once, and again while the others do not know the partition
// yet. If that replica fails, the usual timers take over.

import { campaign, inheritLeadership } from '../../../raft/raft.ts';
import type { Term } from '../../../raft/types.ts';
import { isLeading } from '../replicas.ts';
import type { SourceAndTarget } from '../snapshots/range-machine.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { isDiskFull } from '../storage/queue.ts';
import { guard, markDirty } from '../turns.ts';

/** Called once the start of the target's log is durable. @param term of the split's entry */
export function leadAfterSplit(
  replicas: Replicas,
  { source, target }: SourceAndTarget,
  term: Term,
): void {
  if (!isLeading(replicas, source) || !mayLead(replicas)) return;
  // Only one process ever leads the source in the split's term, and that process applies the split
  // once.
  const mayInherit = source.raft.currentTerm === term && target.raft.currentTerm === term;
  if (mayInherit) guard(replicas, target, () => inheritLeadership(target.raft));
  else campaignEagerly(replicas, target);
  markDirty(replicas, target);
}

export function campaignEagerly(replicas: Replicas, partition: Partition): void {
  if (!mayLead(replicas)) return;
  replicas.ranges.immediateCampaigns.set(
    partition,
    replicas.node.tickCount + replicas.settings.electionTicks,
  );
  tryCampaign(replicas, partition);
}

/** Called at every tick. */
export function repeatCampaigns(replicas: Replicas): void {
  for (const [partition, untilTick] of replicas.ranges.immediateCampaigns) {
    if (replicas.node.tickCount > untilTick || !tryCampaign(replicas, partition))
      replicas.ranges.immediateCampaigns.delete(partition);
  }
}

function mayLead({ settings, node: { state } }: Replicas): boolean {
  return state === 'running' && settings.electionPriority > 0;
}

function tryCampaign(replicas: Replicas, partition: Partition): boolean {
  const { raft } = partition;
  if (raft.leader !== undefined || raft.votedFor !== undefined || isDiskFull(replicas))
    return false;
  guard(replicas, partition, () => campaign(raft));
  markDirty(replicas, partition);
  return true;
}
