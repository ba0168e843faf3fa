// What a node with the option `voters` keeps. None of it is stored.

import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { ReplicaId } from '../../../raft/types.ts';

/** What a member says about its part in keeping the voters. */
export interface StandbyReport {
  /** Its option `voters`. */
  readonly wantedCount: number | undefined;
  /** Its options allow it to take a vote. */
  readonly isWilling: boolean;
  /** It is failing, or one of its replicas lags or receives a snapshot. */
  readonly isBehind: boolean;
  readonly isStopping: boolean;
}

/** What a member adds to its report about its health and its options. */
export interface StandbyHealth {
  /** Its option of this name; undefined without the option `voters`. */
  readonly removeAfterMs: number | undefined;
  /** The partitions whose entries it cannot store or apply. */
  readonly failingIds: readonly PartitionId[];
  /** For how many election timeouts there have been such partitions. */
  readonly failingElections: number;
}

export interface StandbyWork {
  /** Ends the round that is under way; undefined while there is none. */
  round: AbortController | undefined;
  /** Ends the removal that is under way; undefined while there is none. */
  removal: AbortController | undefined;
  /** When the next round is due. */
  dueTick: number;
  /** The last tick at which this node had no quorum of partition 0 in reach. */
  cutOffAtTick: number;
  /** The last answer of each member. */
  readonly reports: Map<NodeId, StandbyReport & Partial<StandbyHealth>>;
  /** Since when this node has been unable to store or apply entries; undefined if it can. */
  failingSinceTick: number | undefined;
  /**
   * Since when each member has answered none of this node's surveys. By replica id, because a new
   * node may take the name of a removed one between two surveys.
   */
  readonly missedSinceTicks: Map<ReplicaId, number>;
  /** Since when each member has been absent or failing, with no process that worked in between. */
  readonly troubledSinceTicks: Map<ReplicaId, number>;
  /** Since when each member was absent at this node's start, as the peers in `askedIds` said. */
  readonly absentSinceTicks: Map<ReplicaId, number>;
  readonly askedIds: Set<NodeId>;
  runningSinceTick: number | undefined;
  /**
   * Whether the node is not ready, because it has started without a vote and has not yet seen that
   * no vote is about to move. Undefined before the first tick.
   */
  isAwaitingVotes: boolean | undefined;
  isStopping: boolean;
  /** Why the last round failed, as it was logged. */
  problem: string | undefined;
}

export function newStandbyWork(): StandbyWork {
  return {
    round: undefined,
    removal: undefined,
    dueTick: 0,
    cutOffAtTick: -Infinity,
    reports: new Map(),
    failingSinceTick: undefined,
    missedSinceTicks: new Map(),
    troubledSinceTicks: new Map(),
    absentSinceTicks: new Map(),
    askedIds: new Set(),
    runningSinceTick: undefined,
    isAwaitingVotes: undefined,
    isStopping: false,
    problem: undefined,
  };
}
