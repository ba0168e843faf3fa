// Says how much may be under way in a partition whatever its latency: the floor of its window. It
// keeps callers served where a slow quorum, or the work of others, is taken for a queue. The
// function is pure. docs/internals/admission-control.md explains the rule.

import type { Window } from '../state/window.ts';
import { queueDelayMs, shareMin } from './next-window.ts';

/** Partitions and nodes that write at the same time share these, as they do the disks. */
const floor = {
  count: 2_048,
  /** So many small entries. They overload no disk and no link. */
  bytesMin: 131_072,
  /** Larger entries get this, unless a slow disk or a thin link would hold them for seconds. */
  bytesMax: 1_048_576,
} as const;

export interface Surroundings {
  /** This node's partitions that have writes under way; at least 1. */
  readonly partitionCount: number;
  /** A backlog of this time would make writes be sent again. */
  readonly attemptMs: number;
  readonly isDiskSaturated: boolean;
}

export interface Floor {
  /** The entries of all nodes; 0 if the floor does not apply. */
  readonly count: number;
  /** The bytes of this node. */
  readonly sentBytesMax: number;
}

export function floorOf({ last, share }: Window, surroundings: Surroundings): Floor {
  const { partitionCount, attemptMs, isDiskSaturated } = surroundings;
  // A latency that is short, or that the state machine explains, has misled no window.
  if (last === undefined || last.latencyMs - last.applyMs < queueDelayMs)
    return { count: 0, sentBytesMax: 0 };
  const part = Math.max(shareMin, share) / partitionCount;
  const deliveredBytes = isDiskSaturated ? 0 : (last.ownBytes * attemptMs) / last.latencyMs;
  return {
    count: floor.count / partitionCount,
    sentBytesMax: Math.min(part * floor.bytesMax, Math.max(part * floor.bytesMin, deliveredBytes)),
  };
}
