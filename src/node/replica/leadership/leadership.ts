// Leadership as callers see it: the known leader, waiting for one, and transfers.

import { KommanderError } from '../../../base/errors.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { transferLeadership as startTransfer } from '../../../raft/raft.ts';
import type { SoftState } from '../../../raft/ready.ts';
import { type ReplicaId, Role } from '../../../raft/types.ts';
import { isConnected } from '../../peers/index.ts';
import type { Wait } from '../../shared/index.ts';
import { nowMs } from '../../shared/index.ts';
import { observeLeaderChange } from '../mass-events.ts';
import { leaderNode, replicaOf } from '../replicas.ts';
import { heartbeatGapTicks } from '../sending/pacing.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { markDirty, watch } from '../turns.ts';
import { noLeader } from './errors.ts';

/** Reports a change of the role or the leader. */
export function noteSoftState(replicas: Replicas, partition: Partition, { role }: SoftState): void {
  const leader = leaderNode(replicas, partition);
  const term = partition.raft.currentTerm;
  const fields = { partitionId: partition.id, leader, term, role };
  // A failed campaign changes the role, but the leader remains unknown.
  if (leader === partition.leadership.reportedLeader) {
    replicas.observe({ level: 'debug', name: 'role-changed', fields });
  } else {
    partition.leadership.reportedLeader = leader;
    if (leader !== undefined) replicas.meters.leaderChanges += 1;
    if (leader === replicas.settings.nodeId) {
      replicas.meters.electionsWon += 1;
      partition.leadership.electedAtMs = nowMs(replicas);
    }
    observeLeaderChange(replicas, fields);
    replicas.events.emit('leaderChanged', { partitionId: partition.id, leader, term });
  }
  if (leader === undefined) return;
  settleLeaderWaits(partition, leader);
  if (partition.reads.queued.length > 0) markDirty(replicas, partition);
}

function settleLeaderWaits({ leadership }: Partition, leader: NodeId): void {
  leadership.waits.settle((wantedLeader) =>
    (wantedLeader ?? leader) === leader ? leader : undefined,
  );
}

/**
 * Waits until a leader is known.
 *
 * @param wantedLeader the node that must lead; undefined for any
 * @throws QUEUE_FULL
 */
export function submitLeaderWait(
  replicas: Replicas,
  partition: Partition,
  wait: Wait<NodeId>,
  wantedLeader?: NodeId,
): void {
  const leader = leaderNode(replicas, partition);
  if (leader !== undefined && (wantedLeader ?? leader) === leader) {
    wait.succeed(leader);
    return;
  }
  const { queuedEntriesMax } = replicas.settings;
  if (partition.leadership.waits.length >= queuedEntriesMax) {
    throw new KommanderError(
      `${queuedEntriesMax} callers are already waiting for a leader of partition ${partition.id}, the maximum; try again later`,
      { code: 'QUEUE_FULL', details: { partitionId: partition.id, queuedEntriesMax } },
    );
  }
  partition.leadership.waits.add(wait, wantedLeader);
  watch(replicas, partition);
}

/**
 * Starts to transfer the leadership to `to`; `wait` succeeds when that node leads.
 *
 * @throws NO_LEADER, UNKNOWN_NODE, TRANSFER_REFUSED
 */
export function submitTransfer(
  replicas: Replicas,
  partition: Partition,
  to: NodeId,
  wait: Wait<NodeId>,
): void {
  const replicaId = replicaOf(replicas, to);
  if (leaderNode(replicas, partition) === undefined) throw noLeader(replicas, partition);
  const { raft } = partition;
  if (!raft.confState.voters.includes(replicaId)) throw refused(partition, to, 'it is not a voter');
  if (raft.role === Role.leader && to !== replicas.settings.nodeId) {
    if (!isConnected(replicas.peers, to) || !isHeardOf(replicas, partition, replicaId)) {
      throw refused(partition, to, 'it is not reachable');
    }
  }
  submitLeaderWait(replicas, partition, wait, to);
  if (wait.isSettled) return;
  startTransfer(raft, replicaId);
  markDirty(replicas, partition);
}

/**
 * Whether the leader has recently heard from the replica. A quorum check resets `isRecentlyActive`,
 * so right after a check every replica counts as heard.
 */
function isHeardOf(
  replicas: Replicas,
  { raft, quiescence }: Partition,
  replicaId: ReplicaId,
): boolean {
  const isJustChecked =
    quiescence.sleep === undefined &&
    raft.electionElapsed <= heartbeatGapTicks(replicas) + replicas.settings.heartbeatTicks;
  return isJustChecked || raft.progress.get(replicaId)?.isRecentlyActive === true;
}

function refused(partition: Partition, to: NodeId, reason: string): KommanderError {
  return new KommanderError(
    `the leadership of partition ${partition.id} cannot be transferred to "${to}": ${reason}; choose another node, or try again`,
    { code: 'TRANSFER_REFUSED', details: { partitionId: partition.id, to, reason } },
  );
}

/** Settles waits for a leader that is known by now, and fails those past their deadline. */
export function expireLeaderWaits(replicas: Replicas, partition: Partition): void {
  const { waits } = partition.leadership;
  if (waits.length === 0) return;
  // If the same leader was lost and found again within one turn, no change was reported.
  const leader = leaderNode(replicas, partition);
  if (leader !== undefined) settleLeaderWaits(partition, leader);
  waits.expire(nowMs(replicas), (wantedLeader) =>
    wantedLeader === undefined
      ? noLeader(replicas, partition)
      : transferTimeout(partition, wantedLeader),
  );
}

function transferTimeout(partition: Partition, to: NodeId): KommanderError {
  return new KommanderError(
    `"${to}" did not become the leader of partition ${partition.id} in time, but still may; check leaderOf before you try again`,
    { code: 'TRANSFER_TIMEOUT', details: { partitionId: partition.id, to } },
  );
}
