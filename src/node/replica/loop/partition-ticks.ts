// What a tick of the node's timer does for the partitions: it ticks their Raft cores, and expires
// the deadlines of their callers. A node may have thousands of partitions, so two things save work:
//
// - An idle partition sleeps (`quiescence.sleep`): its core gets no ticks, so it sends no
//   heartbeats and starts no elections. A tick visits only the watched partitions. Whatever touches
//   a partition makes it watched, and it stays so while its core needs ticks or a caller has a
//   deadline.
// - Only a limited number of campaigns begin in one tick. The other partitions wait in a queue
//   (`electionTiming.isQueued`).

import { forgetLeader, hasReady, isCampaignDue, shrink, tick } from '../../../raft/raft.ts';
import { nowMs, systemTypes } from '../../shared/index.ts';
import { nextCampaigns, queueCampaign } from '../elections/campaigns.ts';
import { adaptTimeout, electionFactsOf } from '../elections/timeouts.ts';
import { cannotStore, needsLagCheck } from '../lag/lagging-replica.ts';
import { expireLeaderWaits } from '../leadership/leadership.ts';
import { advanceReadmissions, noteCommitIndex } from '../membership/readmission-leader.ts';
import { proposalTimedOut } from '../proposals/errors.ts';
import { expireProposals } from '../proposals/proposals.ts';
import { awaitsPromise } from '../reads/promises.ts';
import { sweepReads } from '../reads/reads.ts';
import { hearsLeader, isCrowded } from '../replicas.ts';
import { reviewSleep } from '../sleep/sleeping.ts';
import type { Replicas } from '../state/context.ts';
import { isLagging } from '../state/lag.ts';
import { hasReplica, lacksCommandRules, type Partition } from '../state/partition.ts';
import { isQueueFull } from '../storage/queue.ts';
import { guard, markDirty, unwatch, watch } from '../turns.ts';

/** Gives a tick to the cores that are awake. */
export function tickPartitions(replicas: Replicas): void {
  const urgentCampaigns: Partition[] = [];
  const electionFacts = electionFactsOf(replicas);
  for (const partition of replicas.turns.tickedPartitions) {
    // A leader that falls asleep first notes its commit index, which learners must reach.
    if (reviewSleep(replicas, partition)) noteCommitIndex(partition);
    if (!takesTick(replicas, partition)) continue;
    adaptTimeout(replicas, partition, electionFacts);
    // A tick that would start a campaign is put off, except in partition 0. Below, `nextCampaigns`
    // picks those that may campaign now, beginning with the partitions in which callers wait.
    if (!isCampaignDue(partition.raft)) tickCore(replicas, partition);
    else if (!canVote(replicas, partition)) forgetSilentLeader(replicas, partition);
    else if (partition.id === 0) tickCore(replicas, partition);
    else if (hasCallers(partition)) urgentCampaigns.push(partition);
    else queueCampaign(replicas, partition);
  }
  for (const partition of nextCampaigns(replicas, urgentCampaigns)) {
    watch(replicas, partition);
    if (takesTick(replicas, partition) && canVote(replicas, partition))
      tickCore(replicas, partition);
  }
  if (replicas.node.tickCount % replicas.settings.electionTicks !== 0) return;
  for (const partition of replicas.turns.tickedPartitions) {
    guard(replicas, partition, () => advanceReadmissions(replicas, partition));
    partition.pages.clearIfUnused();
  }
}

/** Expires the deadlines of callers, and stops watching the partitions that need no timer. */
export function sweepPartitions(replicas: Replicas): void {
  const { turns } = replicas;
  turns.writingCount = 0;
  for (const partition of turns.tickedPartitions) {
    if (partition.proposals.entries > 0) turns.writingCount += 1;
    if (hasCallers(partition)) {
      expireProposals(replicas, partition);
      // A change that waits for its voters gets its verdict in time, even if the leader sleeps. So
      // does a command that waits for a founder.
      const [first] = partition.proposals.queue;
      if (first?.systemType === systemTypes.membership || (first && lacksCommandRules(partition)))
        markDirty(replicas, partition);
      sweepReads(replicas, partition);
      expireLeaderWaits(replicas, partition);
      partition.membership.waits.expire(nowMs(replicas), () => proposalTimedOut(partition));
    } else if (!needsTimer(replicas, partition)) {
      unwatch(replicas, partition);
      replicas.owner.onUnwatched(partition);
      if (isCrowded(replicas) && partition.stopError === undefined) shrink(partition.raft);
    }
  }
}

function takesTick(replicas: Replicas, partition: Partition): boolean {
  if (partition.quiescence.sleep !== undefined || partition.stopError !== undefined) return false;
  // A replica that has promised a leader lease cannot win an election yet, so its timer waits.
  return !awaitsPromise(replicas, partition);
}

/**
 * A campaign starts with a durable vote for the own replica, so no campaign starts while the disk
 * cannot store the vote.
 */
function canVote(replicas: Replicas, partition: Partition): boolean {
  return !cannotStore(replicas) && !isQueueFull(replicas, partition);
}

/** A replica that cannot campaign must not go on naming a leader that is silent. */
function forgetSilentLeader(replicas: Replicas, partition: Partition): void {
  if (partition.raft.leader === undefined) return;
  guard(replicas, partition, () => forgetLeader(partition.raft));
  markDirty(replicas, partition);
}

function tickCore(replicas: Replicas, partition: Partition): void {
  guard(replicas, partition, () => {
    tick(partition.raft);
    if (hasReady(partition.raft)) markDirty(replicas, partition);
  });
}

function hasCallers({ proposals, reads, leadership, membership }: Partition): boolean {
  if (proposals.entries > 0 || reads.queued.length > 0 || reads.rounds.length > 0) return true;
  return leadership.waits.length > 0 || membership.waits.length > 0;
}

function needsTimer(replicas: Replicas, partition: Partition): boolean {
  const { raft, quiescence, electionTiming, machine, keyRange } = partition;
  // A replica that has stopped while asleep (`sleep/sleeping.ts`) has yet to tell its peers.
  if (partition.stopError !== undefined) return quiescence.sleep !== undefined;
  if (hasReplica(partition) ? needsLagCheck(partition) : isLagging(partition)) return true;
  const isWaiting =
    quiescence.sleep !== undefined || (electionTiming.isQueued && isCampaignDue(raft));
  if (!isWaiting && hasReplica(partition)) return true;
  if (replicas.turns.dirty.has(partition) || !partition.pages.isEmpty()) return true;
  if (isWaiting) return false;
  // A partition without a replica needs ticks until it has forgotten its leader, and until
  // `control/partitions/strays.ts` has found its data.
  if (hearsLeader(replicas, { raft })) return true;
  return raft.log.lastIndex > 0 && machine?.snapshot !== undefined && !keyRange.applied.isEmptied;
}
