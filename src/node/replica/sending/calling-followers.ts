// Tracks the "calling" followers: those whose own callers wait for entries to arrive. A busy leader
// holds nothing back from them, so it lets them make its quorum, and holds back from the others
// instead (`batching.ts`). A follower that would slow the quorum down does not count. Each batch
// shows which followers are slow, because it goes to all at once.

import type { AppendEntriesResponse, ReplicaId } from '../../../raft/types.ts';
import { nowMs } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { Batching } from '../state/sending/batching.ts';

/** A follower counts as calling for so many ticks after its last call. */
const callingTicks = 20;
/** A follower is late for a batch if it takes this many times as long as the quickest quorum. */
const lateFactor = 1.5;
/** After so many late batches in a row, the quorum does not rely on the follower. */
export const lateBatchesMax = 3;

/**
 * Notes a call on a follower. The quorum relies on a newcomer once it has acknowledged a batch in
 * time.
 */
export function noteCalling(
  { node }: Replicas,
  { callingFollowers }: Batching,
  id: ReplicaId,
): void {
  const follower = callingFollowers.get(id);
  if (follower !== undefined) follower.calledAtTick = node.tickCount;
  else
    callingFollowers.set(id, { calledAtTick: node.tickCount, lateCount: Infinity, isTimed: false });
}

/** Called when a batch goes to all followers. Each counts as late until it has answered in time. */
export function timeCallingFollowers({ node }: Replicas, batching: Batching): void {
  batching.dueTookMs = undefined;
  for (const [id, follower] of batching.callingFollowers) {
    follower.lateCount += 1;
    follower.isTimed = true;
    if (node.tickCount - follower.calledAtTick >= callingTicks)
      batching.callingFollowers.delete(id);
  }
}

/** Notes an answer to an append, before the core counts it. */
export function noteAcknowledged(
  replicas: Replicas,
  { batching }: Partition,
  { from, index, rejected }: AppendEntriesResponse,
): void {
  const follower = batching?.callingFollowers.get(from);
  if (batching === undefined || !follower?.isTimed || rejected || index < batching.dueIndex) return;
  follower.isTimed = false;
  const { dueAtMs, dueTookMs = Infinity } = batching;
  if (nowMs(replicas) - dueAtMs <= lateFactor * dueTookMs) follower.lateCount = 0;
}

/** Called when the quorum is overdue: it relies on no calling follower until the next batch. */
export function distrustCallingFollowers({ callingFollowers }: Batching): void {
  for (const follower of callingFollowers.values()) {
    follower.lateCount = Infinity;
    follower.isTimed = false;
  }
}
