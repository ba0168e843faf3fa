// Sends the pieces (chunks) of a stored snapshot within the node's rate limit, for the leader
// (`sending.ts`) or for a member that sends on its behalf (`send-for-leader.ts`). Those two decide
// which piece is next.

import { crc32 } from 'node:zlib';
import { assert, must } from '../../../base/assert.ts';
import { isKommanderError } from '../../../base/errors.ts';
import {
  type FrameItem,
  Lane,
  type NodeId,
  type SnapshotIdentity,
} from '../../../ports/transport.ts';
import type { Snapshot } from '../../../raft/types.ts';
import { itemBytesMax, smallestFrameLimit } from '../../peers/index.ts';
import {
  descriptorOf,
  nowMs,
  originalIndex,
  pieceBytesMax,
  storedName,
} from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { type Transfer, transferKeyOf } from '../state/transfers.ts';
import type { ReadPiece } from './piece-buffers.ts';
import { readPiece, returnBuffer } from './piece-buffers.ts';
import {
  awaitRemoval,
  endSnapshotHold,
  forgetLatestSnapshot,
  holdSnapshot,
  isStoreFailure,
  openStored,
} from './stored.ts';

/**
 * How much of the rate may be used in one burst. A long burst blocks the event loops and disks of
 * both nodes, so pieces are spaced evenly, and a late timer catches up only this much.
 */
const burstMsMax = 10;

/** Whether both are the same snapshot. */
export function isSameSnapshot(a: SnapshotIdentity, b: SnapshotIdentity): boolean {
  return a.index === b.index && a.byteLength === b.byteLength && a.checksum === b.checksum;
}

/**
 * By how many entries a snapshot's state is ahead of its index, as a machine's own store may be
 * after a restart. Such a snapshot must not be exchanged for another one. The checksum does not
 * prevent that, because all states that end with their own CRC-32 have the same.
 */
export function entriesAhead({ gaps }: Partition, { index, data }: Snapshot): number {
  return Math.max(0, (descriptorOf(data)?.machineIndex ?? 0) - originalIndex(gaps, index));
}

/** What differs between the transfers of a leader and those on its behalf. */
export interface TransferRules<Kind extends Transfer> {
  readonly isWanted: (transfer: Kind) => boolean;
  readonly hasNext: (replicas: Replicas, transfer: Kind) => boolean;
  /** Resolves with whether the next piece may follow at once. */
  readonly sendNext: (replicas: Replicas, transfer: Kind) => Promise<boolean>;
  /** Ends a transfer whose snapshot cannot be read. */
  readonly fail: (replicas: Replicas, transfer: Kind) => void;
}

/** Begins a transfer, which pins its snapshot until `endTransfer`. */
export function beginTransfer(
  partition: Partition,
  peer: NodeId,
  { index, data }: Snapshot,
): Transfer {
  const stored = descriptorOf(data)?.stored;
  const identity = { index, byteLength: stored?.byteLength ?? 0, checksum: stored?.checksum ?? 0 };
  holdSnapshot(partition, stored?.name);
  return {
    partition,
    peer,
    stored,
    identity,
    reader: undefined,
    isPumping: false,
    isEnded: false,
    timer: undefined,
  };
}

export function endTransfer(
  replicas: Replicas,
  transfers: Map<string, Transfer>,
  transfer: Transfer,
): void {
  const { partition, peer, stored } = transfer;
  assert(!transfer.isEnded, 'a transfer ends its hold once');
  transfer.isEnded = true;
  transfers.delete(transferKeyOf(partition, peer));
  transfer.timer?.cancel();
  endSnapshotHold(replicas, partition, stored?.name);
  if (!transfer.isPumping) void closeReader(replicas, transfer);
}

/**
 * Ends the transfers to `peer`, or all of them, after the connection was lost. The leader starts
 * new ones after a reconnect.
 */
export function endOutgoingTransfers(replicas: Replicas, peer?: NodeId): void {
  for (const transfers of [replicas.snapshots.sends, replicas.snapshots.serves]) {
    for (const transfer of transfers.values())
      if (peer === undefined || transfer.peer === peer) endTransfer(replicas, transfers, transfer);
  }
}

/** Sends as many pieces as the rules and the rate allow. */
export function pump<Kind extends Transfer>(
  replicas: Replicas,
  transfer: Kind,
  rules: TransferRules<Kind>,
): void {
  if (transfer.isPumping || transfer.isEnded || !rules.hasNext(replicas, transfer)) return;
  transfer.isPumping = true;
  sendPieces(replicas, transfer, rules)
    .catch((error: unknown) => {
      noteUnreadable(replicas, transfer, error);
      if (!transfer.isEnded) rules.fail(replicas, transfer);
    })
    .catch((error: unknown) => replicas.loop.stopPartition(transfer.partition, error));
}

