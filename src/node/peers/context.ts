// What a node keeps about the other nodes, and its ways to reach them.

import type {
  Endpoint,
  MemberAddress,
  MemberStart,
  NodeId,
  Transport,
} from '../../ports/transport.ts';
import type { ReplicaId } from '../../raft/types.ts';
import type { Shared } from '../shared/context.ts';
import type { Outbox } from './outbox.ts';
import type { Answers, PeerCalls } from './pending-calls.ts';
import type { Releases } from './releases.ts';

export interface PeerHistory {
  /** Counted in ticks, so that a node that stood still accuses nobody. */
  silentTicks: number;
  heardAtTick: number;
}

export interface Peers extends Shared {
  readonly transport: Transport;
  readonly outbox: Outbox;
  /** Makes sure that the outbox is flushed soon. */
  readonly scheduleFlush: () => void;
  readonly calls: PeerCalls;
  readonly answers: Answers;
  /** Ends the pauses of those who wait to try again. */
  readonly sleepers: Set<() => void>;
  /** The current replica id of each node, the same in every partition. A readmission changes it. */
  readonly replicaIds: Map<NodeId, ReplicaId>;
  readonly nodeIds: Map<ReplicaId, NodeId>;
  readonly reachable: Set<NodeId>;
  readonly contacts: Map<NodeId, PeerHistory>;
  readonly releases: Releases;
  /** The version of the map that each peer has told last. Releases whose map cannot change tell none. */
  readonly mapVersions: Map<NodeId, number>;
  /** The last known addresses of peers. */
  readonly endpoints: Map<NodeId, Endpoint>;
  /** The addresses that peers announced about themselves. */
  readonly addresses: Map<NodeId, MemberAddress>;
  /** The last known starts of peers. */
  readonly starts: Map<NodeId, MemberStart>;
}

export function newPeers(
  shared: Shared,
  given: Pick<
    Peers,
    'transport' | 'outbox' | 'scheduleFlush' | 'replicaIds' | 'releases' | 'starts'
  >,
): Peers {
  return {
    ...shared,
    ...given,
    calls: new Map(),
    answers: new Map(),
    sleepers: new Set(),
    nodeIds: new Map([...given.replicaIds].map(([nodeId, replicaId]) => [replicaId, nodeId])),
    reachable: new Set(),
    contacts: new Map(),
    mapVersions: new Map(),
    endpoints: new Map(),
    addresses: new Map(),
  };
}
