// Decides which of this node's replicas lag, so that their callers can turn to the leader, and a
// lagging leader can hand over its leadership. A replica lags if it has not applied what a peer had
// applied an election timeout before. The cause does not matter: the disk, the state machine, a
// restore or a backlog. The measure is a peer, not the commit index, so load that slows all
// replicas alike makes none of them lag. The check has three steps:
//
// 1. Once per election timeout, a replica becomes a suspect if it has not applied what was known to
//    be committed at the previous check (`expectedIndex`).
// 2. If there are suspects, a survey asks the peers for their applied indexes.
// 3. An election timeout later, `lagVerdict` decides about each suspect: it lags if it has
//    still not reached the highest of those indexes (`missedIndex`).
//
// The whole node has "lasting lag" if a lagging replica applies nothing at all, or has lagged for
// long.

import { flag, list, record, whole } from '../../../base/codec.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { type LogIndex, Role } from '../../../raft/types.ts';
import type { Topic } from '../../peers/index.ts';
import { tryCallPeer } from '../../peers/index.ts';
import { limitsIn } from '../../shared/index.ts';
import { rememberedScale } from '../elections/delays.ts';
import { ownTimeoutMs } from '../elections/own-stalls.ts';
import { logGivenAway } from '../leadership/giving-up.ts';
import { tryTransfer } from '../leadership/handing-over.ts';
import { observeMassEvent } from '../mass-events.ts';
import type { Replicas } from '../state/context.ts';
import { wakeFeeds } from '../state/feed.ts';
import { isLagging } from '../state/lag.ts';
import { hasSoundState, isRunning, type Partition } from '../state/partition.ts';
import { isSwitching } from '../state/services/steps.ts';
import type { PulseExchange } from '../state/sleep.ts';
import { type Lagging, lagVerdict, offerVerdict, type Position } from './lag-verdict.ts';
import { cannotStore, committedIndex, notePeerPositions, noteUnready } from './lagging-replica.ts';
import { compareSpeeds, needsComparison } from './speeds.ts';

const lagLimits = {
  /** Election timeouts for the answer of a peer. */
  answerElectionTimeouts: 2,
  /** A limit for decoding, higher than the largest cluster's number of partitions. */
  partitionsMax: 1_048_576,
} as const;

interface Progress {
  /** For each partition of the request; 0 without a running replica whose state is sound. */
  readonly appliedIndexes: readonly LogIndex[];
  readonly canStore: boolean;
  readonly hasLastingLag: boolean;
}

export const progressTopic: Topic<readonly PartitionId[], Progress, Replicas> = {
  name: 'progress',
  callLimit: 'upkeep',
  request: list(whole, lagLimits.partitionsMax),
  response: record<Progress>({
    appliedIndexes: list(whole, lagLimits.partitionsMax),
    canStore: flag,
    hasLastingLag: flag,
  }),
  isReadOnly: true,
  answer: (replicas, partitionIds, from) => ({
    appliedIndexes: partitionIds.map((id) => {
      const partition = replicas.partitions.get(id);
      // A follower asks only about the partitions in which it is behind.
      if (partition) noteUnready(replicas, partition, replicas.peers.replicaIds.get(from) ?? 0);
      return partition && hasSoundState(partition) ? partition.applyState.lastApplied : 0;
    }),
    canStore: !cannotStore(replicas),
    hasLastingLag: replicas.lag.hasPersistentLag,
  }),
};

interface Survey {
  readonly positions: ReadonlyMap<Partition, Position[]>;
  /**
   * Whether this node was already reporting lasting lag or a failing disk when it asked its peers.
   * If several nodes degrade together, the last one to ask therefore sees that all are degraded.
   */
  readonly wasDegraded: boolean;
  /** At least one peer can write to its disk, and has no lasting lag. */
  hasHealthyPeer: boolean;
}

/**
 * Called at every tick. Time is counted in ticks, so that a node whose event loop was blocked does
 * not treat its replicas as lagging.
 */
export function tickSurveys(replicas: Replicas): void {
  const { lag } = replicas;
  if (replicas.node.tickCount < lag.dueTick) return;
  lag.applySurvey?.();
  lag.applySurvey = undefined;
  lag.dueTick = replicas.node.tickCount + replicas.settings.electionTicks;
  const suspects = takeSuspects(replicas);
  if (suspects.length > 0 || cannotStore(replicas)) void survey(replicas, suspects);
  else lag.hasPersistentLag = lag.isOutdone = false;
}

function takeSuspects(replicas: Replicas): Partition[] {
  const suspects: Partition[] = [];
  for (const partition of replicas.turns.tickedPartitions) {
    const { lag, applyState } = partition;
    const isDelayed = applyState.lastApplied < lag.expectedIndex || isLagging(partition);
    lag.expectedIndex = committedIndex(partition);
    lag.surveyedIndex = applyState.lastApplied;
    notePeerPositions(partition);
    if (needsComparison(partition)) void compareSpeeds(replicas, partition);
    if (isDelayed && isRunning(partition)) suspects.push(partition);
    else clearLagging(replicas, partition);
  }
  return suspects;
}

