// The state that a partition keeps for its leader.

import type { NodeId } from '../../../ports/transport.ts';
import { Waits } from '../../shared/index.ts';

export interface Leadership {
  /** Callers that wait for the given leader, or for any (undefined). */
  readonly waits: Waits<NodeId, NodeId | undefined>;
  /** The leader in the last `leaderChanged` event. */
  reported: NodeId | undefined;
  /** The peer that last answered as the leader. A node without a replica knows no more. */
  found: NodeId | undefined;
}

export function newLeadership(): Leadership {
  return { waits: new Waits(), reported: undefined, found: undefined };
}

/**
 * What the node has done about a disk that does not respond or is full (`leadership/giving-up.ts`).
 */
export interface Stall<Partition> {
  /** When the write that hangs began, on the monotonic clock. */
  sinceMs: number | undefined;
  /** The partitions for which that stall was logged. */
  readonly reported: Set<Partition>;
  /** How often each partition's leadership was offered since the disk became full. */
  readonly offers: Map<Partition, number>;
}
