// Paces thousands of elections, so that they do not block the node until its peers give up on it.
// Also avoids split votes: among so many partitions, some would have several in a row. A node is
// "crowded" if it has more than 256 partitions.

import { lastTerm } from '../../../raft/log.ts';
import { campaign, isCampaignDue } from '../../../raft/raft.ts';
import type { StorageAppend } from '../../../raft/ready.ts';
import {
  type Message,
  type RequestVote,
  type RequestVoteResponse,
  Role,
} from '../../../raft/types.ts';
import { isCrowded } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { guard, markDirty, sendMessage, stepPartition } from '../turns.ts';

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
  if (partition.quiescence.isQueued) return;
  partition.quiescence.isQueued = true;
  replicas.quiescence.campaigners.push(partition);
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
  for (const waiting of [urgent, replicas.quiescence.campaigners]) {
    while (waiting.length > 0 && next.size < countMax) {
      const doAllFit = next.size + waiting.length <= countMax;
      for (const partition of doAllFit ? waiting.splice(0) : [takeRandom(replicas, waiting)]) {
        if (waiting !== urgent) partition.quiescence.isQueued = false;
        // Another replica may have campaigned meanwhile.
        if (isCampaignDue(partition.raft)) next.add(partition);
      }
    }
  }
  return next;
}

/**
 * Breaks a tie between two pre-candidates with equal logs, whose requests for a pre-vote have
 * crossed. If each granted the other's request, both would campaign, and might split the vote. So
 * on a crowded node, one of the two (see `outranks`) repeats its own request instead of answering,
 * and wins.
 * @returns whether this replica did, so that the peer's request is to be dropped
 */
export function tryOutbid(replicas: Replicas, partition: Partition, request: RequestVote): boolean {
  if (!outranks(replicas, partition, request)) return false;
  guard(replicas, partition, () => campaign(partition.raft));
  markDirty(replicas, partition);
  return true;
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
 * Whether this replica wins the tie: the lower replica id does in even partitions, else the higher.
 */
function outranks(replicas: Replicas, { id, raft }: Partition, request: RequestVote): boolean {
  if (!isCrowded(replicas) || !request.preVote || raft.role !== Role.preCandidate) return false;
  // A replica that cannot win must not block the other for ever.
  if (2 * raft.electionElapsed >= replicas.settings.electionTicks) return false;
  const { term, lastLogIndex, lastLogTerm, from } = request;
  const isEqual = lastLogIndex === raft.log.lastIndex && lastLogTerm === lastTerm(raft.log);
  return (
    isEqual && term === raft.currentTerm + 1 && (id % 2 === 0 ? raft.id < from : raft.id > from)
  );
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
