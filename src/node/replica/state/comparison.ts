// What a node keeps about the comparison of replicas. Only this folder writes it, and none of it is stored.

import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import type { Verdict } from '../../shared/api/comparison.ts';
import type { Pause } from './apply.ts';

/** What a replica answers when it is asked for a digest or an outline. */
export type Sample =
  | {
      readonly kind: 'taken';
      readonly bytes: Uint8Array;
      /** The last index at which the replica was found equal to others. */
      readonly agreedIndex: LogIndex | undefined;
    }
  /** It has not reached the index yet, or is still at work. */
  | { readonly kind: 'pending' }
  /** It has applied later entries. */
  | { readonly kind: 'missed' }
  /** The state is too large for a comparison that nobody has asked for. */
  | { readonly kind: 'large' }
  | { readonly kind: 'refused'; readonly reason: string };

/** A sample that was asked for. */
export interface Sampling {
  readonly comparisonId: number;
  readonly pause: Pause;
  readonly sample: Promise<Sample>;
  /** Gives the sample up if the replica has not begun it. */
  readonly cancel: () => void;
}

/** Of one replica; made when it is first needed. */
export interface ReplicaComparisons {
  /** The latest few, oldest first. */
  readonly samplings: Sampling[];
  /** The last index at which it was compared, and at which it was found equal to all others that were. */
  comparedIndex: LogIndex;
  agreedIndex: LogIndex | undefined;
  /** Its last digest was too long for comparisons between checkpoints. */
  isLarge: boolean;
  /** The last verdict, while that is a difference. */
  difference: Verdict | undefined;
  /** Why its state machine gave no digest the last time. */
  failure: string | undefined;
}

/** A partition that has changed since its last comparison. */
export interface Due {
  /** The last applied entry. */
  lastIndex: LogIndex;
  readonly atMs: number;
  /** On a follower: unless its leader has compared it at this index or later by then, it asks for a comparison. */
  readonly awaitedIndex?: LogIndex;
}

export interface Comparisons {
  readonly replicas: Map<PartitionId, ReplicaComparisons>;
  /** By ascending time. */
  readonly due: Map<PartitionId, Due>;
  /** Comparisons that this node has begun by itself, and that have not ended. */
  runningCount: number;
  /** Replicas of this node that are reading their state for a sample. */
  samplingCount: number;
  /** Until this time on the monotonic clock, the digests that nobody has asked for have used up their share of the processor. */
  spentUntilMs: number;
  /** The verdicts that this node has heard since its start. */
  readonly counts: { equal: number; different: number };
}

export function newComparisons(): Comparisons {
  return {
    replicas: new Map(),
    due: new Map(),
    runningCount: 0,
    samplingCount: 0,
    spentUntilMs: Number.NEGATIVE_INFINITY,
    counts: { equal: 0, different: 0 },
  };
}

export function comparisonsOf({ replicas }: Comparisons, id: PartitionId): ReplicaComparisons {
  let known = replicas.get(id);
  if (known === undefined) {
    known = {
      samplings: [],
      comparedIndex: 0,
      agreedIndex: undefined,
      isLarge: false,
      difference: undefined,
      failure: undefined,
    };
    replicas.set(id, known);
  }
  return known;
}
