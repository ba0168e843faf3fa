// A node of priority 0 that leads as a last resort (`leadership/last-resort.ts`) hands over once a
// voter of another priority can store entries, and keeps up with applying them.

import { nothing } from '../../../base/codec.ts';
import { callInBackground, type Topic } from '../../peers/index.ts';
import { limitsIn } from '../../shared/index.ts';
import { tryTransfer } from '../leadership/handing-over.ts';
import { lastResortNotice, type Notice } from '../leadership/last-resort.ts';
import { pauseTicksAfter } from '../leadership/stand-in.ts';
import { priorityOf } from '../leadership/successors.ts';
import { isLeading } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { LastResort } from '../state/leadership.ts';
import type { Partition } from '../state/partition.ts';
import { progressTopic } from './surveys.ts';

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
      index: partition.raft.log.commitIndex,
    });
  },
};

/** Called at every tick. */
export function tickLastResorts(replicas: Replicas): void {
  const { lastResorts, node, partitions, settings } = replicas;
  for (const [partition, resort] of lastResorts) {
    if (node.tickCount < resort.dueTick) continue;
    resort.dueTick = node.tickCount + 2 * settings.electionTicks;
    const isCurrent = partitions.get(partition.id) === partition && isLeading(replicas, partition);
    if (!isCurrent || partition.raft.currentTerm !== resort.term) lastResorts.delete(partition);
    else if (node.tickCount >= partition.leadership.returnTick)
      void offer(replicas, partition, resort);
  }
}

async function offer(replicas: Replicas, partition: Partition, resort: LastResort): Promise<void> {
  const { peers, node, settings } = replicas;
  const { id, raft, leadership } = partition;
  const { index } = resort;
  resort.index = partition.applyState.lastApplied;
  const limits = limitsIn(replicas, settings.electionMs);
  const call = { topic: progressTopic, request: [id], limits };
  const willing = raft.confState.voters.filter((voter) => priorityOf(replicas, voter) !== 0);
  const asking = willing.map(async (voter) => {
    const progress = await callInBackground(peers, peers.nodeIds.get(voter) ?? '', call);
    const isHealthy = progress?.canStore === true && !progress.hasLastingLag;
    return isHealthy && (progress.appliedIndexes[0] ?? 0) >= index ? voter : [];
  });
  const choice = { candidates: (await Promise.all(asking)).flat(), attempt: resort.offerCount };
  if (raft.currentTerm !== resort.term || !tryTransfer(replicas, partition, choice)) return;
  resort.offerCount += 1;
  // The pause outlasts the term, for a voter may look fit and hand the leadership back each time.
  leadership.returnCount += 1;
  leadership.returnTick = node.tickCount + pauseTicksAfter(replicas, leadership.returnCount);
}
