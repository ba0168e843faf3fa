// Decides whether a leader with a busy event loop gives a partition away. The function is pure;
// `busy-loop.ts` takes the measurements, asks the voters and transfers the leadership.
//
// A move helps only if the load stays behind. If leading is itself the load, the successor becomes
// busy after any delay, while the former leader has recovered. The successor must then stay, or the
// leadership would go round.

import { isMajority } from '../../../raft/quorum.ts';
import type { ReplicaId } from '../../../raft/types.ts';

/** A busy loop moves a partition at most once in this time. */
const stayMs = 600_000;
/** Only the balancer undoes a move to a lower priority, so the loop must be busy for this long. */
const longSpellMs = 30_000;
/** A voter is much quicker if its recent delays are shorter by this factor. */
const quickerFactor = 4;

/** What a node tells of its event loop. */
export interface LoopSpeed {
  /** Undefined if the node is unfit to lead for another reason. */
  readonly peakMs: number | undefined;
  /** Since it last gave any partition away because of its loop. */
  readonly gaveWayAgoMs: number | undefined;
}

/** A voter of the partition. It has no speed if it is the leader, or has not answered. */
export interface LoopVoter extends Partial<LoopSpeed> {
  readonly id: ReplicaId;
  /** Undefined if its release does not tell. */
  readonly priority: number | undefined;
}

/** A partition whose leader is busy. The time since an event that never happened is infinite. */
export interface BusyLeadership {
  /** By how much the leader's ticks are late, and for how long they have been. */
  readonly delayMs: number;
  readonly busyMs: number;
  readonly priority: number;
  readonly hasLeaderTask: boolean;
  /** Since the leader's election. */
  readonly ledMs: number;
  /** Since this node last offered the partition to a quicker voter. */
  readonly offeredAgoMs: number;
  /** Since its last verdict `inherited`. */
  readonly inheritedAgoMs: number;
  readonly voters: readonly LoopVoter[];
}

/**
 * `inherited` means that the leader stays because the load has come with the leadership. A list has
 * the voters to which the leader may give way.
 */
export type LoopVerdict = 'stay' | 'inherited' | readonly ReplicaId[];

export function loopVerdict(leadership: BusyLeadership): LoopVerdict {
  const { delayMs, busyMs, priority, ledMs, offeredAgoMs, inheritedAgoMs, voters } = leadership;
  const quicker = voters.filter(({ peakMs = Infinity }) => quickerFactor * peakMs < delayMs);
  // A voter does not say which partitions it gave away, but an older leadership is not among them.
  const mayHavePassedItOn = ({ gaveWayAgoMs = Infinity }: LoopVoter): boolean =>
    Math.max(gaveWayAgoMs, ledMs) < stayMs;
  if (inheritedAgoMs < stayMs || quicker.some(mayHavePassedItOn)) return 'inherited';
  // An offer since the election was not taken, and may be repeated.
  const hasComeBack = ledMs < offeredAgoMs && offeredAgoMs < stayMs;
  if (hasComeBack || voters.some(mayHavePassedItOn) || leadership.hasLeaderTask) return 'stay';
  const voterIds = voters.map(({ id }) => id);
  if (!isMajority(quicker.length, voterIds)) return 'stay';
  // A node of priority 0 would hand the leadership back.
  const priorityMin = busyMs < longSpellMs ? Math.max(1, priority) : 1;
  const successors = quicker.filter((voter) => (voter.priority ?? priorityMin) >= priorityMin);
  return successors.length > 0 ? successors.map(({ id }) => id) : 'stay';
}
