// Gives up the leadership when this node makes no progress although its heartbeats still arrive
// (hazards 14 and 26): its event loop was blocked, or its disk does not respond, is full or has
// failed.

import { must } from '../../../base/assert.ts';
import { Lane } from '../../../ports/transport.ts';
import { stepDown, successors, transferLeadership } from '../../../raft/raft.ts';
import { nowMs } from '../../shared/index.ts';
import { observeMassEvent } from '../mass-events.ts';
import { isLeading } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { guard, markDirty } from '../turns.ts';
import { transferTo } from './handing-over.ts';

/**
 * After a disk failure, transfers the leadership of every partition that this node leads. Without
 * that, the partitions would have no leader for an election timeout. The successor campaigns as
 * after any transfer, so it can win only with the entries that a quorum has.
 */
export function handOverAll(replicas: Replicas): void {
  for (const partition of replicas.partitions.values()) {
    if (!isLeading(replicas, partition)) continue;
    const { raft } = partition;
    // During a readmission, the group also has the member's former replica id, which no node
    // answers to.
    const successor = successors(raft).find((id) => replicas.peers.nodeIds.has(id));
    if (successor === undefined) continue;
    const peer = must(replicas.peers.nodeIds.get(successor), 'the successor has a node');
    const message = {
      type: 'timeoutNow',
      from: raft.id,
      to: successor,
      term: raft.currentTerm,
    } as const;
    // The message follows the entries in the bulk lane: a successor without them could lose the
    // election to a voter that has more.
    replicas.peers.outbox.queue(peer, Lane.bulk, {
      kind: 'raft',
      partitionId: partition.id,
      message,
    });
    logGivenAway(replicas, partition, { isDiskBroken: true });
  }
  replicas.peers.outbox.flush();
}

/**
 * Called at every tick. After one election timeout of a stalled disk, a successor is asked; after
 * two, the leader steps down.
 */
export function yieldIfStalled(replicas: Replicas, latenessMs: number): void {
  const {
    stall,
    settings: { electionMs },
    writer: { busySinceMs },
  } = replicas;
  const stalledMs = busySinceMs === undefined ? 0 : nowMs(replicas) - busySinceMs;
  if (latenessMs < electionMs && stalledMs < electionMs) return;
  if (stall.sinceMs !== busySinceMs) {
    stall.sinceMs = busySinceMs;
    stall.reported.clear();
  }
  const isLost = latenessMs >= electionMs || stalledMs >= 2 * electionMs;
  for (const partition of replicas.partitions.values()) {
    const { raft } = partition;
    if (!isLeading(replicas, partition) || isAlone(partition)) continue;
    // A stall of the disk is seen at every tick but logged once. Every late timer is a new stall.
    if (latenessMs >= electionMs || !stall.reported.has(partition))
      logGivenAway(replicas, partition, { latenessMs, stalledMs });
    stall.reported.add(partition);
    guard(replicas, partition, () => {
      const [successor] = successors(raft);
      if (isLost || successor === undefined) stepDown(raft);
      else if (raft.transferee === undefined) transferLeadership(raft, successor);
    });
    markDirty(replicas, partition);
  }
}

/**
 * Called at every tick. A leader with a full disk still serves reads, so it stays until another
 * node takes over. It does not know which voters have room, so it tries one after the other; a node
 * whose disk is full too does not respond.
 */
export function transferWhileFull(replicas: Replicas): void {
  const { offers } = replicas.stall;
  const { fullSinceMs } = replicas.writer;
  if (fullSinceMs === undefined) return offers.clear();
  const fullMs = nowMs(replicas) - fullSinceMs;
  if (fullMs < replicas.settings.electionMs) return;
  for (const partition of replicas.partitions.values()) {
    if (!isLeading(replicas, partition) || partition.raft.transferee !== undefined) continue;
    const candidates = successors(partition.raft);
    const offerCount = offers.get(partition) ?? 0;
    const successor = candidates[offerCount % candidates.length];
    if (successor === undefined) continue;
    if (offerCount === 0) logGivenAway(replicas, partition, { fullMs });
    offers.set(partition, offerCount + 1);
    transferTo(replicas, partition, successor);
  }
}

/** @param why the fields of the event that tell the reason */
export function logGivenAway(replicas: Replicas, { id }: Partition, why: object): void {
  const fields = { partitionId: id, ...why };
  observeMassEvent(replicas, { level: 'warn', name: 'leadership-given-away', fields });
}

/** Without other voters, stepping down would only add an election to the interruption. */
function isAlone({ raft }: Partition): boolean {
  const { voters, votersOutgoing } = raft.confState;
  return voters.length === 1 && votersOutgoing.length === 0;
}
