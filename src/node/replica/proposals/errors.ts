// The errors for writes that were rejected, had no effect or have an unknown outcome.
// `proposals.ts` decides which of them applies.

import { invalidArgument, KommanderError } from '../../../base/errors.ts';
import { messageOf } from '../../../base/thrown.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { membersOf } from '../../../raft/membership.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { featureObstacles, isAwaitedFounder, nodesOf } from '../../peers/index.ts';
import { noLeader } from '../leadership/errors.ts';
import { leaderNode } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import { isLagging } from '../state/lag.ts';
import { missedRemovalOf, type Partition } from '../state/partition.ts';

/** NO_LEADER for a write. */
export function noLeaderForWrite(replicas: Replicas, partition: Partition): KommanderError {
  return noLeader(replicas, partition, 'nothing was written, try again');
}

/** This node has no replica: it was removed, or it is being added and does not know that yet. */
export function noReplica(replicas: Replicas, partition: Partition): KommanderError {
  const members =
    missedRemovalOf(partition)?.members ??
    nodesOf(replicas.peers, membersOf(partition.raft.confState));
  return new KommanderError(
    `this node has no replica of partition ${partition.id}; ${members.length === 0 ? 'use route, or ask another node' : `ask ${members.join(', ')}, which had one when this node last heard of it`}`,
    { code: 'NO_REPLICA', details: { partitionId: partition.id, members } },
  );
}

export function proposalDropped(partition: Pick<Partition, 'id'>): KommanderError {
  return new KommanderError(
    `the leader of partition ${partition.id} is giving up its leadership; nothing was written, try again`,
    { code: 'PROPOSAL_DROPPED', details: { partitionId: partition.id } },
  );
}

/** This node is the leader and cannot store the write. */
export function diskFull(replicas: Replicas, partition: Partition): KommanderError {
  const { nodeId } = replicas.settings;
  const { largestLogs } = replicas.writer;
  // The callers of a service may be strangers, to whom the names of logs must not be shown.
  const isShown = largestLogs !== '' && partition.machine === undefined;
  const logs = isShown ? `. Its largest logs are ${largestLogs}` : '';
  return new KommanderError(
    `the disk of "${nodeId}", which leads partition ${partition.id}, is full; nothing was written, free some space there, then try again${logs}`,
    { code: 'DISK_FULL', details: { partitionId: partition.id, nodeId } },
  );
}

/** The write never left the queue, so it has not been written. */
export function proposalNotAccepted(replicas: Replicas, partition: Partition): KommanderError {
  if (leaderNode(replicas, partition) === undefined) return noLeaderForWrite(replicas, partition);
  const founder = awaitedFounderOf(replicas, partition);
  if (founder !== undefined) return founderUnheard(partition, founder);
  return new KommanderError(
    `the leader of partition ${partition.id} could not accept the write in time (its disk or a quorum is slow); nothing was written, try again`,
    { code: 'PROPOSAL_DROPPED', details: { partitionId: partition.id } },
  );
}

/** A first member whose release decides whether a new partition begins with the step `check`. */
export function awaitedFounderOf({ peers }: Replicas, partition: Partition): NodeId | undefined {
  const { version, _rules } = partition.versionState?.facts ?? {};
  if (version !== 0 || _rules?.check !== 'lacking') return undefined;
  const nodeIds = featureObstacles(peers, 'checkedCommands').map(({ nodeId }) => nodeId);
  return nodeIds.every((nodeId) => isAwaitedFounder(peers, nodeId)) ? nodeIds[0] : undefined;
}

export function founderUnheard({ id: partitionId }: Partition, founder: NodeId): KommanderError {
  return new KommanderError(
    `"${founder}" has not been heard since the cluster was formed, and partition ${partitionId} runs no command before it knows the releases of all first members; nothing was written. Start that node, or remove it`,
    { code: 'PROPOSAL_DROPPED', details: { partitionId } },
  );
}

/** Reading the data or the clock failed; this affects only one write. */
export function notEncoded(cause: unknown): KommanderError {
  return invalidArgument(
    'data',
    `the write could not be encoded: ${messageOf(cause)}; nothing was written, see the cause`,
    cause,
  );
}

export function queueFull(replicas: Replicas, partition: Partition): KommanderError {
  const { entries, bytes } = partition.proposals;
  const { queuedEntriesMax, queuedBytesMax } = replicas.settings;
  return new KommanderError(
    `partition ${partition.id} has ${entries} writes (${bytes} bytes) waiting; nothing was written, try again later`,
    {
      code: 'QUEUE_FULL',
      details: { partitionId: partition.id, queuedEntriesMax, queuedBytesMax },
    },
  );
}

export function proposalLost(partition: Partition, index: LogIndex): KommanderError {
  return new KommanderError(
    `another leader of partition ${partition.id} replaced the entry at index ${index} before it was committed; it had no effect, try again`,
    { code: 'PROPOSAL_LOST', details: { partitionId: partition.id, index } },
  );
}

/** @param index of the write's entry, if it is known */
export function proposalTimedOut(partition: Partition, index: LogIndex = Infinity): KommanderError {
  let reason = `no quorum of partition ${partition.id} answered in time`;
  if (isLagging(partition))
    reason = `the replica of partition ${partition.id} that took the write lags, and did not apply it in time`;
  else if (index <= partition.raft.log.commitIndex)
    reason = `the state machine of partition ${partition.id} is overloaded or blocked, and did not apply the write in time`;
  return new KommanderError(`${reason}; the write may still commit`, {
    code: 'PROPOSAL_TIMEOUT',
    details: { partitionId: partition.id },
  });
}

/**
 * The entries of a batch are sent one after the other, so another leader may have received only the
 * first ones.
 */
export function batchCutShort(partition: Partition): KommanderError {
  return outcomeUnknown(partition, 'another leader committed only the first entries of the batch');
}

export function outcomeUnknown(partition: Partition, why: string): KommanderError {
  return new KommanderError(
    `the outcome of a write in partition ${partition.id} is unknown: ${why}; it may have committed`,
    { code: 'OUTCOME_UNKNOWN', details: { partitionId: partition.id } },
  );
}

/** @param need what the call would have needed, if it is not a write itself */
export function refusedByCopy(partitionId: number, need = 'takes no writes'): KommanderError {
  return new KommanderError(
    `this node is a read-only copy of a backup, and ${need}; nothing was changed. Ask the live cluster, or restore again without --read-only (readOnly)`,
    { code: 'READ_ONLY', details: { partitionId } },
  );
}
