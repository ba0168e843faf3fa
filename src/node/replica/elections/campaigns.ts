// Paces thousands of elections, so that they do not block the node until its peers give up on it.
// Also avoids split votes. A node is "crowded" if it has more than 256 partitions.

import { campaign, isCampaignDue, restartElectionTimer, stepDown } from '../../../raft/raft.ts';
import type { StorageAppend } from '../../../raft/ready.ts';
import { breakTie } from '../../../raft/ties.ts';
import type { Message, RequestVote, RequestVoteResponse } from '../../../raft/types.ts';
import { isCrowded } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { guard, markDirty, sendMessage, stepPartition } from '../turns.ts';
import { delayNextCampaign } from './timeouts.ts';

/** Campaigns that the timers of the application's partitions start in one tick. */
export const campaignsMax = 128;
/**
 * The campaigns per tick on a node that has many partitions and hears no peer, where only a sole
 * voter can win.
 */
export const lonelyCampaignsMax = 8;

/**
 * Lets a partition whose election timeout has expired queue for its campaign. It needs no timer
 * until then.
 */
export function queueCampaign(replicas: Replicas, partition: Partition): void {
  if (partition.electionTiming.isQueued) return;
  partition.electionTiming.isQueued = true;
  replicas.campaigners.push(partition);
}

/**
 * The partitions that campaign in this tick: first those of `urgent`, in which callers wait, then
 * those of the queue.
 */
export function nextCampaigns(replicas: Replicas, urgent: Partition[]): Set<Partition> {
  const exchanges = [...replicas.quiescence.pulseExchanges.values()];
  const isIsolated = exchanges.length > 0 && exchanges.every(({ state }) => state === 'down');
  const countMax = isIsolated && isCrowded(replicas) ? lonelyCampaignsMax : campaignsMax;
  const next = new Set<Partition>();
  for (const waiting of [urgent, replicas.campaigners]) {
    while (waiting.length > 0 && next.size < countMax) {
      const doAllFit = next.size + waiting.length <= countMax;
      for (const partition of doAllFit ? waiting.splice(0) : [takeRandom(replicas, waiting)]) {
        if (waiting !== urgent) partition.electionTiming.isQueued = false;
        // Another replica may have campaigned meanwhile.
        if (isCampaignDue(partition.raft)) next.add(partition);
      }
    }
  }
  return next;
}

/**
 * Does what `breakTie` decides about a request that has crossed this replica's own.
 * @returns whether the request is still to be answered
 */
export function meetCompetitor(
  replicas: Replicas,
  partition: Partition,
  request: RequestVote,
): boolean {
  const { raft, id } = partition;
  const decision = breakTie(raft, request, isCrowded(replicas) ? id : undefined);
  if (decision === 'insist') {
    guard(replicas, partition, () => campaign(raft));
    markDirty(replicas, partition);
  } else if (decision === 'withdraw') {
    guard(replicas, partition, () => stepDown(raft));
  } else if (decision === 'yield') {
    guard(replicas, partition, () => restartElectionTimer(raft));
    delayNextCampaign(partition);
  }
  return decision !== 'insist';
}

/**
 * Takes the granted pre-votes out of a storage request that waits for a busy disk, and delivers
 * them now: a pre-vote need not be durable. Otherwise disks that finish together would let two
 * replicas campaign together.
 */
export function sendPreVotes(
  replicas: Replicas,
  partition: Partition,
  request: StorageAppend,
): StorageAppend {
  const { responses } = request;
  if (replicas.writer.busySinceMs === undefined || !responses.some(isGrantedPreVote))
    return request;
  replicas.onShortcut?.('preVoteHurried', partition.id);
  for (const vote of responses.filter(isGrantedPreVote)) {
    if (vote.to === partition.raft.id) stepPartition(replicas, partition, vote);
    else sendMessage(replicas, partition, vote);
  }
  markDirty(replicas, partition);
  return { ...request, responses: responses.filter((each) => !isGrantedPreVote(each)) };
}

function isGrantedPreVote(message: Message): message is RequestVoteResponse {
  return message.type === 'requestVoteResponse' && message.preVote && !message.rejected;
}

/**
 * Takes a random partition out of the list. In a fixed order, all nodes would campaign in the same
 * partitions.
 */
function takeRandom({ random }: Replicas, partitions: Partition[]): Partition {
  const at = random.below(partitions.length);
  const drawn = partitions[at] as Partition;
  partitions[at] = partitions.at(-1) as Partition;
  partitions.pop();
  return drawn;
}
