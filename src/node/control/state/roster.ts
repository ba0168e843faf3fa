// What a node keeps to spread the roster, to admit other nodes, and to bring its own entry up to date.

import type { NodeId } from '../../../ports/transport.ts';

/** A node that has asked this one to be admitted. */
export interface JoinAttempt {
  isRunning: boolean;
  /** Why the last attempt failed. */
  problem: string | undefined;
}

export interface RosterWork {
  /** The tick at which nodes were removed that are still connected, so that they hear of it. It may name this node. */
  readonly removedAtTicks: Map<NodeId, number>;
  readonly joins: Map<NodeId, JoinAttempt>;
  /** Ends the work on this node's own entry; undefined while none is under way. */
  ownChange: AbortController | undefined;
  /** Why that work failed last, as it was logged. */
  ownProblem: string | undefined;
  /** Whether the roster of another cluster was logged. */
  hasRefusedRoster: boolean;
  /** Endpoints that were asked for the roster since the start. */
  lookupCount: number;
}

export function newRosterWork(): RosterWork {
  return {
    removedAtTicks: new Map(),
    joins: new Map(),

    ownChange: undefined,
    ownProblem: undefined,
    hasRefusedRoster: false,
    lookupCount: 0,
  };
}
