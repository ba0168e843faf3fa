// Decides when an idle replica sleeps (gets no ticks, and so sends no heartbeats and starts no
// election) and when it wakes. A leader falls asleep first, and sends its followers a *notice*,
// upon which they fall asleep too. Notices travel in the node-to-node heartbeats of `pulses.ts`,
// and a `PulseExchange` stands for the peer at the other end.
//
// A sleeping core still handles messages, so safety does not depend on anything here. Liveness
// rests on one rule: a replica that wakes sends a notice to its *partners*, which are a follower's
// leader, or a leader's sleeping followers.

import type { PartitionId } from '../../../ports/wal.ts';
import type { LogPosition } from '../../../raft/log.ts';
import { voteResult } from '../../../raft/quorum.ts';
import { hasReady, type Raft, restartElectionTimer } from '../../../raft/raft.ts';
import { type ReplicaId, Role } from '../../../raft/types.ts';
import { isCrowded } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import { isRunning, type Partition } from '../state/partition.ts';
import type { Notice, PulseExchange, Sleep } from '../state/sleep.ts';
import { guard, watch } from '../turns.ts';

/**
 * Wakes a replica whose state has changed, or lets an idle leader fall asleep. Called before each
 * tick of a replica that the timer visits.
 * @returns whether a leader has fallen asleep
 */
export function reviewSleep(replicas: Replicas, partition: Partition): boolean {
  const { quiescence, raft } = partition;
  if (quiescence.sleep !== undefined) {
    if (!canKeepSleeping(replicas, partition, quiescence.sleep)) wake(replicas, partition);
    return false;
  }
  // Partition 0 sleeps only on a crowded node: one with more than 256 partitions.
  if (raft.role !== Role.leader || (partition.id === 0 && !isCrowded(replicas))) return false;
  quiescence.idleTicks = quiescence.idleIndex === raft.log.lastIndex ? quiescence.idleTicks + 1 : 0;
  quiescence.idleIndex = raft.log.lastIndex;
  const { heartbeatTicks, electionTicks } = replicas.settings;
  const idleTicksMin =
    isCrowded(replicas) && !isSteady(partition) ? 2 * heartbeatTicks : electionTicks / 2;
  if (quiescence.idleTicks < idleTicksMin || hasReady(raft)) return false;
  // The next tick ends a lengthened timeout, and notes when the quorum was slow (`timeouts.ts`).
  // After a sleep, it would take that delay for a recent one, and wait as long again.
  if (raft.electionScale > 1) return false;
  const partners = followersToSleepWith(replicas, raft);
  if (partners === undefined) return false;
  const sleep = { term: raft.currentTerm, index: raft.log.lastIndex, leader: raft.id, partners };
  if (!matchesSleep(partition, sleep)) return false;
  quiescence.sleep = sleep;
  for (const exchange of partners) notify(exchange, partition.id, sleep);
  return true;
}

/**
 * Whether the partition's last writes followed each other closely. Falling asleep between them
 * would cost more than the heartbeats.
 */
function isSteady({ pace }: Partition): boolean {
  return pace !== undefined && pace.streak > 1;
}

/** Gives a replica its ticks again. */
export function wake(replicas: Replicas, partition: Partition): void {
  const { quiescence } = partition;
  if (quiescence.sleep === undefined) return;
  for (const exchange of quiescence.sleep.partners) notify(exchange, partition.id, undefined);
  quiescence.sleep = undefined;
  quiescence.idleTicks = 0;
  watch(replicas, partition);
}

/**
 * Ends the sleep of one follower. The leader's next review lets the leader sleep on if the other
 * replicas are a quorum.
 */
export function dismissFollower({ id, quiescence }: Partition, exchange: PulseExchange): void {
  if (quiescence.sleep === undefined) return;
  notify(exchange, id, undefined);
  quiescence.sleep = {
    ...quiescence.sleep,
    partners: quiescence.sleep.partners.filter((each) => each !== exchange),
  };
}

/**
 * A partner that campaigns is awake, even if its notice has not arrived. Other candidates wake
 * nobody.
 */
