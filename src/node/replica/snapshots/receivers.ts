// Lets a peer finish receiving a snapshot although the leader changes (`resumed-transfer.ts`). That
// peer, the receiver, sends a reminder to all members once per election timeout. While reminders
// arrive, every member retains the log after the snapshot, and the sender also pins the snapshot
// itself.

import type { NodeId, SnapshotIdentity } from '../../../ports/transport.ts';
import { type LogIndex, Role, type Snapshot } from '../../../raft/types.ts';
import { storedName } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { transferKeyOf } from '../state/transfers.ts';
import { isDiskFull } from '../storage/queue.ts';
import { bytesAt } from './marks.ts';
import { endSnapshotHold, holdSnapshot } from './stored.ts';

/** Election timeouts after the last reminder for which the snapshot, and the log, are kept. */
export const reminderLimits = { snapshotElections: 3, logElections: 10 } as const;

/**
 * A reminder is a progress report for this dummy snapshot of zero bytes. No real transfer has zero
 * bytes.
 */
export function reminderOf(index: LogIndex): SnapshotIdentity {
  return { index, byteLength: 0, checksum: 0 };
}

/** Handles the reminder of a peer that receives a snapshot at `index`. */
export function noteReceiver(
  replicas: Replicas,
  partition: Partition,
  peer: NodeId,
  index: LogIndex,
): void {
  const { retention, raft } = partition;
  if (retention.receivers?.get(peer)?.index !== index) forgetReceiver(replicas, partition, peer);
  if (index < raft.log.compactedIndex) return;
  let snapshot = retention.receivers?.get(peer)?.snapshot;
  if (snapshot === undefined) {
    snapshot = sentSnapshot(replicas, partition, { peer, index });
    holdSnapshot(partition, storedName(snapshot?.data));
  }
  retention.receivers ??= new Map();
  retention.receivers.set(peer, { index, lastSeenTick: replicas.node.tickCount, snapshot });
  replicas.checkpoints.withReceivers.add(partition);
}

/** The snapshot at `index`, if this node is the one that sends it to the peer. */
function sentSnapshot(
  { snapshots: { sends, serves } }: Replicas,
  partition: Partition,
  { peer, index }: { readonly peer: NodeId; readonly index: LogIndex },
): Snapshot | undefined {
  const key = transferKeyOf(partition, peer);
  const sent = [sends.get(key)?.message.snapshot, serves.has(key) && partition.snapshots.latest];
  return sent.find((each) => each && each.index === index) || undefined;
}

/**
 * Unpins the snapshot of a peer that has all its bytes, or is silent. The peer may still need the
 * log.
 */
export function releaseSnapshot(replicas: Replicas, partition: Partition, peer: NodeId): void {
  const receiver = partition.retention.receivers?.get(peer);
  if (receiver?.snapshot === undefined) return;
  const name = storedName(receiver.snapshot.data);
  receiver.snapshot = undefined;
  endSnapshotHold(replicas, partition, name);
}

/**
 * Forgets the receivers that are silent or have installed their snapshot, and those for which more
 * log is retained than the disk has free.
 */
export function reviewReceivers(replicas: Replicas, partition: Partition): void {
  const { retention } = partition;
  const freeBytes = isDiskFull(replicas) ? 0 : (replicas.wal.space?.()?.freeBytes ?? Infinity);
  for (const [peer, { index, lastSeenTick }] of retention.receivers ?? []) {
    const elections = (replicas.node.tickCount - lastSeenTick) / replicas.settings.electionTicks;
    if (elections >= reminderLimits.snapshotElections) releaseSnapshot(replicas, partition, peer);
    const isSilent = elections >= reminderLimits.logElections;
    // Without this receiver, the log could be compacted up to `allowedIndex`.
    const keptBytes = bytesAt(partition, retention.allowedIndex) - bytesAt(partition, index);
    if (isSilent || keptBytes > freeBytes || hasInstalled(replicas, partition, { peer, index }))
      forgetReceiver(replicas, partition, peer);
  }
}

/**
 * Whether the peer has installed the snapshot. Only a leader knows this. From then on,
 * `catch-up.ts` keeps the log for that peer.
 */
function hasInstalled(
  { peers }: Replicas,
  { raft }: Partition,
  { peer, index }: { readonly peer: NodeId; readonly index: LogIndex },
): boolean {
  const replicaId = peers.replicaIds.get(peer);
  if (raft.role !== Role.leader || replicaId === undefined) return false;
  return (raft.progress.get(replicaId)?.matchIndex ?? 0) >= index;
}

export function forgetReceiver(replicas: Replicas, partition: Partition, peer: NodeId): void {
  const { retention } = partition;
  releaseSnapshot(replicas, partition, peer);
  retention.receivers?.delete(peer);
  if (retention.receivers?.size === 0) retention.receivers = undefined;
}
