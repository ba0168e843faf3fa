// Finds out whether the present leader could send its snapshot, the rival, sooner than a former
// leader ends the transfer that is under way (`resumed-transfer.ts`). The receiver lets the leader
// send as many pieces (chunks) as its window allows, times them, and drops them. So it loses
// nothing of the transfer if its own link or disk is the slow part, or both senders are slow.
//
// | the timing shows                                     | the transfer                |
// |------------------------------------------------------|-----------------------------|
// | no piece of the rival has arrived                    | goes on                     |
// | pieces wait for this node's disk                     | goes on                     |
// | the rival would need half the remaining time or more | goes on                     |
// | the rival would need less                            | goes on, but is outrun      |
// | it has been outrun for as long as the rival needs    | is replaced by the rival    |

import {
  Lane,
  type NodeId,
  type SnapshotIdentity,
  type SnapshotPieceItem,
} from '../../../ports/transport.ts';
import { pieceBytesMax } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { SnapshotReceive } from '../state/snapshots.ts';
import { isSameSnapshot, transmit } from './pieces.ts';

/** Timings share the link with the transfer, so they take at most a quarter of the time. */
const timingShare = 4;

/** Called with each announcement of another snapshot, which a leader repeats every timeout. */
export function timeRival(
  replicas: Replicas,
  { id: partitionId }: Partition,
  receive: SnapshotReceive,
  { from, identity }: { readonly from: NodeId; readonly identity: SnapshotIdentity },
): void {
  const { rival: last, tickCount, receivedBytes } = receive;
  if (last !== undefined && tickCount < last.askedAtTick + last.pauseTicks) return;
  receive.rival = {
    identity,
    askedAtTick: tickCount,
    bytesBefore: receivedBytes,
    arrivedBytes: 0,
    takenTicks: 0,
    // Pieces that have not arrived may still be on the link.
    pauseTicks:
      last?.arrivedBytes === 0
        ? 2 * last.pauseTicks
        : timingShare * replicas.settings.electionTicks,
  };
  const item = { partitionId, snapshot: identity, receivedBytes: 0, isBroken: true };
  transmit(replicas, from, Lane.control, { kind: 'snapshotProgress', ...item });
}

export function noteRivalPiece(
  { rival, tickCount }: SnapshotReceive,
  { snapshot, offset, bytes }: SnapshotPieceItem,
): void {
  if (rival === undefined || !isSameSnapshot(rival.identity, snapshot)) return;
  if (offset !== rival.arrivedBytes) return;
  rival.arrivedBytes += bytes.byteLength;
  rival.takenTicks = tickCount - rival.askedAtTick + 1;
  rival.pauseTicks = Math.max(rival.pauseTicks, timingShare * rival.takenTicks);
}

/**
 * Called with each announcement of another snapshot. The transfer is outrun while the whole rival
 * would arrive in half the time that the transfer still needs. A link may be quick only for the
 * first pieces, so each change of the sender doubles the lead that the next one needs. That bounds
 * the number of changes.
 * @returns whether it has been outrun for as long as the rival would take, so that a short pause of
 *   the sender does not lose a long transfer
 */
export function reviewRival({ settings }: Replicas, receive: SnapshotReceive): boolean {
  const { rival, identity, receivedBytes, queuedBytes, tickCount, changeCount } = receive;
  // If pieces queue up, this node's disk is the slow part.
  if (rival === undefined || rival.arrivedBytes === 0 || queuedBytes > pieceBytesMax) return false;
  const limitPerTick = (settings.snapshotBytesPerSecond * settings.tickMs) / 1_000;
  const rivalPerTick = Math.min(rival.arrivedBytes / rival.takenTicks, limitPerTick);
  // One more piece may have nearly arrived.
  const perTick =
    (receivedBytes - rival.bytesBefore + pieceBytesMax) / (tickCount - rival.askedAtTick);
  const leftTicks = (identity.byteLength - receivedBytes) / perTick;
  const rivalTicks = rival.identity.byteLength / rivalPerTick;
  if (rivalTicks * 2 ** (changeCount + 1) >= leftTicks) return false;
  receive.outrunTicks += settings.electionTicks;
  return receive.outrunTicks >= rivalTicks;
}