/** Rejects only on a bug. */
async function survey(replicas: Replicas, suspects: readonly Partition[]): Promise<void> {
  const { lag, quiescence, settings } = replicas;
  const results: Survey = {
    positions: new Map(suspects.map((partition) => [partition, []])),
    wasDegraded: lag.hasPersistentLag || cannotStore(replicas),
    hasHealthyPeer: false,
  };
  lag.dueTick = Number.POSITIVE_INFINITY;
  // `quiescence.pulseExchanges` tracks the node-to-node heartbeats (pulses) with each peer.
  const reachablePeers = [...quiescence.pulseExchanges.values()].filter(
    ({ state }) => state === 'up',
  );
  await Promise.all(reachablePeers.map((exchange) => ask(replicas, exchange, results)));
  lag.dueTick = replicas.node.tickCount + settings.electionTicks;
  lag.applySurvey = () => judge(replicas, results);
}

async function ask(replicas: Replicas, exchange: PulseExchange, results: Survey): Promise<void> {
  const { replicaId } = exchange;
  const shared = [...results.positions.keys()].filter(({ raft }) => raft.progress.has(replicaId));
  if (shared.length === 0 && !cannotStore(replicas)) return;
  const progress = await progressOf(replicas, exchange, shared);
  const canStore = progress?.canStore === true;
  results.hasHealthyPeer ||= canStore && !progress.hasLastingLag;
  for (const [at, partition] of shared.entries()) {
    const appliedIndex = progress?.appliedIndexes[at];
    results.positions.get(partition)?.push({ replicaId, appliedIndex, canStore });
  }
}

/** Undefined if the peer has not answered. */
export async function progressOf(
  replicas: Replicas,
  { peer }: PulseExchange,
  partitions: readonly Partition[],
): Promise<Progress | undefined> {
  const request = partitions.map(({ id }) => id);
  const limits = limitsIn(
    replicas,
    lagLimits.answerElectionTimeouts * replicas.settings.electionMs,
  );
  return await tryCallPeer(replicas.peers, peer, { topic: progressTopic, request, limits });
}

/**
 * Gives the verdict on each surveyed replica, and then on the node. The node `isOutdone` if it has
 * lasting lag or cannot store, while a peer has neither problem.
 */
function judge(replicas: Replicas, { positions, wasDegraded, hasHealthyPeer }: Survey): void {
  let hasLastingLag = false;
  for (const [partition, peers] of positions) {
    const verdict = lagVerdict(partition.lag, {
      lastApplied: partition.applyState.lastApplied,
      isRunning: isRunning(partition),
      isMigrating: isSwitching(replicas, partition),
      peers,
    });
    if (verdict === undefined) {
      clearLagging(replicas, partition);
      continue;
    }
    markLagging(replicas, partition, verdict);
    if (!replicas.lag.isApplicationSilent) offerLeadership(replicas, partition, peers);
    partition.lag.isStuck = verdict.isStuck;
    hasLastingLag ||= verdict.isLasting;
  }
  replicas.lag.hasPersistentLag = hasLastingLag;
  replicas.lag.isOutdone =
    wasDegraded && hasHealthyPeer && (hasLastingLag || cannotStore(replicas));
}

function markLagging(
  replicas: Replicas,
  partition: Partition,
  { missedIndex, verdictCount }: Lagging,
): void {
  const { id: partitionId, lag, applyState } = partition;
  lag.missedIndex = missedIndex;
  lag.verdictCount = verdictCount;
  if (partitionId === 0) replicas.owner.onSystemLagging();
  if (lag.verdictCount > 1) return;
  const fields = { partitionId, lastApplied: applyState.lastApplied, missedIndex };
  observeMassEvent(replicas, { level: 'warn', name: 'replica-lagging', fields });
  wakeFeeds(partition);
}

function clearLagging(replicas: Replicas, partition: Partition): void {
  if (!isLagging(partition)) return;
  const { id: partitionId, lag, applyState } = partition;
  const hasCaughtUp = applyState.lastApplied >= (lag.missedIndex ?? 0);
  lag.missedIndex = undefined;
  lag.isStuck = false;
  lag.verdictCount = lag.ledCount = 0;
  const fields = { partitionId };
  if (hasCaughtUp) observeMassEvent(replicas, { level: 'info', name: 'replica-caught-up', fields });
}

function offerLeadership(
  replicas: Replicas,
  partition: Partition,
  peers: readonly Position[],
): void {
  const { raft, lag, applyState } = partition;
  const { ledCount, offer } = offerVerdict(lag, {
    lastApplied: applyState.lastApplied,
    peers,
    isLeader: raft.role === Role.leader,
    voters: raft.confState.voters,
    stallElections: Math.max(
      rememberedScale(replicas, replicas.ownStalls.last),
      ownTimeoutMs(replicas) / replicas.settings.electionMs,
    ),
  });
  lag.ledCount = ledCount;
  if (offer !== undefined && tryTransfer(replicas, partition, offer))
    logGivenAway(replicas, partition, { isLagging: true });
}
