// Gives up the leadership when a replica stops, or this node's disk has failed or is full, although
// its heartbeats still arrive (hazard 26 in docs/internals/hazards.md). `stalls.ts` deals with a
// leader that is slow or does not get through.

import { must } from '../../../base/assert.ts';
import { Lane } from '../../../ports/transport.ts';
import { handOverAtOnce } from '../../../raft/raft.ts';
import { nowMs } from '../../shared/index.ts';
import { observeMassEvent } from '../mass-events.ts';
import { isLeading } from '../replicas.ts';
import { endBatching } from '../sending/batching.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { tryTransfer } from './handing-over.ts';
import { tellIfLastResort } from './last-resort.ts';
import { answeringVoters, chooseSuccessor, withLongestLog } from './successors.ts';

/** After a disk failure, gives up every partition that this node leads. */
export function handOverAll(replicas: Replicas): void {
  for (const partition of replicas.partitions.values()) {
    if (tryHandOverAtOnce(replicas, partition))
      logGivenAway(replicas, partition, { isDiskBroken: true });
  }
  replicas.peers.outbox.flush();
}

/**
 * For a leader that is about to stop for good: queues the message that makes a successor campaign.
 * Without it, the partition would have no leader for an election timeout. The successor campaigns
 * as after any transfer, so it can win only with the entries that a quorum has.
 */
export function tryHandOverAtOnce(replicas: Replicas, partition: Partition): boolean {
  if (!isLeading(replicas, partition)) return false;
  const { raft } = partition;
  // A voter will have all that was sent to it, unless it is being probed.
  endBatching(replicas, partition);
  const candidates = withLongestLog(replicas, answeringVoters(replicas, partition), (id) => {
    const { state, nextIndex, matchIndex } = must(raft.progress.get(id), 'voters are members');
    return state === 'replicate' ? nextIndex - 1 : matchIndex;
  });
  const successor = chooseSuccessor(replicas, partition, candidates);
  if (successor === undefined) return false;
  const peer = must(replicas.peers.nodeIds.get(successor), 'the successor has a node');
  tellIfLastResort(replicas, partition, successor);
  // The message follows the entries in the bulk lane: a successor without them could lose the
  // election to a voter that has more.
  replicas.peers.outbox.queue(peer, Lane.bulk, {
    kind: 'raft',
    partitionId: partition.id,
    message: handOverAtOnce(raft, successor),
  });
  return true;
}

/**
 * Called at every tick. A leader with a full disk still serves reads, so it stays until another
 * node takes over. It does not know which voters have room, so it tries one after the other; a node
 * whose disk is full too does not respond.
 */
export function transferWhileFull(replicas: Replicas): void {
  const { transferCounts } = replicas.stall;
  const { fullSinceMs } = replicas.writer;
  if (fullSinceMs === undefined) return transferCounts.clear();
  const fullMs = nowMs(replicas) - fullSinceMs;
  if (fullMs < replicas.settings.electionMs) return;
  for (const partition of replicas.partitions.values()) {
    const attempt = transferCounts.get(partition) ?? 0;
    if (!tryTransfer(replicas, partition, { attempt })) continue;
    if (attempt === 0) logGivenAway(replicas, partition, { fullMs });
    transferCounts.set(partition, attempt + 1);
  }
}

/** @param why the fields of the event that tell the reason */
export function logGivenAway(replicas: Replicas, { id }: Partition, why: object): void {
  const fields = { partitionId: id, ...why };
  observeMassEvent(replicas, { level: 'warn', name: 'leadership-given-away', fields });
}
