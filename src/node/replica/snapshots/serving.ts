// Sends pieces of a snapshot on behalf of another leader, which the option `snapshotsFrom` relieves of that load. The
// transfer remains the leader's: it announces its own snapshot, tracks what the receiver has, and requests one piece
// after the other. A member that stores the same bytes sends the requested pieces, and the receiver checks them
// against the leader's announcement.

import { Lane, type NodeId, type SnapshotPieceRequestItem } from '../../../ports/transport.ts';
import type { Host } from '../../host.ts';
import { descriptorOf } from '../../shared/formats/snapshot-descriptor.ts';
import type { Partition } from '../state/partition.ts';
import type { SnapshotServe } from '../state/transfers.ts';
import { peerWindowBytes, pieceBytesMax, readPiece } from './piece-buffers.ts';
import {
  closeReader,
  isSame,
  keyOf,
  noteUnreadable,
  rateWaitMs,
  sendPiece,
  transmit,
} from './pieces.ts';
import { holdSnapshot, openStored, releaseSnapshot } from './stored.ts';

/** Requested pieces queued for one peer; a leader never requests more at a time. */
const waitingMax = peerWindowBytes / pieceBytesMax;

/**
 * Handles a leader's request for a piece. If this node cannot send it, it refuses, and the leader sends the piece
 * itself.
 */
export function handleSnapshotPieceRequest(
  host: Host,
  partition: Partition,
  from: NodeId,
  item: SnapshotPieceRequestItem,
): void {
  const serve = serveFor(host, partition, from, item);
  if (serve === undefined) {
    refuseServing(host, { partition, leader: from, identity: item.snapshot });
    return;
  }
  serve.leader = from;
  if (item.offset >= serve.identity.byteLength) return;
  serve.silentTicks = 0;
  if (serve.offsets.length >= waitingMax) return;
  serve.offsets.push(item.offset);
  pump(host, serve);
}

/** Tells the leader that this node does not have the requested snapshot. */
function refuseServing(
  host: Host,
  { partition, leader, identity }: Pick<SnapshotServe, 'partition' | 'leader' | 'identity'>,
): void {
  transmit(host, leader, Lane.control, {
    kind: 'snapshotProgress',
    partitionId: partition.id,
    snapshot: identity,
    receivedBytes: 0,
    isBroken: true,
  });
}

function serveFor(
  host: Host,
  partition: Partition,
  from: NodeId,
  { to, snapshot: identity }: SnapshotPieceRequestItem,
): SnapshotServe | undefined {
  const { nodeId, snapshotSendsMax } = host.settings;
  const present = host.snapshots.serves.get(keyOf(partition, to));
  if (present !== undefined && isSame(present.identity, identity)) return present;
  const index = partition.snapshots.latest?.index ?? 0;
  const stored = descriptorOf(partition.snapshots.latest?.data)?.stored;
  if (to === nodeId || stored === undefined || !isSame(identity, { index, ...stored })) {
    return undefined;
  }
  if (present !== undefined) endServe(host, present);
  if (host.snapshots.serves.size >= snapshotSendsMax) return undefined;
  const serve: SnapshotServe = {
    partition,
    leader: from,
    to,
    stored,
    identity,
    offsets: [],
    reader: undefined,
    isPumping: false,
    timer: undefined,
    silentTicks: 0,
  };
  holdSnapshot(partition, stored.name);
  host.snapshots.serves.set(keyOf(partition, to), serve);
  const fields = { partitionId: partition.id, snapshot: stored.name, peer: to };
  host.observe({ level: 'info', name: 'snapshot-served', fields });
  return serve;
}

/**
 * Ends transfers whose leader has stopped requesting pieces, and resumes those that a full outbox held up. Called at
 * every tick.
 */
export function tickSnapshotServes(host: Host): void {
  for (const serve of host.snapshots.serves.values()) {
    serve.silentTicks += 1;
    const isOver = serve.silentTicks > host.settings.electionTicks;
    if (isOver || serve.partition.stopped !== undefined) endServe(host, serve);
    else pump(host, serve);
  }
}

function pump(host: Host, serve: SnapshotServe): void {
  if (serve.isPumping) return;
  serve.isPumping = true;
  sendRequested(host, serve)
    .catch((error: unknown) => failReading(host, serve, error))
    .catch((error: unknown) => host.loop.stopPartition(serve.partition, error));
}

async function sendRequested(host: Host, serve: SnapshotServe): Promise<void> {
  const { partition, to, identity, offsets } = serve;
  try {
    while (isPresent(host, serve) && offsets.length > 0) {
      const waitMs = rateWaitMs(host);
      if (waitMs > 0) {
        pumpLater(host, serve, waitMs);
        break;
      }
      serve.reader ??= await openStored(host, partition, serve.stored);
      const offset = offsets[0] as number;
      const piece = await readPiece(host.snapshots.idleBuffers, serve.reader, offset);
      if (!isPresent(host, serve)) break;
      const place = { partitionId: partition.id, snapshot: identity, offset };
      if (!sendPiece(host, to, piece, place)) break;
      offsets.shift();
    }
  } finally {
    serve.isPumping = false;
    if (!isPresent(host, serve)) await closeReader(host, serve);
  }
}

function pumpLater(host: Host, serve: SnapshotServe, delayMs: number): void {
  serve.timer?.cancel();
  serve.timer = host.settings.clock.setTimer(delayMs, () => {
    if (serve.partition.stopped === undefined) pump(host, serve);
  });
}

function isPresent(host: Host, serve: SnapshotServe): boolean {
  return host.snapshots.serves.get(keyOf(serve.partition, serve.to)) === serve;
}

/** The stored snapshot is damaged: stop sending it and tell the leader. */
function failReading(host: Host, serve: SnapshotServe, error: unknown): void {
  noteUnreadable(host, serve, error);
  if (!isPresent(host, serve)) return;
  endServe(host, serve);
  refuseServing(host, serve);
}

function endServe(host: Host, serve: SnapshotServe): void {
  host.snapshots.serves.delete(keyOf(serve.partition, serve.to));
  serve.timer?.cancel();
  releaseSnapshot(host, serve.partition, serve.stored.name);
  if (!serve.isPumping) void closeReader(host, serve);
}

/** Ends the transfers to `peer`, or all of them, after the connection was lost. */
export function endSnapshotServes(host: Host, peer?: NodeId): void {
  for (const serve of host.snapshots.serves.values()) {
    if (peer === undefined || serve.to === peer) endServe(host, serve);
  }
}
