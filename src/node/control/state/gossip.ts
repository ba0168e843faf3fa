// What a node keeps to tell its peers about itself and the cluster, and to find them. What it has
// heard of each is in the peer's record.

import type { Timestamp } from '../../../ports/clock.ts';
import type { DiscoveredNode } from '../../../ports/discovery.ts';
import type { Endpoint, MemberStart, NodeId } from '../../../ports/transport.ts';

export interface Gossip {
  /** The option `advertise`, or else where the transport listens. */
  endpoint: Endpoint;
  /** The last report of discovery. */
  discoveredNodes: readonly DiscoveredNode[];
  /** Where peers were last connected, also before this start, if the roster did not say so. */
  readonly lastEndpoints: Map<NodeId, Endpoint>;
  /** This start, and the earlier ones with this directory. */
  ownStart: MemberStart;
  /** The time of the last synced write that peers were told of. */
  toldSyncedAt: Timestamp;
  /** The version of the roster that a peer was last asked for, and until when it is expected. */
  askedRoster: { readonly version: number; readonly untilTick: number };
  /**
   * The tick at which each node was removed, which may be this node. A removed node stays connected
   * for an election timeout, so that it learns of its removal.
   */
  readonly removedAtTicks: Map<NodeId, number>;
  /** Whether this node has met one of another cluster with the same id. */
  hasMetTwin: boolean;
  /** How many endpoints were asked for the roster since the start. */
  lookupCount: number;
}

export function newGossip(endpoint: Endpoint, ownStart: MemberStart): Gossip {
  return {
    endpoint,
    discoveredNodes: [],
    lastEndpoints: new Map(),
    ownStart,
    toldSyncedAt: 0,
    askedRoster: { version: 0, untilTick: 0 },
    removedAtTicks: new Map(),
    hasMetTwin: false,
    lookupCount: 0,
  };
}