export async function readPieceOf(
  replicas: Replicas,
  transfer: Transfer,
  offset: number,
): Promise<ReadPiece> {
  const stored = must(transfer.stored, 'only a stored snapshot has pieces');
  transfer.reader ??= await openStored(replicas, transfer.partition, stored);
  return await readPiece(replicas.snapshots.idleBuffers, transfer.reader, offset);
}

/** @returns false if the outbox is full or the connection lost; the next tick retries */
export function trySendPiece(
  replicas: Replicas,
  transfer: Transfer,
  { bytes, buffer }: ReadPiece,
  offset: number,
): boolean {
  const partBytes = itemBytesMax(smallestFrameLimit(replicas.peers, [transfer.peer]));
  const reuse = (): void => returnBuffer(replicas.snapshots.idleBuffers, buffer);
  if (bytes.byteLength <= partBytes) {
    const isQueued = trySendBytes(replicas, transfer, { bytes, offset }, reuse);
    if (!isQueued) reuse();
    return isQueued;
  }
  // Small frames need the piece in parts. These share its buffer, which is therefore not reused.
  for (let at = 0; at < bytes.byteLength; at += partBytes) {
    const part = { bytes: bytes.subarray(at, at + partBytes), offset: offset + at };
    if (!trySendBytes(replicas, transfer, part)) return false;
  }
  return true;
}

function trySendBytes(
  replicas: Replicas,
  { partition, peer, identity: snapshot }: Transfer,
  { bytes, offset }: { readonly bytes: Uint8Array; readonly offset: number },
  sent?: () => void,
): boolean {
  const position = { partitionId: partition.id, snapshot, offset };
  const item: FrameItem = { kind: 'snapshotPiece', ...position, bytes, checksum: crc32(bytes) };
  const frame = { timestamp: replicas.time.hybridClock.now(), items: [item] };
  const isQueued = replicas.peers.transport.send(peer, Lane.snapshot, frame, sent);
  if (isQueued) replicas.snapshots.allowance.bytes -= bytes.byteLength;
  return isQueued;
}

/** @returns whether the item was queued */
export function transmit(replicas: Replicas, peer: NodeId, lane: Lane, item: FrameItem): boolean {
  return replicas.peers.transport.send(peer, lane, {
    timestamp: replicas.time.hybridClock.now(),
    items: [item],
  });
}

async function sendPieces<Kind extends Transfer>(
  replicas: Replicas,
  transfer: Kind,
  rules: TransferRules<Kind>,
): Promise<void> {
  try {
    while (!transfer.isEnded && rules.hasNext(replicas, transfer)) {
      const waitMs = rateWaitMs(replicas);
      if (waitMs > 0) {
        transfer.timer?.cancel();
        transfer.timer = replicas.settings.clock.setTimer(waitMs, () => {
          if (rules.isWanted(transfer)) pump(replicas, transfer, rules);
        });
        return;
      }
      if (!(await rules.sendNext(replicas, transfer))) return;
    }
  } finally {
    transfer.isPumping = false;
    if (transfer.isEnded) await closeReader(replicas, transfer);
  }
}

/** Milliseconds, rounded up, until the rate limit allows another piece; 0 if it does now. */
function rateWaitMs(replicas: Replicas): number {
  const { allowance } = replicas.snapshots;
  const perMs = replicas.settings.snapshotBytesPerSecond / 1_000;
  const now = nowMs(replicas);
  const bytesMax = Math.max(2 * pieceBytesMax, burstMsMax * perMs);
  allowance.bytes = Math.min(bytesMax, allowance.bytes + (now - allowance.atMs) * perMs);
  allowance.atMs = now;
  return Math.max(0, Math.ceil((pieceBytesMax - allowance.bytes) / perMs));
}

/**
 * Reports a stored snapshot that could not be read, and stops offering it, so that the next peer
 * gets a new one. A read error counts like a wrong checksum: a bad sector does not recover either.
 *
 * @throws `error` if it is not a read error
 */
function noteUnreadable(replicas: Replicas, { partition, stored }: Transfer, error: unknown): void {
  if (!isKommanderError(error, 'SNAPSHOT_CORRUPT') && !isStoreFailure(error)) throw error;
  const fields = { partitionId: partition.id, snapshot: stored?.name, error };
  replicas.observe({ level: 'error', name: 'snapshot-not-read', fields });
  const isNewest = storedName(partition.snapshots.latest?.data) === stored?.name;
  if (isNewest) forgetLatestSnapshot(partition);
}

async function closeReader(replicas: Replicas, transfer: Transfer): Promise<void> {
  const { reader } = transfer;
  transfer.reader = undefined;
  if (reader !== undefined) await awaitRemoval(replicas, reader.close());
}
