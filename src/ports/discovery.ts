// Finds the endpoints of nodes. Membership is committed in partition 0 and never depends on
// discovery.

import type { Clock } from './clock.ts';
import type { Endpoint, NodeId } from './node-id.ts';
import type { Observer } from './observer.ts';

/** A discovered node. `nodeId` is absent when only the address is known. */
export interface DiscoveredNode {
  readonly nodeId: NodeId | undefined;
  readonly endpoint: Endpoint;
}

/**
 * What a node passes to its discovery. A discovery that announces nothing and sets no timers does
 * not need the context.
 */
export interface DiscoveryContext {
  /** The node itself, which already listens. A discovery may announce this node to the others. */
  readonly self: {
    readonly nodeId: NodeId;
    readonly endpoint: Endpoint;
    /** Random at every start: distinguishes two processes with the same id. */
    readonly startId: string;
  };
  readonly clock: Clock;
  readonly observer: Observer;
  /** For the registries of the library alone: why requests keep failing, or that they do not. */
  readonly _noteFailure?: (failure: string | undefined) => void;
}

/** Finds the endpoints of other nodes. It does not decide who is a member: the cluster does. */
export interface Discovery {
  /**
   * A fixed list of all nodes with their ids. The list names the initial members when the option
   * `members` does not. A discovery that searches for nodes has no such list.
   */
  readonly fixedNodes?: Readonly<Record<NodeId, Endpoint>>;
  /**
   * Starts, and calls `changed` with all known nodes, now and after each change. The node itself
   * may be among them. No id has two endpoints.
   *
   * @throws INVALID_OPTION an endpoint is malformed, or other nodes could not reach the endpoint of
   *   this node
   * @throws DISCOVERY_FAILED it cannot search for nodes
   */
  open(
    changed: (nodes: readonly DiscoveredNode[]) => void,
    context: DiscoveryContext,
  ): Promise<void>;
  /** Withdraws the announcement where possible, and no longer calls `changed`. Idempotent. */
  close(): Promise<void>;
}
