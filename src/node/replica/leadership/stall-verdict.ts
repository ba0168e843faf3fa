// Decides whether a leader that has waited an election timeout for its disk or for a commit steps
// down. It does only if a quorum of its voters is healthier. The functions are pure; `stalls.ts`
// finds the stalls, asks the voters, and acts on the verdict.
//
// The `timeoutMs` that a voter reports is at least twice its present stalls, and so shows how slow
// that voter is.

import type { NodeId } from '../../../ports/transport.ts';
import { isQuorum, type VoterSets } from '../../../raft/quorum.ts';
import type { LogIndex, ReplicaId } from '../../../raft/types.ts';
import type { NodeSettings } from '../../shared/index.ts';
import type { KnownCondition } from '../state/leadership.ts';

/**
 * How many election timeouts an entry may take to reach a voter. One timeout covers two round
 * trips, and a probe of the voter's log may come first.
 */
const waitElections = 2;

type Timing = Pick<NodeSettings, 'tickMs' | 'electionTicks' | 'electionMs'>;

/** Another voter of a partition, with its last answer. */
export interface Voter extends KnownCondition {
  readonly id: ReplicaId;
  readonly nodeId: NodeId;
  readonly lastSeenTick: number;
  /** As in the leader's `Progress`. */
  readonly matchIndex: LogIndex;
  readonly isRecentlyActive: boolean;
  /** It needs a snapshot, and has not left the announcement of one unanswered. */
  readonly awaitsSnapshot: boolean;
}

export interface StalledLeader {
  readonly tickCount: number;
  /** How long this node's running write has taken. */
  readonly writeTicks: number;
  /** For how long the next commit has made no progress. */
  readonly waitedTicks: number;
  readonly commitIndex: LogIndex;
  readonly confState: VoterSets;
  /** Those that have answered. */
  readonly voters: readonly Voter[];
}

export interface StallVerdict {
  /** Why the leader steps down; undefined if it stays. */
  readonly cause: 'disk' | 'unreached' | undefined;
  /** The voters that may follow it. Those whose own entries have lately not arrived come last. */
  readonly successors: readonly ReplicaId[];
  /** The nodes that its entries do not reach. They may be too few for it to step down. */
  readonly unreached: readonly NodeId[];
}

/**
 * If the disk is the cause, a voter is healthier once this node's running write has taken as long
 * as that voter's election timeout. If the links are, a voter is healthier if it has stored the
 * entry that waits for its commit, or is unreached. One that is silent or has a full disk never is.
 */
export function stallVerdict(timing: Timing, leader: StalledLeader): StallVerdict {
  const { tickCount, writeTicks, commitIndex, confState } = leader;
  const fit = leader.voters.filter(
    ({ isRecentlyActive, lastSeenTick, isDiskFull }) =>
      isRecentlyActive && tickCount - lastSeenTick < timing.electionTicks && !isDiskFull,
  );
  const writeSinceTick = tickCount - writeTicks;
  const quicker = fit.filter(
    ({ askedAtTick, timeoutMs }) => (askedAtTick - writeSinceTick) * timing.tickMs >= timeoutMs,
  );
  if (areQuorum(confState, quicker))
    return { cause: 'disk', successors: successorsAmong(confState, quicker), unreached: [] };
  const hasEntry = ({ matchIndex }: Voter): boolean => matchIndex > commitIndex;
  const healthier = fit.filter((voter) => hasEntry(voter) || isUnreached(timing, leader, voter));
  const unreached = healthier.filter((voter) => !hasEntry(voter)).map(({ nodeId }) => nodeId);
  return unreached.length > 0 && areQuorum(confState, healthier)
    ? { cause: 'unreached', successors: successorsAmong(confState, healthier), unreached }
    : { cause: undefined, successors: [], unreached };
}

/** Since when a voter has kept reporting that it receives no entries; undefined if it does. */
export function idleSinceTickOf(
  { isReceiving, timeoutMs, askedAtTick }: Omit<KnownCondition, 'idleSinceTick'>,
  last: KnownCondition | undefined,
  { electionTicks }: Timing,
): number | undefined {
  if (isReceiving) return undefined;
  // A voter adapts its timeout to its stalls. So a longer timeout means that a write is running or
  // has just ended, and the voter was not idle all the time.
  const continuesLastReport =
    last !== undefined &&
    last.timeoutMs >= timeoutMs &&
    askedAtTick - last.askedAtTick < electionTicks;
  return (continuesLastReport ? last.idleSinceTick : undefined) ?? askedAtTick;
}

/**
 * Whether the voter has kept reporting that it is idle, which means that nothing from this leader
 * is arriving. A slow link cannot fake that: the report travels on the same connection as
 * acknowledgements, so a voter that had stored the entries would have acknowledged them first.
 */
function isUnreached(
  { tickMs, electionTicks, electionMs }: Timing,
  { tickCount, waitedTicks }: StalledLeader,
  { askedAtTick, roundTripTicks, idleSinceTick, awaitsSnapshot }: Voter,
): boolean {
  if (idleSinceTick === undefined || awaitsSnapshot) return false;
  const stalledAtTick = tickCount - waitedTicks + electionTicks;
  const idleTicks = askedAtTick - Math.max(idleSinceTick, stalledAtTick);
  // The first timeout of the wait has passed before the voter was asked.
  const waitMs = electionMs + idleTicks * tickMs;
  const linkMs = 2 * roundTripTicks * tickMs;
  return waitMs >= waitElections * Math.max(electionMs, linkMs);
}

function areQuorum(confState: VoterSets, voters: readonly Voter[]): boolean {
  return isQuorum(confState, (id) => voters.some((voter) => voter.id === id));
}

function successorsAmong(confState: VoterSets, voters: readonly Voter[]): ReplicaId[] {
  const hadUnreachedPeers = ({ unreached }: Voter): number => Number(unreached !== undefined);
  return voters
    .filter(({ id }) => confState.voters.includes(id))
    .sort((a, b) => hadUnreachedPeers(a) - hadUnreachedPeers(b))
    .map(({ id }) => id);
}
