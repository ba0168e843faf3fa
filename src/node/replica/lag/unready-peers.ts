// Tells a leader which of its followers could not answer at once as its successor. Raft shows only
// what a follower has stored, and a leader that stops has no time to ask. So the leader notes a
// follower as unready when it sends it a snapshot, or when the follower's own survey (`surveys.ts`)
// asks about the partition. It then asks until the follower has applied what it had itself.
// A new leader has no such notes, so a follower that is behind asks it before the next survey.

import type { LogIndex, ReplicaId } from '../../../raft/types.ts';
import { isLeading } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { UnreadyPeer } from '../state/lag.ts';
import type { Partition } from '../state/partition.ts';
import { committedIndex, isBehind } from './lagging-replica.ts';
import { progressOf } from './surveys.ts';

/** Called when the role or the leader of a replica has changed. */
export function noteBacklog({ lag }: Replicas, partition: Partition): void {
  if (isBehind(partition)) lag.backlogs.set(partition.id, committedIndex(partition));
}

/** Called at every tick. A peer is asked at every tick after a note, and later once per timeout. */
export function tickUnreadyPeers(replicas: Replicas): void {
  const { lag, node, settings } = replicas;
  if (lag.backlogs.size > 0) reportBacklogs(replicas);
  for (const [id, peer] of lag.unreadyPeers) {
    const ageTicks = node.tickCount - peer.notedTick;
    const isDue = ageTicks < settings.electionTicks || ageTicks % settings.electionTicks === 0;
    if (isDue && !peer.isAsked) void ask(replicas, id, peer);
  }
}

/** Makes one call to each new leader. If that is lost, the next survey tells the leader. */
function reportBacklogs(replicas: Replicas): void {
  const { lag, quiescence } = replicas;
  const behind = [...lag.backlogs].flatMap(([partitionId, index]) => {
    const partition = replicas.partitions.get(partitionId);
    return partition && partition.applyState.lastApplied < index ? [partition] : [];
  });
  lag.backlogs.clear();
  for (const [leaderId, partitions] of Map.groupBy(behind, ({ raft }) => raft.leader)) {
    const exchange = quiescence.pulseExchanges.get(leaderId ?? 0);
    if (exchange !== undefined) void progressOf(replicas, exchange, partitions);
  }
}

/** Rejects only on a bug. */
async function ask(replicas: Replicas, id: ReplicaId, peer: UnreadyPeer): Promise<void> {
  const asked: [Partition, LogIndex][] = [];
  for (const [partitionId, index] of peer.neededIndexes) {
    const partition = replicas.partitions.get(partitionId);
    if (partition?.raft.progress.has(id) && isLeading(replicas, partition))
      asked.push([partition, index]);
    else peer.neededIndexes.delete(partitionId);
  }
  if (asked.length === 0) return void replicas.lag.unreadyPeers.delete(id);
  const exchange = replicas.quiescence.pulseExchanges.get(id);
  if (exchange === undefined || exchange.state === 'down') return;
  peer.isAsked = true;
  const partitions = asked.map(([partition]) => partition);
  const progress = await progressOf(replicas, exchange, partitions);
  peer.isAsked = false;
  for (const [at, [partition, index]] of asked.entries())
    if ((progress?.appliedIndexes[at] ?? -1) >= index) peer.neededIndexes.delete(partition.id);
}
