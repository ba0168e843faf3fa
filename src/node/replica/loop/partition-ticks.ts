// What a tick does for the partitions. It visits only the watched ones: whatever touches a partition makes it watched, and
// it stays so while its core needs ticks or a caller has a deadline.

import { forgetLeader, hasReady, isCampaignDue, shrink, tick } from '../../../raft/raft.ts';
import { advanceReadmissions } from '../../control/members/readmission.ts';
import { type Host, hearsLeader, isCrowded, nowMs } from '../../host.ts';
import { noteUnwatched } from '../../services/diagnosis/history.ts';
import { cannotStore, needsSurvey } from '../lag/lagging.ts';
import { expireLeaderWaits, repeatHandOver } from '../leadership/leadership.ts';
import { timedOut } from '../proposals/errors.ts';
import { expireProposals } from '../proposals/proposals.ts';
import { awaitsPromise } from '../reads/promises.ts';
import { sweepReads } from '../reads/reads.ts';
import { isLagging } from '../state/lag.ts';
import { hasReplica, type Partition } from '../state/partition.ts';
import { isQueueFull } from '../storage/queue.ts';
import { nextCampaigns, queueCampaign } from '../ticks/campaigns.ts';
import { reviewSleep } from '../ticks/sleeping.ts';
import { guard, markDirty, watch } from '../turns.ts';

/** Gives a tick to the cores that are awake. */
export function tickPartitions(host: Host): void {
  const wanted: Partition[] = [];
  for (const partition of host.watched) {
    reviewSleep(host, partition);
    if (!takesTick(host, partition)) continue;
    if (!isCampaignDue(partition.raft)) tickCore(host, partition);
    else if (!canVote(host, partition)) giveUpLeader(host, partition);
    else if (partition.id === 0) tickCore(host, partition);
    else if (hasCallers(partition)) wanted.push(partition);
    else queueCampaign(host, partition);
  }
  for (const partition of nextCampaigns(host, wanted)) {
    watch(host, partition);
    if (takesTick(host, partition) && canVote(host, partition)) tickCore(host, partition);
  }
  if (host.tickCount % host.settings.electionTicks !== 0) return;
  for (const partition of host.watched) {
    guard(host, partition, () => advanceReadmissions(host, partition));
    partition.pages.clearIfUnused();
  }
}

/** Expires the deadlines of callers, and stops watching the partitions that need no timer. */
export function sweepPartitions(host: Host): void {
  for (const partition of host.watched) {
    if (hasCallers(partition)) {
      expireProposals(host, partition);
      sweepReads(host, partition);
      expireLeaderWaits(host, partition);
      partition.membership.waits.expire(nowMs(host), () => timedOut(partition));
    } else if (!needsTimer(host, partition)) {
      partition.quiet.isWatched = false;
      host.watched.delete(partition);
      noteUnwatched(host, partition);
      if (isCrowded(host) && partition.stopped === undefined) shrink(partition.raft);
    }
  }
}

function takesTick(host: Host, partition: Partition): boolean {
  if (partition.quiet.sleep !== undefined || partition.stopped !== undefined) return false;
  return !awaitsPromise(host, partition);
}

/** A campaign starts with a durable vote for the own replica, so there is none while the disk cannot store it. */
function canVote(host: Host, partition: Partition): boolean {
  return !cannotStore(host) && !isQueueFull(host, partition);
}

/** A replica that cannot campaign must not look led either. */
function giveUpLeader(host: Host, partition: Partition): void {
  if (partition.raft.leader === undefined) return;
  guard(host, partition, () => forgetLeader(partition.raft));
  markDirty(host, partition);
}

function tickCore(host: Host, partition: Partition): void {
  guard(host, partition, () => {
    tick(partition.raft);
    repeatHandOver(host, partition);
    if (hasReady(partition.raft)) markDirty(host, partition);
  });
}

function hasCallers({ proposals, reads, leadership, membership }: Partition): boolean {
  if (proposals.entries > 0 || reads.queued.length > 0 || reads.rounds.length > 0) return true;
  return leadership.waits.length > 0 || membership.waits.length > 0;
}

function needsTimer(host: Host, partition: Partition): boolean {
  const { raft, quiet, machine, ranging } = partition;
  // Its partners have yet to be told.
  if (partition.stopped !== undefined) return quiet.sleep !== undefined;
  if (hasReplica(partition) ? needsSurvey(partition) : isLagging(partition)) return true;
  const isWaiting = quiet.sleep !== undefined || (quiet.isQueued && isCampaignDue(raft));
  if (!isWaiting && hasReplica(partition)) return true;
  if (host.dirty.has(partition) || !partition.pages.isEmpty()) return true;
  if (isWaiting) return false;
  // Without a replica: it must stop looking led, and `ranges/releasing.ts` must find what it can free.
  if (hearsLeader(host, { raft })) return true;
  return raft.log.lastIndex > 0 && machine?.snapshot !== undefined && !ranging.applied.isReleased;
}
