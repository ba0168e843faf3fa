// What sending a stored snapshot needs on either node, the leader (`sending.ts`) or a member that sends on
// its behalf (`serving.ts`): the rate limit, the piece message, and the handling of unreadable snapshots.

import { crc32 } from 'node:zlib';
import { isKommanderError } from '../../../base/errors.ts';
import type { SnapshotReader } from '../../../ports/snapshot-store.ts';
import {
  type FrameItem,
  Lane,
  type NodeId,
  type SnapshotIdentity,
  type SnapshotPieceItem,
} from '../../../ports/transport.ts';
import { nowMs } from '../../shared/context.ts';
import type { NamedSnapshot } from '../../shared/formats/snapshot-descriptor.ts';
import { storedName } from '../../shared/formats/snapshot-descriptor.ts';
import { pieceBytesMax } from '../../shared/state-stream.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { ReadPiece } from './piece-buffers.ts';
import { giveBack } from './piece-buffers.ts';
import { discarded, isStoreFailure } from './stored.ts';

/**
 * How much of the rate may be used in one burst. A long burst blocks the event loops and disks of both nodes, so
 * pieces are spaced evenly, and a late timer catches up only this much.
 */
const burstMsMax = 10;

/** Key of a partition's transfer to `peer`. */
export function keyOf(partition: Partition, peer: NodeId): string {
  return `${partition.id} ${peer}`;
}

/** Whether both are the same snapshot. */
export function isSame(a: SnapshotIdentity, b: SnapshotIdentity): boolean {
  return a.index === b.index && a.byteLength === b.byteLength && a.checksum === b.checksum;
}

/** Milliseconds, rounded up, until the rate limit allows another piece; 0 if it does now. */
export function rateWaitMs(replicas: Replicas): number {
  const {
    snapshots: { allowance },
    settings,
  } = replicas;
  const perMs = settings.snapshotBytesPerSecond / 1_000;
  const now = nowMs(replicas);
  const bytesMax = Math.max(2 * pieceBytesMax, burstMsMax * perMs);
  allowance.bytes = Math.min(bytesMax, allowance.bytes + (now - allowance.atMs) * perMs);
  allowance.atMs = now;
  return Math.max(0, Math.ceil((pieceBytesMax - allowance.bytes) / perMs));
}

/**
 * @returns whether the piece was queued; if not, the outbox is full or the connection lost, and the next tick retries
 */
export function sendPiece(
  replicas: Replicas,
  peer: NodeId,
  { bytes, buffer }: ReadPiece,
  place: Pick<SnapshotPieceItem, 'partitionId' | 'snapshot' | 'offset'>,
): boolean {
  const item: SnapshotPieceItem = {
    kind: 'snapshotPiece',
    ...place,
    bytes,
    checksum: crc32(bytes),
  };
  const frame = { timestamp: replicas.time.hybrid.now(), items: [item] };
  if (
    !replicas.peers.transport.send(peer, Lane.snapshot, frame, () =>
      giveBack(replicas.snapshots.idleBuffers, buffer),
    )
  ) {
    giveBack(replicas.snapshots.idleBuffers, buffer);
    return false;
  }
  replicas.snapshots.allowance.bytes -= bytes.byteLength;
  return true;
}

/**
 * Reports a stored snapshot that could not be read, and stops offering it to peers. Read errors are treated like a
 * wrong checksum: a bad sector does not recover either.
 *
 * @throws `error` if it is not a read error
 */
export function noteUnreadable(
  replicas: Replicas,
  of: { readonly partition: Partition; readonly stored: NamedSnapshot | undefined },
  error: unknown,
): void {
  const { partition, stored } = of;
  if (!isKommanderError(error, 'SNAPSHOT_CORRUPT') && !isStoreFailure(error)) throw error;
  const fields = { partitionId: partition.id, snapshot: stored?.name, error };
  replicas.observe({ level: 'error', name: 'snapshot-not-read', fields });
  const isNewest = storedName(partition.snapshots.latest?.data) === stored?.name;
  if (isNewest) partition.snapshots.latest = undefined;
}

/** Closes the file if it is open. */
export async function closeReader(
  replicas: Replicas,
  of: { reader: SnapshotReader | undefined },
): Promise<void> {
  const { reader } = of;
  of.reader = undefined;
  if (reader !== undefined) await discarded(replicas, reader.close());
}

/** @returns whether the item was queued */
export function transmit(replicas: Replicas, peer: NodeId, lane: Lane, item: FrameItem): boolean {
  return replicas.peers.transport.send(peer, lane, {
    timestamp: replicas.time.hybrid.now(),
    items: [item],
  });
}
