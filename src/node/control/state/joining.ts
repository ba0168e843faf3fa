// What a member keeps to admit other nodes, and to bring its own entry in the roster up to date.

import type { NodeId } from '../../../ports/transport.ts';

/** A node that has asked this one to be admitted. */
export interface JoinAttempt {
  isRunning: boolean;
  /** Why the last attempt failed. */
  problem: string | undefined;
}

export interface Joining {
  readonly attempts: Map<NodeId, JoinAttempt>;
  /** Ends the work on this node's own entry; undefined while none is under way. */
  ownChange: AbortController | undefined;
  /** Why that work failed last, as it was logged. */
  ownProblem: string | undefined;
}
