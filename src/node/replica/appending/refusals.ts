// Decides whether the leader may append a write at the present end of its log.

import { KommanderError } from '../../../base/errors.ts';
import { ConfChangeKind, decodeConfChange } from '../../../raft/conf-change.ts';
import type { Raft } from '../../../raft/raft.ts';
import { EntryKind, payloadOf, type ReplicaId } from '../../../raft/types.ts';
import { itemBytesMax, nodesOf, smallestFrameLimit, writeExceedsFrame } from '../../peers/index.ts';
import { type OutgoingPayload, systemTypes } from '../../shared/index.ts';
import { isAtVersion, partitionMoved } from '../range-versions.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { Proposal } from '../state/proposals.ts';
import { hasReceipt } from '../state/sessions.ts';

/** @throws PARTITION_MOVED, PROPOSAL_DROPPED */
export function checkAppendable(
  replicas: Replicas,
  partition: Partition,
  proposal: Proposal,
): void {
  const { systemType, rangeVersion, origin, request } = proposal;
  // An entry that fires a service's timers or switches its version changes the state, so it is
  // checked like a write. The library's other entries are not.
  if (systemType !== undefined && systemType !== systemTypes.service && request === undefined)
    return;
  if (!isAtVersion(partition, rangeVersion) && !hasCachedResult(partition, proposal))
    throw partitionMoved(partition.id);
  if (origin.kind !== 'peer') return;
  // The write was forwarded. If the sender's replica is being removed, the sender would not get the
  // entry, and so could never tell its caller the outcome.
  const replica = replicas.peers.replicaIds.get(origin.peer) ?? 0;
  if (!isStaying(partition.raft, replica) || isBeingRemoved(partition.raft, replica))
    throw senderLeaves(partition.id);
}

/**
 * Refuses entries of which one could not be sent to some replica, which would then get no later
 * entry either.
 * @throws ENTRY_TOO_LARGE
 */
export function checkSendable(
  { peers }: Replicas,
  { raft }: Partition,
  payloads: readonly OutgoingPayload[],
): void {
  const limit = smallestFrameLimit(peers, nodesOf(peers, [...raft.progress.keys()]));
  const tooLarge = payloads.find(({ byteLength }) => byteLength > itemBytesMax(limit));
  if (tooLarge !== undefined) throw writeExceedsFrame(tooLarge.byteLength, limit);
}

/**
 * Whether this is the retry of a write that took effect before a split or merge changed the key
 * range. Such a retry still gets its cached result, unless the partition is frozen for a merge
 * (`sealedFor`).
 */
function hasCachedResult({ sessionTable, keyRange }: Partition, { request }: Proposal): boolean {
  if (request === undefined || keyRange.applied.sealedFor !== undefined) return false;
  return 'id' in request && hasReceipt(sessionTable, request.id);
}

/** Whether the replica is a member, also once a joint configuration is left. */
export function isStaying(
  { confState: { voters, learners, learnersNext } }: Raft,
  replica: ReplicaId,
): boolean {
  return voters.includes(replica) || learners.includes(replica) || learnersNext.includes(replica);
}

function isBeingRemoved({ log, pendingConfChangeIndex: index }: Raft, replica: ReplicaId): boolean {
  const entry = index > log.appliedIndex ? log.tail[index - log.tailFirstIndex] : undefined;
  if (entry?.kind !== EntryKind.confChange) return false;
  const { changes } = decodeConfChange(payloadOf(entry));
  return changes.some(
    (change) => change.kind === ConfChangeKind.remove && change.replica === replica,
  );
}

function senderLeaves(partitionId: number): KommanderError {
  return new KommanderError(
    `this node's replica of partition ${partitionId} is being removed; nothing was written, use route, or ask another node`,
    { code: 'PROPOSAL_DROPPED', details: { partitionId } },
  );
}
