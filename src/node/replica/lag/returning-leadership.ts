// A node of priority 0 that leads as a last resort (`leadership/last-resort.ts`) hands over once a
// voter of another priority can store entries, and keeps up with applying them.

import { nothing } from '../../../base/codec.ts';
import { hasCommittedInTerm } from '../../../raft/read-index.ts';
import type { LogIndex, ReplicaId } from '../../../raft/types.ts';
import { callInBackground, type Topic } from '../../peers/index.ts';
import { limitsIn } from '../../shared/index.ts';
import { transfersMax, tryTransfer } from '../leadership/handing-over.ts';
import { lastResortNotice, type Notice } from '../leadership/last-resort.ts';
import { priorityOf } from '../leadership/successors.ts';
import { isLeading } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { LastResort } from '../state/leadership.ts';
import type { Partition } from '../state/partition.ts';
import { progressTopic } from './surveys.ts';

/** Writes wait during a transfer, so the time between two doubles up to so many timeouts. */
const pauseElectionsMax = 64;

export const lastResortTopic: Topic<Notice, void, Replicas> = {
  ...lastResortNotice,
  response: nothing,
  answer({ partitions, lastResorts, node, settings }, { partitionId, term }) {
    const partition = partitions.get(partitionId);
    if (partition === undefined) return;
    const dueTick = node.tickCount + 2 * settings.electionTicks;
    lastResorts.set(partition, {
      term,
      dueTick,
      offerCount: 0,
      isUrgent: false,
      index: partition.raft.log.commitIndex,
    });
  },
};

/** Called on a node of priority 0 when the role of a replica has changed. */
export function noteOwnElection(replicas: Replicas, partition: Partition): void {
  const { currentTerm: term, log } = partition.raft;
  if (!isLeading(replicas, partition) || term === partition.leadership.transferredTerm) return;
  // Only a leadership that comes back by a transfer needs a pause before the next offer.
  partition.leadership.returnCount = partition.leadership.returnTick = 0;
  const resort = { term, dueTick: 0, offerCount: 0, isUrgent: true, index: log.commitIndex };
  replicas.lastResorts.set(partition, resort);
}

/** Called at every tick. All partitions have their turn together, to share the calls. */
export function tickLastResorts(replicas: Replicas): void {
  const { lastResorts, node, partitions, settings } = replicas;
  const isTurn = node.tickCount % (2 * settings.electionTicks) === 0;
  const due: [Partition, LastResort][] = [];
  for (const [partition, resort] of lastResorts) {
    const isDue = isTurn || (resort.isUrgent && hasCommittedInTerm(partition.raft));
    if (!isDue || node.tickCount < resort.dueTick) continue;
    resort.isUrgent = false;
    const isCurrent = partitions.get(partition.id) === partition && isLeading(replicas, partition);
    if (!isCurrent || partition.raft.currentTerm !== resort.term) lastResorts.delete(partition);
    else if (node.tickCount >= partition.leadership.returnTick) due.push([partition, resort]);
  }
  if (due.length > 0) void offer(replicas, due);
}

async function offer(replicas: Replicas, due: readonly [Partition, LastResort][]): Promise<void> {
  const indexes = await appliedByFitVoters(
    replicas,
    due.map(([partition]) => partition),
  );
  let transferCount = 0;
  for (const [at, [partition, resort]] of due.entries()) {
    const { raft, leadership, applyState } = partition;
    const keepsUp = (voter: ReplicaId): boolean => (indexes.get(voter)?.[at] ?? -1) >= resort.index;
    const choice = {
      candidates: raft.confState.voters.filter(keepsUp),
      attempt: resort.offerCount,
    };
    resort.index = applyState.lastApplied;
    if (transferCount === transfersMax || raft.currentTerm !== resort.term) continue;
    if (!tryTransfer(replicas, partition, choice)) continue;
    transferCount += 1;
    resort.offerCount += 1;
    // The pause outlasts the term, for a voter may look fit and hand the leadership back each time.
    leadership.returnCount += 1;
    const pauseElections = Math.min(2 ** leadership.returnCount, pauseElectionsMax);
    leadership.returnTick =
      replicas.node.tickCount + pauseElections * replicas.settings.electionTicks;
  }
}

/** The applied indexes of those voters that may lead, and are healthy. */
async function appliedByFitVoters(
  replicas: Replicas,
  partitions: readonly Partition[],
): Promise<Map<ReplicaId, readonly LogIndex[]>> {
  const { peers, settings } = replicas;
  const limits = limitsIn(replicas, settings.electionMs);
  const call = { topic: progressTopic, request: partitions.map(({ id }) => id), limits };
  const voters = new Set(partitions.flatMap(({ raft }) => raft.confState.voters));
  const willing = [...voters].filter((voter) => priorityOf(replicas, voter) !== 0);
  const asking = willing.map(async (voter) => {
    const progress = await callInBackground(peers, peers.nodeIds.get(voter) ?? '', call);
    const isHealthy = progress?.canStore === true && !progress.hasLastingLag;
    return [voter, isHealthy ? progress.appliedIndexes : []] as const;
  });
  return new Map(await Promise.all(asking));
}
