// Says how much may be under way in a partition whatever its latency: the floor of its window. It
// keeps callers served where a slow quorum, or the work of others, is taken for a queue. The
// functions are pure. docs/internals/admission-control.md explains the rule.

import type { Window } from '../state/window.ts';
import { queueDelayMs, shareMin } from './next-window.ts';

/** Partitions and nodes that write at the same time share these, as they do the disks. */
const limits = {
  count: 2_048,
  /** What a link of 256 kbit/s carries in a second. */
  bytesMin: 32_768,
  /** This much only as far as the disk and the links deliver it in time. */
  bytesMax: 1_048_576,
  /** In time is well before writes are sent again, which would overload a thin link for good. */
  attemptShare: 3 / 4,
} as const;

export interface Surroundings {
  /** This node's partitions that have writes under way; at least 1. */
  readonly partitionCount: number;
  /** After this time without an answer, a write with a session is sent again. */
  readonly attemptMs: number;
  /** What this node's disk stores, for all partitions; infinite unless it is saturated. */
  readonly diskBytesPerMs: number;
}

export interface Floor {
  /** The entries of all nodes. The other fields concern those of this node. */
  readonly count: number;
  readonly bytesMin: number;
  /** Beyond `bytesMin`, both of these apply. */
  readonly bytesMax: number;
  readonly deliveredCount: number;
}

/** Undefined after a latency that is short, or that the state machine explains. */
export function floorOf({ last, share }: Window, surroundings: Surroundings): Floor | undefined {
  if (last === undefined || last.latencyMs - last.applyMs < queueDelayMs) return undefined;
  const { partitionCount, attemptMs, diskBytesPerMs } = surroundings;
  const part = Math.max(shareMin, share) / partitionCount;
  return {
    count: limits.count / partitionCount,
    bytesMin: part * limits.bytesMin,
    // For the partition that saturates the disk, this is what its window gives a node anyway.
    bytesMax: Math.min(part * limits.bytesMax, shareMin * diskBytesPerMs * queueDelayMs),
    deliveredCount: (last.ownCount * limits.attemptShare * attemptMs) / last.latencyMs,
  };
}

/** Whether this node may have so many entries and bytes under way. */
export function fitsFloor(floor: Floor, sent: { count: number; bytes: number }): boolean {
  if (sent.bytes <= floor.bytesMin) return true;
  return sent.bytes <= floor.bytesMax && sent.count <= floor.deliveredCount;
}
