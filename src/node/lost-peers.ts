// Ends what is under way with a peer whose connection was lost, or that was removed from the cluster. A failure is noticed
// once, by the transport; all partitions learn it here.

import type { NodeId } from '../ports/transport.ts';
import { reportUnreachable } from '../raft/raft.ts';
import type { Host } from './host.ts';
import { failCalls } from './peers/calls.ts';
import { failForwardsTo } from './replica/proposals/forwarded.ts';
import { endSnapshotReceives } from './replica/snapshots/receiving.ts';
import { endSnapshotSends } from './replica/snapshots/sending.ts';
import { endSnapshotServes } from './replica/snapshots/serving.ts';
import { guard, markDirty } from './replica/turns.ts';

/** The peer is no longer reachable. */
export function releasePeer(host: Host, peer: NodeId): void {
  host.reachable.delete(peer);
  endTransfers(host, peer);
  failCalls(host, peer);
  const replicaId = host.replicaIds.get(peer);
  if (replicaId === undefined) return;
  for (const partition of host.partitions.values()) {
    failForwardsTo(host, partition, peer);
    guard(host, partition, () => reportUnreachable(partition.raft, replicaId));
    markDirty(host, partition);
  }
}

/** Ends the transfers of snapshots to and from the peer. */
export function endTransfers(host: Host, peer: NodeId): void {
  endSnapshotSends(host, peer);
  endSnapshotServes(host, peer);
  endSnapshotReceives(host, peer);
}
