// What a node keeps for the comparison of replays with the outcomes that callers have got.

import type { PartitionId } from '../../../ports/wal.ts';
import type { OutcomeFiles, OutcomeRecords } from '../../shared/index.ts';

/** @owner replica/divergence */
export interface ReplayCheck {
  readonly files: Map<PartitionId, OutcomeFiles>;
  /** The outcomes that the files lack, in the order in which their partitions began to wait. */
  readonly pending: Map<PartitionId, OutcomeRecords>;
  pendingCount: number;
  /** Those that have a file open. */
  readonly open: Set<OutcomeFiles>;
  /** The files have used up their share of the time until then, on the monotonic clock. */
  notBeforeMs: number;
  /** No command was applied since the last tick. */
  isIdle: boolean;
}

export function newReplayCheck(): ReplayCheck {
  return {
    files: new Map(),
    pending: new Map(),
    pendingCount: 0,
    open: new Set(),
    notBeforeMs: -Infinity,
    isIdle: true,
  };
}
