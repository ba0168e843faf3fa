// Hands the leadership to a voter whose log reaches further back, so that a slow or new member
// misses no entry. This concerns only partitions without a state machine, where a snapshot has no
// state and makes its receiver skip entries. Another voter may keep more than the leader, for a
// hold or because the leader has joined late. So before it sends a snapshot, the leader asks.

import { optional, whole } from '../../../base/codec.ts';
import { isKommanderError } from '../../../base/errors.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex, ReplicaId } from '../../../raft/types.ts';
import { type Topic, tryCallPeer } from '../../peers/index.ts';
import type { WaitLimits } from '../../shared/index.ts';
import { limitsOf, waited } from '../../shared/index.ts';
import { stopPartition } from '../failure.ts';
import { pageTopic } from '../feed/log-pages.ts';
import { submitTransfer } from '../leadership/leadership.ts';
import { chooseSuccessor } from '../leadership/successors.ts';
import { isLeading } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { LogSearch } from '../state/snapshots.ts';
import { lowestHold } from './retention.ts';

/**
 * Election timeouts that the leader waits for the answers of the voters, and again for each
 * transfer of the leadership.
 */
const waitElections = 2;

/**
 * Whether the leader must send no snapshot yet. It searches once for each term, member and missing
 * entry.
 */
export function seeksLongerLog(replicas: Replicas, partition: Partition): boolean {
  const { raft, machine, snapshots, namedLog } = partition;
  const need = machine === undefined ? highestNeed(partition) : undefined;
  if (need === undefined) return false;
  const isSlowIgnored = replicas.settings.logOnlyCompaction !== 'slowest' && namedLog === undefined;
  if (need.fromIndex > 1 && isSlowIgnored) return false;
  const last = snapshots.search;
  const isSameNeed = last?.replicaId === need.replicaId && last.fromIndex === need.fromIndex;
  if (isSameNeed && last.term === raft.currentTerm) return !last.isFinished;
  // Under constant compaction, each voter could find that another has the longer log.
  if (isSameNeed && last.hasHandedOver && !needsEntry(partition, need)) return false;
  const search = { ...need, term: raft.currentTerm, isFinished: false, hasHandedOver: false };
  snapshots.search = search;
  handOver(replicas, partition, search)
    .catch((error: unknown) => stopPartition(replicas, partition, error))
    .finally(() => {
      search.isFinished = true;
    });
  return true;
}

type Need = Pick<LogSearch, 'replicaId' | 'fromIndex'>;

/**
 * The highest entry that a member needs next and this log lacks. A voter that lacks this entry
 * lacks the lower ones too.
 */
function highestNeed({ raft: { progress, log } }: Partition): Need | undefined {
  let need: Need | undefined;
  for (const [replicaId, { nextIndex }] of progress)
    if (nextIndex <= log.compactedIndex && nextIndex > (need?.fromIndex ?? 0))
      need = { replicaId, fromIndex: nextIndex };
  return need;
}

/** Whether only the very next entry helps the member. Any other wants the longest log there is. */
function needsEntry({ namedLog }: Partition, { fromIndex }: Need): boolean {
  return fromIndex > 1 && namedLog === undefined;
}

/** Offers the leadership once to each voter with a longer log. */
async function handOver(
  replicas: Replicas,
  partition: Partition,
  search: LogSearch,
): Promise<void> {
  const { fromIndex: missingIndex, term } = search;
  let untried = await longerVoters(replicas, partition, search);
  while (untried.length > 0) {
    const successor = chooseSuccessor(replicas, partition, untried);
    untried = untried.filter((id) => id !== successor);
    const to = replicas.peers.nodeIds.get(successor ?? 0);
    if (to === undefined) continue;
    const isCurrent = isLeading(replicas, partition) && partition.raft.currentTerm === term;
    if (!isCurrent || replicas.node.state !== 'running') return;
    const fields = { partitionId: partition.id, to, missingIndex };
    search.hasHandedOver = true;
    try {
      await waited<NodeId>(waitLimits(replicas), (wait) =>
        submitTransfer(replicas, partition, to, wait),
      );
      replicas.observe({ level: 'info', name: 'longer-log-leads', fields });
      return;
    } catch (error) {
      if (!isKommanderError(error)) throw error;
      replicas.observe({
        level: 'warn',
        name: 'longer-log-not-leading',
        fields: { ...fields, error },
      });
    }
  }
}

/** The voters that could send the member the most, if that is more than this leader can. */
async function longerVoters(
  replicas: Replicas,
  partition: Partition,
  need: Need,
): Promise<ReplicaId[]> {
  const { confState, id: ownId, log } = partition.raft;
  const voters = confState.voters.filter((id) => id !== ownId && id !== need.replicaId);
  const indexes = await Promise.all(
    voters.map((id) => firstIndexOn(replicas, partition, id, need.fromIndex)),
  );
  const lowest = Math.min(...indexes);
  const isUseful = lowest <= (needsEntry(partition, need) ? need.fromIndex : log.compactedIndex);
  return isUseful ? voters.filter((_, at) => indexes[at] === lowest) : [];
}

/** The first entry from `fromIndex` on that a voter has; Infinity without an answer. */
async function firstIndexOn(
  replicas: Replicas,
  { id: partitionId, namedLog }: Partition,
  voter: ReplicaId,
  fromIndex: LogIndex,
): Promise<LogIndex> {
  const { peers } = replicas;
  const peer = peers.nodeIds.get(voter);
  if (peer === undefined) return Infinity;
  const limits = waitLimits(replicas);
  // The replicas of a named log drop entries at different moments, so only a hold counts there.
  if (namedLog !== undefined) {
    const call = { topic: heldTopic, request: partitionId, limits };
    return Math.max(fromIndex, (await tryCallPeer(peers, peer, call)) ?? Infinity);
  }
  const request = { partitionId, fromIndex, waitMs: 0 };
  const page = await tryCallPeer(peers, peer, { topic: pageTopic, request, limits });
  if (page?.kind === 'page') return page.entries.length > 0 ? fromIndex : Infinity;
  // A log that begins early enough, and yet has not served the entry, is behind or hangs.
  return page?.firstIndex !== undefined && page.firstIndex > fromIndex ? page.firstIndex : Infinity;
}

/** The first entry that a replica has, and keeps for a hold. */
export const heldTopic: Topic<PartitionId, LogIndex | undefined, Replicas> = {
  name: 'held-entries',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: whole,
  response: optional(whole),
  answer({ partitions }, partitionId) {
    const partition = partitions.get(partitionId);
    const hold = partition && lowestHold(partition);
    return partition && hold && Math.max(hold.fromIndex, partition.raft.log.compactedIndex + 1);
  },
};

function waitLimits(replicas: Replicas): WaitLimits {
  return limitsOf(replicas, { timeoutMs: waitElections * replicas.settings.electionMs });
}
