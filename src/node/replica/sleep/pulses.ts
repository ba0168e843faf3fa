// An idle partition sleeps: its replicas get no ticks, so they send no heartbeats, and would not
// notice a dead peer. Instead, each node sends each peer one periodic heartbeat for all partitions,
// the *pulse*. An *exchange* is this node's record of the pulses to and from one peer. It is `up`
// while each of the two hears the other. Whenever that changes, the sleeping replicas that rely on
// the peer wake.
//
// Pulses also carry *notices*, which say that a leader has fallen asleep or that a replica is awake
// (`sleeping.ts`). Notices are numbered, and repeated until the peer confirms their number.

import { type Codec, decode, encode, list, optional, record, whole } from '../../../base/codec.ts';
import { Lane, type NodeId, type PulseItem } from '../../../ports/transport.ts';
import { type Raft, reportSilent, reportUnreachable } from '../../../raft/raft.ts';
import type { ReplicaId } from '../../../raft/types.ts';
import { takesCalls } from '../../peers/index.ts';
import { isCrowded } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import {
  type ExchangeState,
  type Notice,
  newExchange,
  type PulseExchange,
} from '../state/sleep.ts';
import { guard, scheduleTurn } from '../turns.ts';
import { dismissFollower, handleNotice, wake } from './sleeping.ts';

/** Pulses per election timeout while there are no notices. */
const idlePulses = 5;
/** Notices in one pulse; the others follow when these are confirmed. */
export const noticesMax = 4_096;

export const noticesCodec: Codec<readonly Notice[]> = list(
  record<Notice>({
    number: whole,
    partitionId: whole,
    asleepAt: optional(record({ term: whole, index: whole })),
  }),
  noticesMax,
);

/**
 * Keeps one exchange for each peer, and notices their changes. Called at every tick, before the
 * partitions get it.
 */
export function reviewExchanges(replicas: Replicas): void {
  const { pulseExchanges } = replicas.quiescence;
  const { nodeIds } = replicas.peers;
  for (const [replicaId, peer] of nodeIds) {
    if (peer !== replicas.settings.nodeId && !pulseExchanges.has(replicaId))
      pulseExchanges.set(replicaId, newExchange(peer, replicaId));
  }
  for (const exchange of pulseExchanges.values()) {
    if (nodeIds.has(exchange.replicaId)) {
      reviewExchange(replicas, exchange);
    } else {
      pulseExchanges.delete(exchange.replicaId);
      wakeDependents(replicas, exchange);
    }
  }
}

/** Called at every tick, after the partitions. */
export function sendPulses(replicas: Replicas): void {
  const { heartbeatTicks, electionTicks } = replicas.settings;
  const pulseTicks = Math.max(heartbeatTicks, Math.floor(electionTicks / idlePulses));
  // A busy node has fewer ticks than the peers that wait for its pulse.
  const isDue = replicas.ownStalls.isTickLate || replicas.node.tickCount % pulseTicks === 0;
  for (const exchange of replicas.quiescence.pulseExchanges.values()) {
    const notices: Notice[] = [];
    for (const notice of exchange.state === 'up' ? exchange.unconfirmed.values() : []) {
      if (notices.push(notice) === noticesMax) break;
    }
    if (notices.length > 0 || isDue) sendPulse(replicas, exchange, notices);
  }
}

