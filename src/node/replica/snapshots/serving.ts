// Sends pieces of a snapshot on behalf of another leader, which the option `snapshotsFrom` relieves of that load. The
// transfer remains the leader's: it announces its own snapshot, tracks what the receiver has, and requests one piece
// after the other. A member that stores the same bytes sends the requested pieces, and the receiver checks them
// against the leader's announcement.

import { Lane, type NodeId, type SnapshotPieceRequestItem } from '../../../ports/transport.ts';
import { descriptorOf } from '../../shared/formats/snapshot-descriptor.ts';
import { pieceBytesMax } from '../../shared/state-stream.ts';
import { stopPartition } from '../failure.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { SnapshotServe } from '../state/snapshots/transfers.ts';
import { peerWindowBytes, readPiece } from './piece-buffers.ts';
import {
  closeReader,
  isSame,
  keyOf,
  noteUnreadable,
  rateWaitMs,
  sendPiece,
  transmit,
} from './pieces.ts';
import { endSnapshotHold, holdSnapshot, openStored } from './stored.ts';

/** Requested pieces queued for one peer; a leader never requests more at a time. */
const waitingMax = peerWindowBytes / pieceBytesMax;

/**
 * Handles a leader's request for a piece. If this node cannot send it, it refuses, and the leader sends the piece
 * itself.
 */
export function handleSnapshotPieceRequest(
  replicas: Replicas,
  partition: Partition,
  from: NodeId,
  item: SnapshotPieceRequestItem,
): void {
  const serve = serveFor(replicas, partition, from, item);
  if (serve === undefined) {
    refuseServing(replicas, { partition, leader: from, identity: item.snapshot });
    return;
  }
  serve.leader = from;
  if (item.offset >= serve.identity.byteLength) return;
  serve.silentTicks = 0;
  if (serve.offsets.length >= waitingMax) return;
  serve.offsets.push(item.offset);
  pump(replicas, serve);
}

/** Tells the leader that this node does not have the requested snapshot. */
function refuseServing(
  replicas: Replicas,
  { partition, leader, identity }: Pick<SnapshotServe, 'partition' | 'leader' | 'identity'>,
): void {
  transmit(replicas, leader, Lane.control, {
    kind: 'snapshotProgress',
    partitionId: partition.id,
    snapshot: identity,
    receivedBytes: 0,
    isBroken: true,
  });
}

function serveFor(
  replicas: Replicas,
  partition: Partition,
  from: NodeId,
  { to, snapshot: identity }: SnapshotPieceRequestItem,
): SnapshotServe | undefined {
  const { nodeId, snapshotSendsMax } = replicas.settings;
  const present = replicas.snapshots.serves.get(keyOf(partition, to));
  if (present !== undefined && isSame(present.identity, identity)) return present;
  const index = partition.snapshots.latest?.index ?? 0;
  const stored = descriptorOf(partition.snapshots.latest?.data)?.stored;
  if (to === nodeId || stored === undefined || !isSame(identity, { index, ...stored })) {
    return undefined;
  }
  if (present !== undefined) endServe(replicas, present);
  if (replicas.snapshots.serves.size >= snapshotSendsMax) return undefined;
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
  replicas.snapshots.serves.set(keyOf(partition, to), serve);
  const fields = { partitionId: partition.id, snapshot: stored.name, peer: to };
  replicas.observe({ level: 'info', name: 'snapshot-served', fields });
  return serve;
}

/**
 * Ends transfers whose leader has stopped requesting pieces, and resumes those that a full outbox held up. Called at
 * every tick.
 */
export function tickSnapshotServes(replicas: Replicas): void {
  for (const serve of replicas.snapshots.serves.values()) {
    serve.silentTicks += 1;
    const isOver = serve.silentTicks > replicas.settings.electionTicks;
    if (isOver || serve.partition.stopped !== undefined) endServe(replicas, serve);
    else pump(replicas, serve);
  }
}

function pump(replicas: Replicas, serve: SnapshotServe): void {
  if (serve.isPumping) return;
  serve.isPumping = true;
  sendRequested(replicas, serve)
    .catch((error: unknown) => failReading(replicas, serve, error))
    .catch((error: unknown) => stopPartition(replicas, serve.partition, error));
}

async function sendRequested(replicas: Replicas, serve: SnapshotServe): Promise<void> {
  const { partition, to, identity, offsets } = serve;
  try {
    while (isPresent(replicas, serve) && offsets.length > 0) {
      const waitMs = rateWaitMs(replicas);
      if (waitMs > 0) {
        pumpLater(replicas, serve, waitMs);
        break;
      }
      serve.reader ??= await openStored(replicas, partition, serve.stored);
      const offset = offsets[0] as number;
      const piece = await readPiece(replicas.snapshots.idleBuffers, serve.reader, offset);
      if (!isPresent(replicas, serve)) break;
      const place = { partitionId: partition.id, snapshot: identity, offset };
      if (!sendPiece(replicas, to, piece, place)) break;
      offsets.shift();
    }
  } finally {
    serve.isPumping = false;
    if (!isPresent(replicas, serve)) await closeReader(replicas, serve);
  }
}

function pumpLater(replicas: Replicas, serve: SnapshotServe, delayMs: number): void {
  serve.timer?.cancel();
  serve.timer = replicas.settings.clock.setTimer(delayMs, () => {
    if (serve.partition.stopped === undefined) pump(replicas, serve);
  });
}

function isPresent(replicas: Replicas, serve: SnapshotServe): boolean {
  return replicas.snapshots.serves.get(keyOf(serve.partition, serve.to)) === serve;
}

/** The stored snapshot is damaged: stop sending it and tell the leader. */
function failReading(replicas: Replicas, serve: SnapshotServe, error: unknown): void {
  noteUnreadable(replicas, serve, error);
  if (!isPresent(replicas, serve)) return;
  endServe(replicas, serve);
  refuseServing(replicas, serve);
}

function endServe(replicas: Replicas, serve: SnapshotServe): void {
  replicas.snapshots.serves.delete(keyOf(serve.partition, serve.to));
  serve.timer?.cancel();
  endSnapshotHold(replicas, serve.partition, serve.stored.name);
  if (!serve.isPumping) void closeReader(replicas, serve);
}

/** Ends the transfers to `peer`, or all of them, after the connection was lost. */
export function endSnapshotServes(replicas: Replicas, peer?: NodeId): void {
  for (const serve of replicas.snapshots.serves.values()) {
    if (peer === undefined || serve.to === peer) endServe(replicas, serve);
  }
}
