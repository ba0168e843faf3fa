// A replica of priority 0 does not campaign, but must refuse its vote to a shorter log (§5.4.1). If
// no other voter can win without that vote, the partition would stay without a leader. So the
// replica stands in: it campaigns, and as the leader hands over to a voter that may lead. Any
// voter may campaign at any time, so safety does not depend on anything here.

import { campaignTicks, hearsFromLeader } from '../../../raft/election.ts';
import { isUpToDate } from '../../../raft/log.ts';
import { votersOf } from '../../../raft/membership.ts';
import { isQuorum } from '../../../raft/quorum.ts';
import { campaign, restartElectionTimer } from '../../../raft/raft.ts';
import { priorityMax } from '../../../raft/state.ts';
import { type PeerMessage, type ReplicaId, Role } from '../../../raft/types.ts';
import { hears } from '../elections/timeouts.ts';
import type { Replicas } from '../state/context.ts';
import type { StandIn } from '../state/leadership.ts';
import type { Partition } from '../state/partition.ts';
import { guard, markDirty } from '../turns.ts';
import { tryTransfer } from './handing-over.ts';
import { priorityOf, transferCandidates } from './successors.ts';

/** Within so many election timeouts, a voter of any other priority has campaigned. */
const patienceElections = priorityMax + 1;
/** Writes wait during a transfer, so the time between failed ones doubles up to this. */
const pauseElectionsMax = 64;

/** Called on a node of priority 0 with each message, before the core gets it. */
export function noteForStandIn(
  { standIns, node }: Replicas,
  partition: Partition,
  message: PeerMessage,
): void {
  const { raft } = partition;
  // A leadership that was transferred is meant to stay.
  if (message.type === 'timeoutNow' && message.term >= raft.currentTerm) standIns.delete(partition);
  if (message.type !== 'requestVote' || raft.role === Role.leader) return;
  if (isUpToDate(raft.log, { index: message.lastLogIndex, term: message.lastLogTerm })) return;
  const standIn = standIns.get(partition) ?? {
    refused: new Set(),
    resigned: undefined,
    sinceTick: node.tickCount,
    hasCampaigned: false,
    transferCount: 0,
  };
  standIns.set(partition, standIn);
  standIn.refused.add(message.from);
  if (message.leadershipTransfer) standIn.resigned = raft.leader;
}

/** Called at every tick. */
export function tickStandIns(replicas: Replicas): void {
  for (const [partition, standIn] of replicas.standIns) {
    const { raft, stopError, id } = partition;
    const isGone = stopError !== undefined || replicas.partitions.get(id) !== partition;
    if (!isGone && raft.role === Role.leader && standIn.hasCampaigned)
      handOver(replicas, partition, standIn);
    else if (isGone || raft.role === Role.leader || hearsFromLeader(raft))
      replicas.standIns.delete(partition);
    else if (isNeeded(replicas, partition, standIn)) {
      // Only a further refusal leads to another campaign.
      standIn.refused.clear();
      standIn.hasCampaigned = true;
      guard(replicas, partition, () => {
        restartElectionTimer(raft);
        campaign(raft);
      });
      markDirty(replicas, partition);
    }
  }
}

/**
 * Whether no other voter can win. That is certain if all that may campaign were refused, and need
 * this vote. A voter may also be heard and unable to take part, which only time shows.
 */
function isNeeded(replicas: Replicas, { raft }: Partition, standIn: StandIn): boolean {
  const { node, settings } = replicas;
  const { refused, resigned, sinceTick } = standIn;
  const isTimedOut = raft.electionElapsed >= campaignTicks(raft);
  if (refused.size === 0 || (raft.role === Role.candidate && !isTimedOut)) return false;
  if (isTimedOut && node.tickCount - sinceTick > patienceElections * settings.electionTicks)
    return true;
  const isPresent = (id: ReplicaId): boolean => id !== resigned && hears(replicas, id);
  const mayWin = (id: ReplicaId): boolean =>
    isPresent(id) && !refused.has(id) && priorityOf(replicas, id) !== 0;
  return !isQuorum(raft.confState, isPresent) && !votersOf(raft.confState).some(mayWin);
}

export function pauseTicksAfter({ settings }: Replicas, transferCount: number): number {
  return Math.min(2 ** transferCount, pauseElectionsMax) * settings.electionTicks;
}

function handOver(replicas: Replicas, partition: Partition, standIn: StandIn): void {
  const { node } = replicas;
  const { transferCount: attempt, sinceTick } = standIn;
  if (attempt > 0 && node.tickCount - sinceTick < pauseTicksAfter(replicas, attempt)) return;
  const candidates = transferCandidates(replicas, partition).filter(
    (id) => priorityOf(replicas, id) !== 0 && partition.raft.progress.get(id)?.state !== 'snapshot',
  );
  if (!tryTransfer(replicas, partition, { candidates, attempt })) return;
  standIn.transferCount += 1;
  standIn.sinceTick = node.tickCount;
}
