// Decides from the answers to a survey whether a replica lags, and whether it then offers its
// leadership. The functions are pure; `surveys.ts` asks the peers, and acts on the verdicts.

import type { LogIndex, ReplicaId } from '../../../raft/types.ts';
import type { Lag } from '../state/lag.ts';

export const verdictLimits = {
  /**
   * After this many consecutive verdicts of lag on one replica, the whole node has "lasting lag",
   * even if that replica still applies entries.
   */
  lastingVerdicts: 10,
  /**
   * Verdicts between two offers of the leadership. An offer that is not taken holds up writes for
   * an election timeout.
   */
  offerVerdicts: 4,
} as const;

/** What one peer has said about one partition. */
export interface Position {
  readonly replicaId: ReplicaId;
  /** Undefined if the peer is connected, but has not answered in time. */
  readonly appliedIndex: LogIndex | undefined;
  readonly canStore: boolean;
}

/** A replica, an election timeout after its peers have answered. */
export interface SurveyedReplica {
  readonly lastApplied: LogIndex;
  readonly isRunning: boolean;
  /** It is switching the version of its service. */
  readonly isMigrating: boolean;
  readonly peers: readonly Position[];
}

/** The verdict on a replica that lags, with the new values of its `Lag`. */
export interface Lagging {
  readonly missedIndex: LogIndex;
  readonly verdictCount: number;
  readonly isStuck: boolean;
  /** Because of this replica, the whole node has lasting lag. */
  readonly isLasting: boolean;
}

/** @returns undefined if the replica does not lag */
export function lagVerdict(
  lag: Readonly<Pick<Lag, 'missedIndex' | 'surveyedIndex' | 'verdictCount'>>,
  { lastApplied, isRunning, isMigrating, peers }: SurveyedReplica,
): Lagging | undefined {
  // A peer that is slow to answer leaves the last verdict standing.
  const indexes = peers.map(({ appliedIndex }) => appliedIndex ?? lag.missedIndex ?? 0);
  const missedIndex = Math.max(0, ...indexes);
  if (missedIndex <= lastApplied || !isRunning) return undefined;
  const verdictCount = lag.verdictCount + 1;
  // A migration that takes longer here than on a peer says nothing about the other partitions.
  const isStuck = !isMigrating && lastApplied === lag.surveyedIndex;
  const isLasting = isStuck || (!isMigrating && verdictCount >= verdictLimits.lastingVerdicts);
  return { missedIndex, verdictCount, isStuck, isLasting };
}

/** A replica that has just been found lagging. */
export interface LaggingReplica extends Pick<SurveyedReplica, 'lastApplied' | 'peers'> {
  readonly isLeader: boolean;
  readonly voters: readonly ReplicaId[];
  /** The election timeouts that this node's own recent stalls may take. */
  readonly stallElections: number;
}

/** A transfer of the leadership to try. `attempt` counts the earlier ones. */
export interface Offer {
  readonly candidates: readonly ReplicaId[];
  readonly attempt: number;
}

/**
 * A leader answers the nodes without a replica, and those that lag. So a leader that lags offers
 * its leadership to the voters that are ahead, the furthest first, once in `offerVerdicts`
 * verdicts. `ledCount` counts the consecutive verdicts of lag while it was the leader.
 */
export function offerVerdict(
  lag: Readonly<Pick<Lag, 'verdictCount' | 'ledCount'>>,
  { lastApplied, peers, isLeader, voters, stallElections }: LaggingReplica,
): { readonly ledCount: number; readonly offer?: Offer } {
  // Where all nodes stall, they overtake each other by chance. Only a lag that outlasts this node's
  // recent stalls shows that another node is doing better.
  if (lag.verdictCount < stallElections) return { ledCount: lag.ledCount };
  const ledCount = isLeader ? lag.ledCount + 1 : 0;
  const attempt = (ledCount - 1) / verdictLimits.offerVerdicts;
  if (!Number.isInteger(attempt)) return { ledCount };
  const candidates = peers
    .filter(({ replicaId, canStore }) => canStore && voters.includes(replicaId))
    .filter(({ appliedIndex = 0 }) => appliedIndex > lastApplied)
    .sort((a, b) => (b.appliedIndex ?? 0) - (a.appliedIndex ?? 0))
    .map(({ replicaId }) => replicaId);
  return { ledCount, offer: { candidates, attempt } };
}
