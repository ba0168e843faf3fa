// Dispatches each item of a peer's frame (a batch of messages) that concerns a partition: Raft
// messages, forwarded proposals and their responses, and the pieces of snapshots. A Raft message
// passes several filters before `stepPartition` gives it to the core. A filter may drop it, which
// is safe because Raft tolerates lost messages.

import type { FrameItem, NodeId } from '../../../ports/transport.ts';
import type { PeerMessage } from '../../../raft/types.ts';
import { noteForwardAnswered, noteReceiving } from '../../peers/index.ts';
import { isUnsettled, passesCodeGate } from '../code-gate.ts';
import { meetCompetitor } from '../elections/campaigns.ts';
import { noteLeaderPosition } from '../lag/lagging-replica.ts';
import { noteElectionMessage } from '../leadership/last-resort.ts';
import { showsLostLog } from '../membership/denials.ts';
import { handlePropose, handleProposeResponse, refuseStray } from '../proposals/forwarded.ts';
import { screenAppend } from '../ranges/message-filter.ts';
import { breaksPromise } from '../reads/promises.ts';
import { noteAcknowledged } from '../sending/calling-followers.ts';
import { passesSkipGate } from '../skip-gate.ts';
import { noteCandidate } from '../sleep/sleeping.ts';
import { awaitsLeadersBase } from '../snapshots/leaders-base.ts';
import {
  beginSnapshotReceive,
  endSnapshotReceive,
  handleFetchRefusal,
  handleSnapshotPiece,
} from '../snapshots/receiving.ts';
import { handleSnapshotPieceRequest } from '../snapshots/send-for-leader.ts';
import { handleSnapshotProgress } from '../snapshots/sending.ts';
import type { Replicas } from '../state/context.ts';
import { isInDoubt, isUnusable, type Partition } from '../state/partition.ts';
import { isDiskFull, isQueueFull } from '../storage/queue.ts';
import { hurryForPeer, markIfWorking, stepPartition } from '../turns.ts';
import { tryStepForRead } from './read-messages.ts';

export function receiveForPartition(
  replicas: Replicas,
  from: NodeId,
  item: Extract<FrameItem, { partitionId: number }>,
): void {
  const partition = replicas.partitions.get(item.partitionId);
  if (partition === undefined) {
    if (item.kind === 'propose') refuseStray(replicas, from, item);
    return;
  }
  // A stopped replica ignores its messages, but callers still get their responses.
  const isForReplica = item.kind !== 'propose' && item.kind !== 'proposeResponse';
  if (isForReplica && partition.stopError !== undefined) {
    endSnapshotReceive(partition);
    return;
  }
  // If an administrator has decided to skip an entry, the replica ignores each peer until that peer
  // has stored the same decision (`../skip-gate.ts`).
  const mayBeGated = isForReplica && replicas.skips.byPartition.size > 0;
  if (mayBeGated && !passesSkipGate(replicas, partition, from)) return;
  if (isForReplica && !passesCodeGate(replicas, partition, from)) return;
  switch (item.kind) {
    case 'raft':
      receiveMessage(replicas, partition, from, item);
      break;
    case 'propose':
      hurryForPeer(replicas);
      handlePropose(replicas, partition, from, item);
      break;
    case 'proposeResponse':
      noteForwardAnswered(replicas.peers, from);
      handleProposeResponse(replicas, partition, item);
      break;
    case 'snapshotPiece':
      handleSnapshotPiece(replicas, partition, item);
      break;
    case 'snapshotPieceRequest':
      handleSnapshotPieceRequest(replicas, partition, from, item);
      break;
    case 'snapshotProgress':
      handleSnapshotProgress(replicas, partition, from, item);
      handleFetchRefusal(partition, from, item);
      break;
  }
}

