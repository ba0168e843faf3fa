// The messages that confirm a read need neither a write nor the applier. So an idle node answers
// them as they arrive, without a turn (pass) of its main loop. The answers are sent once the peer's
// frame (batch of messages) has been handled.

import { hasReady, step } from '../../../raft/raft.ts';
import type { PeerMessage } from '../../../raft/types.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { guard, scheduleTurn } from '../turns.ts';
import { handOut } from './ready-loop.ts';

/** @returns false if the message must go the usual way */
export function tryStepForRead(
  replicas: Replicas,
  partition: Partition,
  message: PeerMessage,
): boolean {
  const { turns, writer } = replicas;
  if (turns.isScheduled || !isOnlyForRead(partition, message)) return false;
  replicas.onShortcut?.('readHurried', partition.id);
  guard(replicas, partition, () => {
    step(partition.raft, message);
    if (hasReady(partition.raft)) handOut(replicas, partition);
  });
  // Only a turn starts writes, applies entries and sends the commit indexes that were held back.
  const heldCount = partition.pace?.heldNotices.length ?? 0;
  if (writer.queue.length + turns.toApply.size + heldCount > 0) scheduleTurn(replicas);
  return true;
}

/** Whether the message belongs to a read, and changes neither term, leader nor commit index. */
function isOnlyForRead({ raft }: Partition, message: PeerMessage): boolean {
  if (message.term !== raft.currentTerm || raft.leader === undefined) return false;
  switch (message.type) {
    case 'heartbeat':
      return message.readRound !== undefined && message.leaderCommit <= raft.log.commitIndex;
    case 'heartbeatResponse':
      return message.readRound !== undefined;
    default:
      return message.type === 'readIndex' || message.type === 'readIndexResponse';
  }
}
