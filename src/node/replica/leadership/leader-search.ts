// Finds the leaders of partitions of which this node has no replica. A survey asks all peers at
// once which partitions they hold and lead, so one round trip finds every leader, and a silent peer
// delays nothing. If a partition has no leader, its replicas are asked to answer as soon as they
// are elected. The answers are only hints: a node that does not lead refuses the call that follows.

import { list, nothing, record, text, whole } from '../../../base/codec.ts';
import { partitionCountMax } from '../../../cluster/hash-ranges.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { PeerCall, Topic } from '../../peers/index.ts';
import { connectedIds, expireCalls, hasContact, pauseFor, tryCallPeer } from '../../peers/index.ts';
import type { WaitLimits } from '../../shared/index.ts';
import { limitsOf, nowMs, waited } from '../../shared/index.ts';
import { isLeading, partitionOf } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { LeaderSearch, LeaderSurvey } from '../state/leadership.ts';
import { hasReplica, isRunning, type Partition } from '../state/partition.ts';
import { submitLeaderWait } from './leadership.ts';

/** Election timeouts for which a peer's answer is awaited. */
const answerElectionTimeouts = 2;
/** Election timeouts after which a search without a winner ends: the replicas may have moved. */
const electionWaitElections = 0.5;

/**
 * Waits until the search for the partition's leader has ended, or until the deadline. A leader that
 * is found becomes `discoveredLeader`.
 *
 * @returns the peers that are known not to lead
 * @throws ABORTED
 */
export async function awaitSearch(
  replicas: Replicas,
  partition: Partition,
  limits: WaitLimits,
): Promise<Iterable<NodeId>> {
  const { electionMs, queuedEntriesMax } = replicas.settings;
  const { waiters, survey } = beginSearch(replicas, partition);
  if (waiters.size >= queuedEntriesMax) return [];
  await pauseFor(replicas, limits, 2 * answerElectionTimeouts * electionMs, waiters);
  return partition.leadership.discoveredLeader === undefined ? survey.held.keys() : [];
}

/** Begins to search for the partition's leader, unless a search is under way. */
export function beginSearch(replicas: Replicas, partition: Partition): LeaderSearch {
  const { leadership } = partition;
  if (leadership.search !== undefined) return leadership.search;
  const search = { waiters: new Set<() => void>(), survey: joinSurvey(replicas) };
  leadership.search = search;
  void search.survey.ended.then(() => awaitElection(replicas, partition, search));
  return search;
}

/**
 * Searches share a survey that has no answer yet. One with answers may be out of date, but a peer
 * that still owes its answer is not asked again.
 */
function joinSurvey(replicas: Replicas): LeaderSurvey {
  const { peers, leaderSurveys } = replicas;
  if (leaderSurveys.newest !== undefined) return leaderSurveys.newest;
  const held: LeaderSurvey['held'] = new Map();
  const answers = connectedIds(peers).map(async (peer) => {
    const answer = leaderSurveys.pending.get(peer) ?? askHoldings(replicas, peer);
    leaderSurveys.pending.set(peer, answer);
    const partitionIds = await answer;
    if (partitionIds !== undefined) held.set(peer, partitionIds);
  });
  const survey = { held, ended: Promise.all(answers) };
  if (answers.length > 0) leaderSurveys.newest = survey;
  return survey;
}

/** Notes what a peer leads. @returns its other replicas; undefined if it does not answer */
async function askHoldings(
  replicas: Replicas,
  peer: NodeId,
): Promise<ReadonlySet<PartitionId> | undefined> {
  const holdings = await tryAsk(replicas, peer, { topic: holdingsTopic, request: undefined });
  replicas.leaderSurveys.pending.delete(peer);
  replicas.leaderSurveys.newest = undefined;
  if (holdings === undefined) return undefined;
  noteLeader(replicas, peer, holdings.led);
  return new Set(holdings.followed);
}

