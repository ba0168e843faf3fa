// The simulator's record of a fleet whose nodes have the option `voters`. No operator changes its
// members: a platform starts and ends machines, as an auto-scaling group does.

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';

/** The option `voters` of all nodes. */
export const groupVoters = 3;

export interface MachineGroup {
  /** The platform replaces one machine at a time. */
  isReplacing: boolean;
  /** When each member was last known to be in contact with all others. */
  readonly heardAtMs: Map<NodeId, number>;
  /** When each member was last known to store and apply entries. */
  readonly ableAtMs: Map<NodeId, number>;
  /** The errors with which a fault has stopped replicas. That fault also restarts their nodes. */
  readonly injectedStops: Set<Error>;
  /**
   * The members that were stopping, absent or unable since they last lost a vote in partition 0.
   */
  readonly mayLoseVote: Set<NodeId>;
  /** The members that have been absent for long enough to be removed. */
  readonly mayBeRemoved: Set<NodeId>;
  /** When the members of each partition last changed. */
  readonly changedAtMs: Map<PartitionId, number>;
}

export function newMachineGroup(): MachineGroup {
  return {
    isReplacing: false,
    heardAtMs: new Map(),
    ableAtMs: new Map(),
    injectedStops: new Set(),
    mayLoseVote: new Set(),
    mayBeRemoved: new Set(),
    changedAtMs: new Map(),
  };
}
