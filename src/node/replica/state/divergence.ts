// What a node keeps in order to detect replicas whose states have diverged. In a comparison, the
// leader names a log index. Each replica pauses there and takes a sample: a digest of its state, or
// an outline (the hashes of the parts of one value), which helps to locate a difference. The leader
// groups the replicas by digest, and sends them the result, the verdict. Nothing here is stored on
// disk.

import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import type { Verdict } from '../../shared/index.ts';
import type { Pause } from './apply.ts';

/**
 * What a replica answers when it is asked for a digest of its state, or an outline of a part of it.
 */
export type Sample =
  | {
      readonly kind: 'taken';
      readonly bytes: Uint8Array;
      /** The last index at which the replica was found equal to others. */
      readonly agreedIndex: LogIndex | undefined;
    }
  /** The replica has not reached the index yet, or is still computing the sample. */
  | { readonly kind: 'pending' }
  /** The replica has applied later entries. */
  | { readonly kind: 'missed' }
  /** The state is too large for a comparison that nobody has asked for. */
  | { readonly kind: 'large' }
  | { readonly kind: 'refused'; readonly reason: string };

/** A sample that was asked for. */
export interface Sampling {
  readonly comparisonId: number;
  readonly pause: Pause;
  readonly sample: Promise<Sample>;
  /** Gives the sample up if the replica has not begun to compute it. */
  readonly cancel: () => void;
}

/** What one replica knows from its comparisons. It is made when first needed. */
export interface ReplicaComparisons {
  /** The latest `samplingsMax` samples, oldest first. */
  readonly samplings: Sampling[];
  /**
   * The last index at which the replica was compared, and the last at which it was equal to all
   * that took part.
   */
  comparedIndex: LogIndex;
  agreedIndex: LogIndex | undefined;
  /** A digest of its state must read too many bytes for comparisons between checkpoints. */
  isLarge: boolean;
  /** The work of its last whole digest, in bytes, and the `appliedBytes` of the replica then. */
  digestBytes: number;
  digestedAtBytes: number;
  /** The result of the last comparison, whether or not it found a difference. */
  last: Verdict | undefined;
  /** The last verdict, if it found a difference that has not ended. */
  difference: Verdict | undefined;
  /** Why its state machine gave no digest the last time. */
  failure: string | undefined;
}

/** A partition that has changed since its last comparison. */
export interface Due {
  /** The last applied entry. */
  lastIndex: LogIndex;
  readonly atMs: number;
  /**
   * A follower asks for a comparison at `atMs`, unless its leader has made one at this index or
   * later.
   */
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
  /**
   * Automatic digests have used up their share of the processor until this time on the monotonic
   * clock.
   */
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
      digestBytes: 0,
      digestedAtBytes: 0,
      last: undefined,
      difference: undefined,
      failure: undefined,
    };
    replicas.set(id, known);
  }
  return known;
}