async function awaitElection(
  replicas: Replicas,
  partition: Partition,
  search: LeaderSearch,
): Promise<void> {
  const { peers, settings } = replicas;
  if (partition.leadership.search !== search) return;
  const { held } = search.survey;
  // A peer that has not answered the survey may be the leader.
  const isComplete = connectedIds(peers).every(
    (peer) => held.has(peer) || !hasContact(peers, peer),
  );
  const holders = isComplete ? [...held].filter(([, ids]) => ids.has(partition.id)) : [];
  const timeoutMs = Math.ceil(electionWaitElections * settings.electionMs);
  const call = { topic: electedTopic, request: { partitionId: partition.id, timeoutMs } };
  await Promise.all(
    holders.map(async ([peer]) => {
      if (await tryAsk(replicas, peer, call)) noteLeader(replicas, peer, [partition.id]);
    }),
  );
  if (partition.leadership.search === search) endSearch(partition);
}

function noteLeader(replicas: Replicas, peer: NodeId, partitionIds: readonly PartitionId[]): void {
  let isAwaited = false;
  for (const partitionId of partitionIds) {
    const partition = replicas.partitions.get(partitionId);
    if (partition === undefined) continue;
    const { leadership } = partition;
    if (hasReplica(partition) && leadership.search === undefined) continue;
    isAwaited ||= leadership.search !== undefined;
    leadership.discoveredLeader = peer;
    endSearch(partition);
  }
  // Calls to a silent former leader need not wait for the next tick.
  if (isAwaited) expireCalls(replicas.peers);
}

function endSearch({ leadership }: Partition): void {
  for (const wake of leadership.search?.waiters ?? []) wake();
  leadership.search = undefined;
}

/** Never rejects. @returns undefined if the peer refuses, or is silent */
async function tryAsk<Request, Response>(
  replicas: Replicas,
  peer: NodeId,
  call: Pick<PeerCall<Request, Response>, 'topic' | 'request'>,
): Promise<Response | undefined> {
  const { peers, settings } = replicas;
  const deadlineMs = nowMs(replicas) + answerElectionTimeouts * settings.electionMs;
  const limits = { deadlineMs, signal: undefined };
  try {
    return await tryCallPeer(peers, peer, {
      ...call,
      limits,
      isInVain: () => !hasContact(peers, peer),
    });
  } catch (error) {
    replicas.observe({ level: 'error', name: 'leader-search-failed', fields: { peer, error } });
    return undefined;
  }
}

/** The running replicas of a node. */
interface Holdings {
  readonly led: readonly PartitionId[];
  readonly followed: readonly PartitionId[];
}

/** Partitions that have left the map stay on their nodes for a while. */
const partitionIds = list(whole, 2 * partitionCountMax);

export const holdingsTopic: Topic<void, Holdings, Replicas> = {
  name: 'holdings',
  request: nothing,
  response: record<Holdings>({ led: partitionIds, followed: partitionIds }),
  isReadOnly: true,
  isUrgent: true,
  callLimit: 'search',
  answer(replicas) {
    const led: PartitionId[] = [];
    const followed: PartitionId[] = [];
    for (const partition of replicas.partitions.values())
      if (isRunning(partition))
        (isLeading(replicas, partition) ? led : followed).push(partition.id);
    return { led, followed };
  },
};

interface ElectionWait {
  readonly partitionId: PartitionId;
  readonly timeoutMs: number;
}

/** Answers with this node's id as soon as it leads the partition, and fails at the timeout. */
export const electedTopic: Topic<ElectionWait, NodeId, Replicas> = {
  name: 'elected',
  request: record<ElectionWait>({ partitionId: whole, timeoutMs: whole }),
  response: text,
  isReadOnly: true,
  isUrgent: true,
  callLimit: 'election',
  answer: (replicas, { partitionId, timeoutMs }) =>
    waited(limitsOf(replicas, { timeoutMs }), (wait) =>
      submitLeaderWait(
        replicas,
        partitionOf(replicas, partitionId),
        wait,
        replicas.settings.nodeId,
      ),
    ),
};
