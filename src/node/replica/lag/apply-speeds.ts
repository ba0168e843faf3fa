// Tells a slow replica from an overloaded partition. A node admits writes only as fast as its own
// replica applies them, so a slow replica would never lag: its callers would not turn to the
// leader, and as the leader it would not give way. So while it holds writes, it compares the speed
// of its state machine with that of its peers. If it is much slower, it is allowed to fall behind.

import { whole } from '../../../base/codec.ts';
import { isKommanderError } from '../../../base/errors.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { Role } from '../../../raft/types.ts';
import { callPeer, nodesOf, type Topic } from '../../peers/index.ts';
import { limitsIn, nowMs } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import { isRunning, type Partition } from '../state/partition.ts';

/** A replica is slow if it takes this many times as long as a peer, in two comparisons in a row. */
const slowFactor = 1.5;

/** Answers with the nanoseconds of one command; 0 if they are unknown. */
export const applyTimeTopic: Topic<PartitionId, number, Replicas> = {
  name: 'apply-time',
  isReadOnly: true,
  request: whole,
  response: whole,
  answer: ({ partitions }, id) => commandNsOf(partitions.get(id)),
};

/** Called once per election timeout. Rejects only on a bug. */
export async function compareSpeeds(replicas: Replicas, partition: Partition): Promise<void> {
  const { lag, raft, proposals, machine } = partition;
  const { peers, settings } = replicas;
  const { admission } = proposals;
  const isBusy =
    admission !== undefined &&
    (admission.held.length > 0 || (lag.isSlow && admission.sentCount > 0));
  const ownNs = commandNsOf(partition);
  // A machine that is idle most of the time is not what holds the writes up.
  const isLimiting =
    isBusy &&
    (lag.isSlow ||
      (admission.answeredCount * ownNs) / 1e6 >= (nowMs(replicas) - admission.busySinceMs) / 2);
  // Without `query`, the callers of a follower cannot turn to the leader.
  const rivals = raft.confState.voters.filter((id) =>
    raft.role === Role.leader ? id !== raft.id : id === raft.leader && machine?.query !== undefined,
  );
  const limits = limitsIn(replicas, settings.electionMs);
  const call = { topic: applyTimeTopic, request: partition.id, limits };
  const times = await Promise.all(
    nodesOf(peers, isLimiting ? rivals : []).map(async (peer) => {
      try {
        return await callPeer(peers, peer, call);
      } catch (error) {
        // The peer is down, or runs an earlier release.
        if (!isKommanderError(error)) throw error;
        return 0;
      }
    }),
  );
  const isSlower = times.some((ns) => ns > 0 && ownNs > slowFactor * ns);
  lag.isSlow = isSlower && lag.wasSlower;
  lag.wasSlower = isSlower;
}

function commandNsOf(partition: Partition | undefined): number {
  if (partition === undefined || !isRunning(partition)) return 0;
  const { ms, count } = partition.applyState.recentCalls;
  return count === 0 ? 0 : Math.max(1, Math.round((1e6 * ms) / count));
}
