// Elects the first leader of a new partition without waiting for an election timeout. One replica campaigns at once, and
// again while the others do not know the partition yet. If it fails, the usual timers take over.

import { campaign } from '../../raft/raft.ts';
import type { Host } from '../host.ts';
import type { Partition } from '../partition.ts';
import { isDiskFull } from '../storage/storage-queue.ts';
import { guard, markDirty } from '../turns.ts';

export function campaignEagerly(host: Host, partition: Partition): void {
  if (host.state !== 'running' || host.settings.electionPriority === 0) return;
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

function tryCampaign(host: Host, partition: Partition): boolean {
  const { raft } = partition;
  if (raft.leader !== undefined || raft.votedFor !== undefined || isDiskFull(host)) return false;
  guard(host, partition, () => campaign(raft));
  markDirty(host, partition);
  return true;
}
