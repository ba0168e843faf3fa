// Gives a new partition its first leader without waiting for an election timeout. After a split, the source's leader usually
// leads it too. Otherwise one replica campaigns at once, and again while the others do not know the partition yet. If it
// fails, the usual timers take over.

import { campaign, inheritLeadership } from '../../../raft/raft.ts';
import type { Term } from '../../../raft/types.ts';
import { type Host, isLeading } from '../../host.ts';
import type { Partition } from '../state/partition.ts';
import { isDiskFull } from '../storage/queue.ts';
import { guard, markDirty } from '../turns.ts';
import type { Sides } from './range-machine.ts';

/** Called once the target's base is durable. @param term of the split's entry */
export function leadAfterSplit(host: Host, { source, target }: Sides, term: Term): void {
  if (!isLeading(host, source) || !mayLead(host)) return;
  // Only one process ever leads the source in that term, and it applies the split once.
  const isHeir = source.raft.currentTerm === term && target.raft.currentTerm === term;
  if (isHeir) guard(host, target, () => inheritLeadership(target.raft));
  else campaignEagerly(host, target);
  markDirty(host, target);
}

export function campaignEagerly(host: Host, partition: Partition): void {
  if (!mayLead(host)) return;
  host.mapWork.eager.set(partition, host.tickCount + host.settings.electionTicks);
  tryCampaign(host, partition);
}

/** Called at every tick. */
export function repeatCampaigns(host: Host): void {
  for (const [partition, untilTick] of host.mapWork.eager) {
    if (host.tickCount > untilTick || !tryCampaign(host, partition))
      host.mapWork.eager.delete(partition);
  }
}

function mayLead({ state, settings }: Host): boolean {
  return state === 'running' && settings.electionPriority > 0;
}

function tryCampaign(host: Host, partition: Partition): boolean {
  const { raft } = partition;
  if (raft.leader !== undefined || raft.votedFor !== undefined || isDiskFull(host)) return false;
  guard(host, partition, () => campaign(raft));
  markDirty(host, partition);
  return true;
}
