// What a node keeps in order to tell whether it is ready (`readiness/verdict.ts`). When all nodes
// are ready, one may be stopped. So a node is not ready while one of its replicas is catching up,
// while a partition counts on a vote that it cannot give yet, or while its peers have not reached
// it. A leader's "position" is its commit index.

import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';

/** A replica that is not known to have what its leader has committed. */
export interface CatchUp {
  /**
   * `formed`: this is the first start of the node. `restarted`: it is a later start, or the replica
   * has just arrived. `absent`: the node was running, and has missed entries.
   */
  readonly cause: 'formed' | 'restarted' | 'absent';
  /** A leader's position counts as fresh if it is above this index, which was known before. */
  readonly staleIndex: LogIndex;
  /** The tick since which a leader is known, and has not reported its position. */
  silentSinceTick: number | undefined;
  /** The linearizable read by which the replica learns its leader's position. */
  read: 'none' | 'running' | 'answered';
  /** The commit index that the log is to reach, and when that was set. */
  round: { readonly index: LogIndex; readonly sinceTick: number } | undefined;
  /** Set once the log has caught up: the index up to which the replica must apply. */
  applyIndex: LogIndex | undefined;
}

/** A partition whose other replicas may count on a vote that this node cannot give yet. */
export interface PendingVoter {
  /** The node had no replica when it started. Otherwise it has begun to get one since. */
  readonly isFromStart: boolean;
  /** Whether the other replicas count on the vote; undefined until they were asked. */
  isVoteExpected: boolean | undefined;
}

/** @owner api/readiness */
export interface Readiness {
  /**
   * Somebody has asked whether the node is ready. Until then, only a readmitted node (one that has
   * come back with an empty disk) sends messages to find the answer.
   */
  isAsked: boolean;
  /** The partitions seen since the start; undefined once the node has caught up with all. */
  seenPartitions: Set<PartitionId> | undefined;
  /** When the node began to run. */
  sinceTick: number | undefined;
  readonly catchUps: Map<PartitionId, CatchUp>;
  readonly pendingVoters: Map<PartitionId, PendingVoter>;
  /** The reads that are running. */
  readCount: number;
  /**
   * When the peers are next asked whether they count on the votes in `pendingVoters`; infinite
   * while they are being asked.
   */
  inquiryTick: number;
  /** Whether the members that this node reaches have reached it too, or the wait has ended. */
  isFound: boolean;
  /** Since when the node has waited for nothing but `isFound`, on the monotonic clock. */
  unfoundSinceMs: number | undefined;
  /** With `machinesOnDemand`, the first partitions, once it is known that no member serves them. */
  unusedIds: ReadonlySet<PartitionId>;
  /** When the members are next asked for that; infinite while they are being asked. */
  unusedInquiryTick: number;
}

export function newReadiness(): Readiness {
  return {
    isAsked: false,
    seenPartitions: new Set(),
    sinceTick: undefined,
    catchUps: new Map(),
    pendingVoters: new Map(),
    readCount: 0,
    inquiryTick: 0,
    isFound: false,
    unfoundSinceMs: undefined,
    unusedIds: new Set(),
    unusedInquiryTick: 0,
  };
}
