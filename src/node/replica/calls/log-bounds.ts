// Tells where a partition's log begins and ends now, for a feed that is to begin there. This node's
// replica answers if it can, and otherwise the leader.

import { extensible, whole } from '../../../base/codec.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { type LogIndex, Role } from '../../../raft/types.ts';
import { type Topic, throwWithoutEffect } from '../../peers/index.ts';
import type { ReadResult, WaitLimits } from '../../shared/index.ts';
import { limitsIn, waited } from '../../shared/index.ts';
import { callLeader, ledPartition } from '../leadership/leader-calls.ts';
import { submitRead } from '../reads/reads.ts';
import { timestampBefore } from '../snapshots/dropped-entries.ts';
import { firstKeptIndex } from '../snapshots/named-logs.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { isReadHere } from './remote.ts';

/** Indexes of the stored log. */
export interface LogBounds {
  /** The first entry that the replica means to keep. */
  readonly firstIndex: LogIndex;
  /** Not below any entry that was committed before the call. */
  readonly lastIndex: LogIndex;
  /** Not below the timestamp of any entry before `firstIndex`. */
  readonly passedTimestamp: Timestamp;
}

/** One attempt. @throws NO_LEADER, PEER_UNAVAILABLE, and as a linearizable read */
export function currentBounds(
  replicas: Replicas,
  partition: Partition,
  limits: WaitLimits,
): Promise<LogBounds> {
  const answer = isReadHere(replicas, partition) ? boundsHere : leadersBounds;
  return answer(replicas, partition, limits);
}

/** As `currentBounds`, but a follower does not answer itself. */
export function leadersBounds(
  replicas: Replicas,
  partition: Partition,
  limits: WaitLimits,
): Promise<LogBounds> {
  if (partition.raft.role === Role.leader && isReadHere(replicas, partition))
    return boundsHere(replicas, partition, limits);
  const call = { topic: boundsTopic, request: partition.id, limits };
  return callLeader(replicas, partition, call).catch(throwWithoutEffect);
}

async function boundsHere(
  replicas: Replicas,
  partition: Partition,
  limits: WaitLimits,
): Promise<LogBounds> {
  await waited<ReadResult>(limits, (wait) => submitRead(replicas, partition, wait));
  const lastIndex = partition.applyState.lastApplied;
  const firstIndex = await firstKeptIndex(replicas, partition, limits.signal);
  return { firstIndex, lastIndex, passedTimestamp: timestampBefore(partition, firstIndex) };
}

export const boundsTopic: Topic<PartitionId, LogBounds, Replicas> = {
  name: 'log-bounds',
  isReadOnly: true,
  request: whole,
  response: extensible<LogBounds>(
    { firstIndex: whole, lastIndex: whole, passedTimestamp: whole },
    { firstIndex: 1, lastIndex: 0, passedTimestamp: 0 },
  ),
  answer: (replicas, id) => boundsHere(replicas, ledPartition(replicas, id), limitsIn(replicas)),
};
