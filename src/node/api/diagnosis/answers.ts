// Explains one partition, whether or not something is wrong: who leads it, what its writes wait
// for, and what prevents the compaction of its log.

import { thresholds } from '../../../base/thresholds.ts';
import { durationText, entriesText, listed } from '../../../base/wording.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { NodeReport, PartitionExplanation, ReplicaReport } from '../../shared/index.ts';
import { bestReplica, type Facts, leaderAmong, votersOf } from './facts.ts';

export function explainPartition(facts: Facts, partitionId: PartitionId): PartitionExplanation {
  const replicas = (facts.partitions.get(partitionId) ?? []).toSorted((a, b) =>
    a.nodeId < b.nodeId ? -1 : 1,
  );
  const best = bestReplica(replicas);
  if (best === undefined) {
    const unknown = 'not known: no node that answers has a replica';
    return { partitionId, answers: { leader: unknown, writes: unknown, log: unknown }, replicas };
  }
  const longestLogReplica = replicas.reduce(
    (one, other) => (other.log.entries > one.log.entries ? other : one),
    best,
  );
  const answers = {
    leader: leaderAnswer(replicas, best),
    writes: writesAnswer(facts, replicas, best),
    log: logAnswer(longestLogReplica),
  };
  return { partitionId, answers, replicas };
}

function leaderAnswer(replicas: readonly ReplicaReport[], best: ReplicaReport): string {
  const leader = leaderAmong(replicas);
  if (leader === best.nodeId)
    return `${leader} leads in term ${best.term}${best.isAsleep ? '; the partition is idle and sleeps' : ''}`;
  if (leader !== undefined) return `${leader} is said to lead, but gave no report`;
  const voters = votersOf(best);
  const present = replicas.flatMap(({ nodeId, stopped }) =>
    voters.includes(nodeId) && stopped === undefined ? nodeId : [],
  );
  return `none is known; an election needs a majority of ${listed(voters)}; known to run: ${listed(present) || 'none'}`;
}

function writesAnswer(
  { ownReport, reports }: Facts,
  replicas: readonly ReplicaReport[],
  best: ReplicaReport,
): string {
  const leader = leaderAmong(replicas);
  if (leader === undefined) return 'they wait for a leader';
  const { partitionId, lastIndex, commitIndex, commitDelayMs } = best;
  const waits = leader === best.nodeId ? [] : ['not known without a report of the leader'];
  const change = ownReport.rangeChanges.find(({ sourceId }) => sourceId === partitionId);
  if (change?.phase === 'applying')
    waits.push(
      `those of keys that move to partition ${change.targetId} may wait for the ${change.kind}`,
    );
  if (commitDelayMs > 0)
    waits.push(
      `they have waited ${durationText(commitDelayMs)} for ${listed(missingVoters(best))} to store them`,
    );
  for (const replica of replicas) {
    const report = reports.find(({ nodeId }) => nodeId === replica.nodeId);
    const obstacle = report && obstacleOn(report, replica, best);
    if (obstacle !== undefined) waits.push(`through ${replica.nodeId} they ${obstacle}`);
  }
  if (waits.length > 0) return waits.join('; ');
  return lastIndex === commitIndex
    ? 'nothing holds them up'
    : `no lasting delay; on the way to a quorum: ${entriesText(lastIndex - commitIndex)}`;
}

/** A write is answered when the node that took it has applied it. */
function obstacleOn(
  { disk }: NodeReport,
  replica: ReplicaReport,
  leader: ReplicaReport,
): string | undefined {
  if (replica.stopped !== undefined) return 'fail, because its replica has stopped';
  if (disk.fullMs !== undefined) return 'wait for space on its disk';
  if (replica.leader === undefined) return 'wait until it hears of the leader';
  const diskMs = Math.max(disk.syncMs ?? 0, disk.busyMs);
  if (diskMs >= thresholds.slowSyncMs) return `wait ${durationText(diskMs)} for its disk`;
  if (replica.applyDelayMs > 0) return `wait ${durationText(replica.applyDelayMs)} to be applied`;
  const isBehind = leader.behind.some(
    ({ nodeId, delayMs }) => nodeId === replica.nodeId && delayMs > 0,
  );
  return isBehind ? 'wait until it has caught up' : undefined;
}

/** The voters that lack a leader's first entry that is not committed. */
export function missingVoters(leader: ReplicaReport): NodeId[] {
  return votersOf(leader).filter((voter) =>
    leader.behind.some(
      ({ nodeId, matchIndex }) => nodeId === voter && matchIndex <= leader.commitIndex,
    ),
  );
}

export function logAnswer({ nodeId, log }: ReplicaReport): string {
  return `${entriesText(log.entries)} on ${nodeId}; ${retentionReasonText(log)}`;
}

function retentionReasonText({ keptBy, keeper, isLong }: ReplicaReport['log']): string {
  switch (keptBy) {
    case 'hold':
      return `the hold "${keeper}" keeps them`;
    case 'slowestReplica':
      return `${keeper ?? 'a replica'} lacked them at the last checkpoint, and without a state machine there is no snapshot to send`;
    case 'noSnapshot':
      return 'the state machine has no snapshot(), so a restart needs them all';
    case 'restoreListener':
      return 'the program listens or has listened for entryRestored and has no state machine, so only its own checkpoints compact the log';
    case 'snapshotTransfer':
      return 'a replica that is receiving a snapshot will need them';
    case 'catchUp':
      return `${keeper ?? 'a follower'} is catching up, and still lacks them`;
    case 'retention':
      return isLong ? 'many have passed its limits' : 'its limits keep them';
    default:
      return isLong ? 'a checkpoint is overdue' : 'nothing keeps checkpoints from compacting it';
  }
}

/** The advice on how to make a long log shorter. */
export function longLogAdvice({ partitionId, log: { keptBy, keeper } }: ReplicaReport): string {
  switch (keptBy) {
    case 'hold':
      if (keeper === 'savedIndex')
        return 'Let the program save its state, and return the index of its last entry from `savedIndex`. The next checkpoint then compacts the log.';
      return 'Let that backup or reader finish, or end it. `kommander status --output json` lists all holds.';
    case 'slowestReplica':
      return `Let that node catch up, or remove it: \`kommander members remove ${keeper ?? 'NODE'}\`.`;
    case 'noSnapshot':
      return 'Give the state machine the methods `snapshot` and `restore`.';
    case 'restoreListener':
      return `Let the program save its state, and give every node the option \`savedIndex\`; without it, \`node.checkpoint(${partitionId})\` also drops entries that are not saved. Or use a state machine with \`snapshot\` and \`restore\`. If old entries may be dropped, set \`checkpointEntries\` or \`checkpointBytes\`.`;
    case 'snapshotTransfer':
    case 'catchUp':
      return `Wait: \`kommander explain ${partitionId}\` shows when the replica has caught up.`;
    case 'retention':
      return 'Wait a few seconds after a start. A log drops entries only while partition 0 has a leader.';
    default:
      return `Look for checkpoint-failed in the log of the leader. If it listens for entryRestored, give it the option \`savedIndex\`. If automatic checkpoints are off, call \`node.checkpoint(${partitionId})\`.`;
  }
}