/** @throws MalformedBytesError */
export function handlePulse(replicas: Replicas, from: NodeId, pulse: PulseItem): void {
  const exchange = replicas.quiescence.pulseExchanges.get(replicas.peers.replicaIds.get(from) ?? 0);
  if (exchange === undefined) return;
  const notices = decode(noticesCodec, pulse.bytes);
  if (pulse.startedAt !== exchange.startedAt) {
    // `startedAt` identifies one start of the peer. Ignore a delayed pulse from an earlier start,
    // but only while the later start is still heard: otherwise the peer may have restarted with its
    // clock set back.
    if (pulse.startedAt < exchange.startedAt && isHeard(replicas, exchange)) return;
    exchange.startedAt = pulse.startedAt;
    exchange.receivedNumber = 0;
    wakeDependents(replicas, exchange);
  }
  exchange.heardAtTick = replicas.node.tickCount;
  // A pulse names the start of this node that the peer hears. Unless that is the present start, the
  // pulse's notices and its confirmation are ignored.
  exchange.isHeardBack = pulse.heardStartedAt === replicas.node.startedAt;
  reviewExchange(replicas, exchange);
  if (!exchange.isHeardBack) return;
  for (const { number, partitionId } of exchange.unconfirmed.values()) {
    if (number > pulse.receivedNumber) break;
    exchange.unconfirmed.delete(partitionId);
  }
  for (const notice of notices) {
    if (notice.number <= exchange.receivedNumber) continue;
    exchange.receivedNumber = notice.number;
    handleNotice(replicas, exchange, notice);
  }
  // Confirm the notices at once.
  if (notices.length > 0) sendPulse(replicas, exchange, []);
}

function sendPulse(replicas: Replicas, exchange: PulseExchange, notices: readonly Notice[]): void {
  if (!takesCalls(replicas.peers, exchange.peer)) return;
  replicas.peers.outbox.queue(exchange.peer, Lane.control, {
    kind: 'pulse',
    startedAt: replicas.node.startedAt,
    heardStartedAt: isHeard(replicas, exchange) ? exchange.startedAt : 0,
    receivedNumber: exchange.receivedNumber,
    bytes: encode(noticesCodec, notices),
  });
  scheduleTurn(replicas);
}

function reviewExchange(replicas: Replicas, exchange: PulseExchange): void {
  const state = stateOf(replicas, exchange);
  if (state === exchange.state) return;
  exchange.state = state;
  wakeDependents(replicas, exchange);
}

function stateOf(replicas: Replicas, exchange: PulseExchange): ExchangeState {
  const { peer } = exchange;
  if (!takesCalls(replicas.peers, peer)) return 'down';
  return isHeard(replicas, exchange) && exchange.isHeardBack ? 'up' : 'down';
}

/**
 * Silence is counted in ticks, so that a node whose event loop was blocked does not consider its
 * peers silent.
 */
function isHeard(replicas: Replicas, { heardAtTick }: PulseExchange): boolean {
  return (
    heardAtTick !== undefined &&
    replicas.node.tickCount - heardAtTick < replicas.settings.electionTicks
  );
}

/**
 * Wakes the sleeping replicas whose leader or follower is on this peer. On a node with many
 * partitions, a leader does not wake for a follower that is down, but only stops counting it among
 * the followers that sleep with it.
 */
function wakeDependents(replicas: Replicas, exchange: PulseExchange): void {
  const { replicaId } = exchange;
  const isSilent = !isHeard(replicas, exchange);
  for (const partition of replicas.partitions.values()) {
    const { raft, quiescence } = partition;
    const leader = quiescence.sleep?.leader;
    if (leader === raft.id && raft.progress.has(replicaId)) {
      if (exchange.state === 'down')
        guard(replicas, partition, () => reportSilent(raft, replicaId));
      if (exchange.state === 'down' && isCrowded(replicas)) dismissFollower(partition, exchange);
      else wake(replicas, partition);
    } else if (leader === replicaId) {
      wake(replicas, partition);
      if (isSilent) guard(replicas, partition, () => reportSilentLeader(replicas, raft, replicaId));
    } else if (quiescence.sleep?.partners.includes(exchange)) {
      // The follower was removed from the partition since the leader's last tick.
      wake(replicas, partition);
    }
  }
}

function reportSilentLeader(replicas: Replicas, raft: Raft, leader: ReplicaId): void {
  reportSilent(raft, leader);
  // Treat the silence like a lost connection, so that the follower campaigns soon. On a node with
  // many partitions, campaigns are queued and so spread out anyway (`campaigns.ts`). Waiting for
  // the random part of the timeout would only add to the outage.
  if (isCrowded(replicas)) reportUnreachable(raft, leader);
}
