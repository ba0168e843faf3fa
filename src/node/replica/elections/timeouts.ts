// Lengthens a replica's election timeout while it waits for a node that could be stalled now. The
// decision is made anew at every tick, so nothing that is over delays an election. To Raft, a
// longer timeout is a slower clock, so safety does not depend on anything here.
// docs/internals/raft.md#the-election-timeout-adapts has the reasons, and `timeout-verdict.ts`
// the rules.

import { assert } from '../../../base/assert.ts';
import { campaign, repeatVoteRequests, scaleElectionTimeout } from '../../../raft/raft.ts';
import { type ReplicaId, Role } from '../../../raft/types.ts';
import { isTakingPart, peerOfReplica } from '../../peers/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { guard, markDirty } from '../turns.ts';
import { noteDelay, timeoutLimits } from './delays.ts';
import {
  campaignVerdict,
  type ElectionFacts,
  hasSlowQuorum,
  timeoutVerdict,
} from './timeout-verdict.ts';

/** Made once for all partitions of a tick. */
export function electionFactsOf(replicas: Replicas): ElectionFacts {
  const { settings, node, ownStalls, peers } = replicas;
  return {
    settings,
    node,
    lastStall: ownStalls.last,
    lastSeenTickOf(id) {
      const peer = peerOfReplica(peers, id);
      return isTakingPart(peer) ? peer.lastSeenTick : undefined;
    },
    hears: (id) => hears(replicas, id),
  };
}

/** Gives a core its present timeout. Called before each of its ticks. */
export function adaptTimeout(replicas: Replicas, partition: Partition, facts: ElectionFacts): void {
  const { raft, electionTiming } = partition;
  if (raft.role === Role.candidate) continueCampaign(replicas, partition, facts);
  if (hasSlowQuorum(facts, raft)) noteDelay(facts, electionTiming.slowQuorum, raft.electionElapsed);
  const scale = timeoutVerdict(facts, raft, electionTiming);
  assert(scale <= timeoutLimits.scaleMax, 'the election timeout is bounded');
  if (scale !== raft.electionScale)
    guard(replicas, partition, () => scaleElectionTimeout(raft, scale));
}

function continueCampaign(replicas: Replicas, partition: Partition, facts: ElectionFacts): void {
  const { raft, electionTiming: timing } = partition;
  const { tickCount } = replicas.node;
  if (timing.campaignTerm !== raft.currentTerm) {
    timing.campaignTerm = raft.currentTerm;
    timing.campaignSinceTick = tickCount - 1;
  }
  // As the leader, it will wait as long for the first answers to its heartbeats.
  noteDelay(facts, timing.slowQuorum, tickCount - timing.campaignSinceTick);
  const verdict = campaignVerdict(facts, raft, timing);
  if (verdict === 'wait') return;
  guard(replicas, partition, () =>
    verdict === 'restart' ? campaign(raft) : repeatVoteRequests(raft),
  );
  markDirty(replicas, partition);
}

/** Whether this node and the replica's hear each other. */
export function hears(replicas: Replicas, id: ReplicaId): boolean {
  return replicas.quiescence.pulseExchanges.get(id)?.state === 'up';
}

/** Lets the other replicas campaign before this one. */
export function delayNextCampaign({ electionTiming, raft }: Partition): void {
  electionTiming.yieldingTerm = raft.currentTerm;
}
