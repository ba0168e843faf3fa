// Tells callers and `explain` that a partition is overloaded, and what limits it. Refusals are
// many, so they come before a write is encoded, and those of one tick share their error.

import { KommanderError } from '../../../base/errors.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { nowMs } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { type Admission, newAdmission } from '../state/proposals.ts';
import { proposalNotAccepted, queueFull } from './errors.ts';
import { calmMs, shedIfStillFull } from './shedding.ts';
import { commandMsOf, targetMsOf, windowOf } from './window.ts';

/** What may limit a partition. */
export const overloadLimits = {
  apply: 'the state machine',
  disk: 'the disk',
  replication: 'the CPU, the network or the disks of other nodes',
} as const;

export interface Overload {
  readonly partitionId: PartitionId;
  readonly limitedBy: keyof typeof overloadLimits;
  readonly heldCount: number;
  readonly isRefusing: boolean;
  /** The writes of this node's callers that are answered. */
  readonly perSecond: number;
}

/** Undefined unless writes are refused, or have had to wait for some time. */
export function overloadOf(replicas: Replicas, partition: Partition): Overload | undefined {
  const { admission } = partition.proposals;
  const now = nowMs(replicas);
  if (admission === undefined || !isOverloadedAt(replicas, partition, now)) return undefined;
  const { heldCount, refusedAtMs, busySinceMs, answeredAtMs, answeredCount } = admission;
  const isRefusing = now - refusedAtMs < calmMs;
  if (!isRefusing && (heldCount === 0 || now - busySinceMs < calmMs)) return undefined;
  const perSecond = Math.round((1_000 * answeredCount) / Math.max(1, answeredAtMs - busySinceMs));
  return {
    partitionId: partition.id,
    limitedBy: limitOf(replicas, partition, admission),
    heldCount,
    isRefusing,
    perSecond,
  };
}

/**
 * Whether the load is why writes are held. It is only if others have lately been answered: a
 * partition that answers none has another problem.
 */
export function isOverloadedAt(replicas: Replicas, partition: Partition, now: number): boolean {
  const answeredAtMs = partition.proposals.admission?.answeredAtMs ?? -Infinity;
  return now - answeredAtMs < calmMs + targetMsOf(replicas, partition);
}

/** The error for a new write with this deadline, if the partition sheds it. */
export function shedRefusal(
  replicas: Replicas,
  partition: Partition,
  deadlineMs: number,
): KommanderError | undefined {
  const { admission, entries } = partition.proposals;
  if (admission === undefined || admission.shedTimeoutMs === 0) return undefined;
  const now = nowMs(replicas);
  if (now - admission.refusedAtMs > calmMs || !isOverloadedAt(replicas, partition, now)) {
    admission.shedTimeoutMs = 0;
    return undefined;
  }
  if (deadlineMs - now > admission.shedTimeoutMs) return undefined;
  const waitingCount = Math.max(admission.heldCount, entries - admission.sentCount);
  if (waitingCount < 2 * windowOf(replicas, partition)) return undefined;
  return overloadRefusal(replicas, partition, admission);
}

/** The error for a write beyond the limits of the queue. */
export function fullRefusal(replicas: Replicas, partition: Partition): KommanderError {
  partition.proposals.admission ??= newAdmission();
  const { admission } = partition.proposals;
  const now = nowMs(replicas);
  if (isOverloadedAt(replicas, partition, now)) {
    shedIfStillFull(admission, now);
    return overloadRefusal(replicas, partition, admission);
  }
  const tick = replicas.node.tickCount;
  if (admission.refusal?.tick !== tick)
    admission.refusal = { tick, error: queueFull(replicas, partition) };
  return admission.refusal.error;
}

/** The error for a write whose time has run out before it left this node's queue. */
export function lateRefusal(replicas: Replicas, partition: Partition): KommanderError {
  const { admission } = partition.proposals;
  return admission?.heldCount && isOverloadedAt(replicas, partition, nowMs(replicas))
    ? overloadRefusal(replicas, partition, admission)
    : proposalNotAccepted(replicas, partition);
}

export function overloadRefusal(
  replicas: Replicas,
  partition: Partition,
  admission: Admission,
): KommanderError {
  const { refusal } = admission;
  const tick = replicas.node.tickCount;
  if (refusal?.tick === tick && 'limitedBy' in refusal.error.details) return refusal.error;
  const { nodeId, queuedEntriesMax, queuedBytesMax } = replicas.settings;
  const limitedBy = limitOf(replicas, partition, admission);
  const error = new KommanderError(
    `node "${nodeId}" is overloaded: partition ${partition.id} gets more writes than ${overloadLimits[limitedBy]} can take; nothing was written, try again after a pause`,
    {
      code: 'QUEUE_FULL',
      details: { partitionId: partition.id, nodeId, limitedBy, queuedEntriesMax, queuedBytesMax },
    },
  );
  admission.refusal = { tick, error };
  admission.refusedAtMs = nowMs(replicas);
  return error;
}

function limitOf(
  replicas: Replicas,
  partition: Partition,
  { window }: Admission,
): Overload['limitedBy'] {
  const { latencyMs = 0 } = window.last ?? {};
  const applyMs = windowOf(replicas, partition) * commandMsOf(replicas, partition);
  const { ms, callCount } = partition.applyState.recentCalls;
  if (applyMs >= latencyMs / 3 || ms / callCount >= latencyMs / 4) return 'apply';
  return replicas.writer.recentSyncs.longMs >= latencyMs / 4 ? 'disk' : 'replication';
}