export function noteCandidate(
  replicas: Replicas,
  partition: Partition,
  candidate: ReplicaId,
): void {
  const partners = partition.quiescence.sleep?.partners ?? [];
  if (partners.some(({ replicaId }) => replicaId === candidate)) wake(replicas, partition);
}

/**
 * Handles a peer's notice, which first ends any present sleep. If the notice says that the leader
 * has fallen asleep (`asleepAt`), this follower falls asleep too, provided that its term and log
 * match. Otherwise it answers that it is awake, which wakes the leader.
 */
export function handleNotice(
  replicas: Replicas,
  exchange: PulseExchange,
  { partitionId, asleepAt }: Notice,
): void {
  const partition = replicas.partitions.get(partitionId);
  if (partition !== undefined) {
    // If the notice is from this follower's leader, end the sleep here, so that `wake` sends no
    // notice back. The leader needs none, and would mistake it for the end of its next sleep.
    if (partition.quiescence.sleep?.leader === exchange.replicaId)
      partition.quiescence.sleep = undefined;
    wake(replicas, partition);
    watch(replicas, partition);
  }
  if (asleepAt === undefined) return;
  const { term, index } = asleepAt;
  const sleep = { term, index, leader: exchange.replicaId, partners: [exchange] };
  if (partition === undefined || exchange.state !== 'up' || !matchesSleep(partition, sleep)) {
    notify(exchange, partitionId, undefined);
    return;
  }
  // With its election timer stopped at 0, the follower helps nobody to depose the leader.
  guard(replicas, partition, () => restartElectionTimer(partition.raft));
  partition.quiescence.sleep = sleep;
}

function canKeepSleeping(replicas: Replicas, partition: Partition, sleep: Sleep): boolean {
  const { raft } = partition;
  if (!matchesSleep(partition, sleep)) return false;
  return raft.role !== Role.leader || followersToSleepWith(replicas, raft) !== undefined;
}

/**
 * Whether the replica runs with this leader and term, and has committed a log that ends at this
 * index.
 */
function matchesSleep(partition: Partition, { leader, term, index }: Sleep): boolean {
  const { raft } = partition;
  if (!isRunning(partition) || raft.leader !== leader || raft.currentTerm !== term) return false;
  return raft.log.lastIndex === index && raft.log.commitIndex === index;
}

/**
 * The followers that a leader can sleep with: all but those that are down. Undefined while the
 * leader needs its ticks.
 */
function followersToSleepWith(replicas: Replicas, raft: Raft): PulseExchange[] | undefined {
  const { log, confState } = raft;
  if (log.appliedIndex < log.lastIndex || confState.votersOutgoing.length > 0) return undefined;
  if (raft.transferee !== undefined || raft.reads.rounds.length > 0) return undefined;
  const followers: PulseExchange[] = [];
  const present = new Map([[raft.id, true]]);
  for (const [id, { state, matchIndex, isRecentlyActive }] of raft.progress) {
    if (id === raft.id) continue;
    // A replica without an exchange belongs to a removed or readmitted node, and the leader has yet
    // to replace it.
    const exchange = replicas.quiescence.pulseExchanges.get(id);
    if (exchange?.state === 'down' && !isRecentlyActive && state !== 'snapshot') continue;
    if (exchange?.state !== 'up' || !isRecentlyActive) return undefined;
    if (state !== 'replicate' || matchIndex < log.lastIndex) return undefined;
    followers.push(exchange);
    present.set(id, true);
  }
  return voteResult(confState, present) === 'won' ? followers : undefined;
}

/** Queues a notice for the next pulse. Without `asleepAt`, it says that this replica is awake. */
function notify(
  exchange: PulseExchange,
  partitionId: PartitionId,
  asleepAt: LogPosition | undefined,
): void {
  exchange.noticeCount += 1;
  exchange.unconfirmed.delete(partitionId);
  exchange.unconfirmed.set(partitionId, { number: exchange.noticeCount, partitionId, asleepAt });
}
