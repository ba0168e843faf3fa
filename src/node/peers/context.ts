// What a node keeps about the other nodes, and its ways to reach them.

import type { MemberStart, NodeId, Transport } from '../../ports/transport.ts';
import type { Shared } from '../shared/context.ts';
import type { Outbox } from './outbox.ts';
import type { Answers, PeerCalls } from './pending-calls.ts';
import type { Releases } from './releases.ts';
import type { MemberTable } from './table.ts';
import { newPeer } from './table.ts';

export interface Peers extends Shared, MemberTable {
  readonly transport: Transport;
  readonly outbox: Outbox;
  /** Makes sure that the outbox is flushed soon. */
  readonly scheduleFlush: () => void;
  readonly calls: PeerCalls;
  readonly answers: Answers;
  /** The functions that end the pauses of callers who wait to try again. */
  readonly sleepers: Set<() => void>;
  readonly releases: Releases;
}

/** The peers at a start. `starts` is what the store has of their starts. */
export function newPeers(
  shared: Shared,
  {
    starts,
    ...given
  }: Pick<Peers, 'transport' | 'outbox' | 'scheduleFlush' | 'replicaIds' | 'releases'> & {
    readonly starts: ReadonlyMap<NodeId, MemberStart>;
  },
): Peers {
  const peers: Peers = {
    ...shared,
    ...given,
    calls: new Map(),
    answers: new Map(),
    sleepers: new Set(),
    table: new Map(),
    nodeIds: new Map(),
  };
  for (const [nodeId, replicaId] of given.replicaIds) {
    peers.nodeIds.set(replicaId, nodeId);
    const start = starts.get(nodeId);
    if (nodeId !== shared.settings.nodeId) peers.table.set(nodeId, { ...newPeer(nodeId), start });
  }
  return peers;
}
