// Sends pieces (chunks) of a snapshot on behalf of the leader, to take that load off the leader
// (the option `snapshotsFrom`). Such a transfer is called a serve. The transfer remains the
// leader's: the leader announces its own snapshot, tracks what the receiver has, and requests one
// piece after the other. A member that stores the same bytes sends the requested pieces, and the
// receiver checks them against the leader's announcement. After a change of leader, the receiver
// makes such requests itself (`resumed-transfer.ts`).

import { must } from '../../../base/assert.ts';
import { Lane, type NodeId, type SnapshotPieceRequestItem } from '../../../ports/transport.ts';
import { descriptorOf, pieceBytesMax } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import { isInDoubt, type Partition } from '../state/partition.ts';
import { type SnapshotServe, transferKeyOf } from '../state/transfers.ts';
import {
  beginTransfer,
  endTransfer,
  entriesAhead,
  isSameSnapshot,
  pump,
  readPieceOf,
  type TransferRules,
  transmit,
  trySendPiece,
} from './pieces.ts';
import { patienceLimits } from './resumed-transfer.ts';
import { windowBytesMax } from './window.ts';

/** Requested pieces queued for one peer; a leader never requests more at a time. */
const waitingMax = windowBytesMax / pieceBytesMax;

/** For `pump`, which calls `sendNext` as long as `hasNext` and the send rate allow. */
const rules: TransferRules<SnapshotServe> = {
  isWanted: ({ partition }) => partition.stopError === undefined,
  hasNext: (_, { offsets }) => offsets.length > 0,
  sendNext,
  fail(replicas, serve) {
    endTransfer(replicas, replicas.snapshots.serves, serve);
    refuseServing(replicas, serve);
  },
};

/**
 * Handles a leader's request for a piece. If this node cannot send it, it refuses, and the leader
 * sends the piece itself.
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
  if (serve.offsets.length >= waitingMax || serve.offsets.includes(item.offset)) return;
  serve.offsets.push(item.offset);
  pump(replicas, serve, rules);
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

/**
 * Finds or begins the transfer to which a request belongs. Undefined if this node must refuse: for
 * example, its replica may have diverged, it lacks that snapshot, or it runs too many transfers.
 */
function serveFor(
  replicas: Replicas,
  partition: Partition,
  from: NodeId,
  { to, snapshot: identity }: SnapshotPieceRequestItem,
): SnapshotServe | undefined {
  const { nodeId, snapshotSendsMax } = replicas.settings;
  if (isInDoubt(partition)) return undefined;
  const currentServe = replicas.snapshots.serves.get(transferKeyOf(partition, to));
  if (currentServe !== undefined && isSameSnapshot(currentServe.identity, identity))
    return currentServe;
  const pinnedSnapshot = partition.retention.receivers?.get(to)?.snapshot;
  const latest =
    pinnedSnapshot?.index === identity.index ? pinnedSnapshot : partition.snapshots.latest;
  const stored = descriptorOf(latest?.data)?.stored;
  if (to === nodeId || latest === undefined || stored === undefined) return undefined;
  if (!isSameSnapshot(identity, { index: latest.index, ...stored })) return undefined;
  // A receiver that asks by itself goes by this node's own announcement.
  if (from !== to && entriesAhead(partition, latest) > 0) return undefined;
  if (currentServe !== undefined) endTransfer(replicas, replicas.snapshots.serves, currentServe);
  if (replicas.snapshots.serves.size >= snapshotSendsMax) return undefined;
  const transfer = beginTransfer(partition, to, latest);
  const serve: SnapshotServe = { ...transfer, leader: from, offsets: [], silentTicks: 0 };
  replicas.snapshots.serves.set(transferKeyOf(partition, to), serve);
  const fields = { partitionId: partition.id, snapshot: stored.name, peer: to };
  replicas.observe({ level: 'info', name: 'snapshot-served', fields });
  return serve;
}

/**
 * Ends transfers whose leader has stopped requesting pieces, and resumes those that a full outbox
 * held up. Called at every tick.
 */
export function tickSnapshotServes(replicas: Replicas): void {
  for (const serve of replicas.snapshots.serves.values()) {
    serve.silentTicks += 1;
    // The rate limit may hold requested pieces up for longer than an election timeout.
    const elections = serve.offsets.length > 0 ? patienceLimits.electionsMax : 1;
    const isOver = serve.silentTicks > elections * replicas.settings.electionTicks;
    if (isOver || serve.partition.stopError !== undefined)
      endTransfer(replicas, replicas.snapshots.serves, serve);
    else pump(replicas, serve, rules);
  }
}

async function sendNext(replicas: Replicas, serve: SnapshotServe): Promise<boolean> {
  const offset = must(serve.offsets[0], 'a piece was requested');
  const piece = await readPieceOf(replicas, serve, offset);
  if (serve.isEnded || !trySendPiece(replicas, serve, piece, offset)) return false;
  serve.offsets.shift();
  serve.silentTicks = 0;
  return true;
}