function receiveMessage(
  replicas: Replicas,
  partition: Partition,
  from: NodeId,
  item: Extract<FrameItem, { kind: 'raft' }>,
): void {
  const { message } = item;
  const isAddressed =
    message.to === partition.raft.id && message.from === replicas.peers.replicaIds.get(from);
  // A peer may send messages only for its own replica.
  if (!isAddressed) return;
  const isResponse = message.type === 'appendEntriesResponse';
  if (!isResponse) noteLeaderPosition(replicas, partition, message);
  if (!canTake(replicas, partition, message)) {
    // A stalled leader asks whether its entries arrive. They do, although this one is dropped.
    if (message.type === 'appendEntries') noteReceiving(replicas.peers, from);
    return;
  }
  // Two shortcuts for latency: a message that only serves a read is handled at once, and one about
  // a write may start the main loop's next turn early.
  if (message.type !== 'appendEntries' && message.type !== 'appendEntriesResponse') {
    if (tryStepForRead(replicas, partition, message)) return;
  } else hurryForPeer(replicas);
  const isVote = message.type === 'requestVote' || message.type === 'requestVoteResponse';
  // As a leader, it would run commands that a peer may have run under earlier code.
  if (message.type === 'requestVoteResponse' && isUnsettled(replicas, partition.id)) return;
  // While it has promised a leader lease, this replica helps to elect nobody.
  if (isVote && breaksPromise(replicas, partition, message)) return;
  // `installSnapshot` only announces a snapshot; the core gets it once all pieces have arrived. A
  // deposed leader's announcement goes straight to the core, which answers it, so that the current
  // leader's transfer continues.
  if (message.type === 'installSnapshot' && message.term >= partition.raft.currentTerm) {
    const receiveAgain = (): void => receiveForPartition(replicas, from, item);
    if (!awaitsLeadersBase(replicas, partition, { from, message }, receiveAgain))
      beginSnapshotReceive(replicas, partition, from, message);
    return;
  }
  if (replicas.settings.electionPriority === 0) noteElectionMessage(replicas, partition, message);
  if (message.type === 'requestVote') {
    // The request may wake a sleeping replica.
    noteCandidate(replicas, partition, message.from);
    if (!meetCompetitor(replicas, partition, message)) return;
  }
  // A busy leader times the acknowledgements of the followers on which callers wait
  // (`callingFollowers`).
  if (message.type === 'appendEntriesResponse' && partition.batching?.callingFollowers.size)
    noteAcknowledged(replicas, partition, message);
  // The follower keeps rejecting appends after an entry that it has acknowledged.
  if (isResponse && showsLostLog(replicas, partition, from, message))
    replicas.owner.onLostLog(from);
  // During a split or merge, an append may have to wait, or be cut short.
  const accepted =
    message.type === 'appendEntries' ? screenAppend(replicas, partition, from, message) : message;
  if (accepted !== message) noteReceiving(replicas.peers, from);
  if (accepted !== undefined) stepPartition(replicas, partition, accepted);
  markIfWorking(replicas, partition);
}

/** Whether the log store can accept what the message would write. Raft repeats dropped messages. */
function canTake(replicas: Replicas, partition: Partition, message: PeerMessage): boolean {
  // With a full disk queue, accept only heartbeats, so that leader and follower do not consider
  // each other down.
  if (isQueueFull(replicas, partition))
    return message.type === 'heartbeat' && message.term === partition.raft.currentTerm;
  // Refuse a leadership transfer (`timeoutNow`) if this replica cannot apply entries or may have
  // diverged: it would have to hand the leadership back.
  if (message.type === 'timeoutNow' && partition.trouble?.kind === 'full') return false;
  if (message.type === 'timeoutNow' && partition.trouble?.kind === 'locked') return false;
  if (message.type === 'timeoutNow' && (isUnusable(partition) || isInDoubt(partition)))
    return false;
  return !isDiskFull(replicas) || !needsStorage(message);
}

/** Entries, snapshots and votes must become durable. Heartbeats and reads pass on a full disk. */
function needsStorage({ type }: PeerMessage): boolean {
  switch (type) {
    case 'appendEntries':
    case 'installSnapshot':
    case 'requestVote':
    case 'timeoutNow':
      return true;
    default:
      return false;
  }
}
