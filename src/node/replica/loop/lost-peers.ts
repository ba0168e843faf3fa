// Ends what is under way with a peer whose connection was lost, or that was removed from the
// cluster. A failure is noticed once, by the transport; all partitions learn of the failure here.

import type { NodeId } from '../../../ports/transport.ts';
import { reportUnreachable } from '../../../raft/raft.ts';
import { failCalls, noteDisconnected, tryNoteForwardsLost } from '../../peers/index.ts';
import { noteUnreached } from '../leadership/stalls.ts';
import { failForwardsTo } from '../proposals/forwarded.ts';
import { endTransfers } from '../snapshots/receiving.ts';
import type { Replicas } from '../state/context.ts';
import { guard, markDirty } from '../turns.ts';

/** The peer is no longer reachable. */
export function losePeer(replicas: Replicas, peer: NodeId): void {
  if (tryNoteForwardsLost(replicas.peers, peer)) noteUnreached(replicas, [peer]);
  noteDisconnected(replicas.peers, peer);
  endTransfers(replicas, peer);
  failCalls(replicas.peers, peer);
  const replicaId = replicas.peers.replicaIds.get(peer);
  if (replicaId === undefined) return;
  for (const partition of replicas.partitions.values()) {
    failForwardsTo(replicas, partition, peer);
    guard(replicas, partition, () => reportUnreachable(partition.raft, replicaId));
    markDirty(replicas, partition);
  }
}
