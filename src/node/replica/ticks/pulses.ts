// The pulse: one heartbeat from node to node, which stands for those of all sleeping partitions. It repeats the notices of
// `sleeping.ts` until they are confirmed. Whenever a link changes its state, the replicas that rely on it wake.

import { type Codec, decode, encode, list, optional, record, whole } from '../../../base/codec.ts';
import { Lane, type NodeId, type PulseItem } from '../../../ports/transport.ts';
import { type Raft, reportSilent, reportUnreachable } from '../../../raft/raft.ts';
import type { ReplicaId } from '../../../raft/types.ts';
import { takesCalls } from '../../peers/calls.ts';
import { isTakingPart } from '../../peers/table.ts';
import { isCrowded } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import { type Link, type LinkState, type Notice, newLink } from '../state/quiet.ts';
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

/** Keeps one link for each peer, and notices their changes. Called at every tick, before the partitions get it. */
export function reviewLinks(replicas: Replicas): void {
  const { links } = replicas;
  const { nodeIds } = replicas.peers;
  for (const [replicaId, peer] of nodeIds) {
    if (peer !== replicas.settings.nodeId && !links.has(replicaId))
      links.set(replicaId, newLink(peer, replicaId));
  }
  for (const link of links.values()) {
    if (nodeIds.has(link.replicaId)) {
      reviewLink(replicas, link);
    } else {
      links.delete(link.replicaId);
      wakeDependents(replicas, link);
    }
  }
}

/** Called at every tick, after the partitions. */
export function sendPulses(replicas: Replicas): void {
  const { heartbeatTicks, electionTicks } = replicas.settings;
  const pulseTicks = Math.max(heartbeatTicks, Math.floor(electionTicks / idlePulses));
  for (const link of replicas.links.values()) {
    const notices: Notice[] = [];
    for (const notice of link.state === 'up' ? link.unconfirmed.values() : []) {
      if (notices.push(notice) === noticesMax) break;
    }
    if (notices.length > 0 || replicas.node.tickCount % pulseTicks === 0)
      sendPulse(replicas, link, notices);
  }
}

/** @throws MalformedBytesError */
export function handlePulse(replicas: Replicas, from: NodeId, pulse: PulseItem): void {
  const link = replicas.links.get(replicas.peers.replicaIds.get(from) ?? 0);
  if (link === undefined) return;
  const notices = decode(noticesCodec, pulse.bytes);
  if (pulse.startedAt !== link.startedAt) {
    // A late pulse of an earlier start. If the later one is silent, the peer's clock may have been set back instead.
    if (pulse.startedAt < link.startedAt && isHeard(replicas, link)) return;
    link.startedAt = pulse.startedAt;
    link.receivedNumber = 0;
    wakeDependents(replicas, link);
  }
  link.heardAtTick = replicas.node.tickCount;
  link.isHeardBack = pulse.heardStartedAt === replicas.node.startedAt;
  reviewLink(replicas, link);
  if (!link.isHeardBack) return;
  for (const { number, partitionId } of link.unconfirmed.values()) {
    if (number > pulse.receivedNumber) break;
    link.unconfirmed.delete(partitionId);
  }
  for (const notice of notices) {
    if (notice.number <= link.receivedNumber) continue;
    link.receivedNumber = notice.number;
    handleNotice(replicas, link, notice);
  }
  if (notices.length > 0) sendPulse(replicas, link, []);
}

function sendPulse(replicas: Replicas, link: Link, notices: readonly Notice[]): void {
  if (!takesCalls(replicas.peers, link.peer)) return;
  replicas.peers.outbox.queue(link.peer, Lane.control, {
    kind: 'pulse',
    startedAt: replicas.node.startedAt,
    heardStartedAt: isHeard(replicas, link) ? link.startedAt : 0,
    receivedNumber: link.receivedNumber,
    bytes: encode(noticesCodec, notices),
  });
  scheduleTurn(replicas);
}

function reviewLink(replicas: Replicas, link: Link): void {
  const state = stateOf(replicas, link);
  if (state === link.state) return;
  link.state = state;
  wakeDependents(replicas, link);
}

function stateOf(replicas: Replicas, link: Link): LinkState {
  const { peer } = link;
  if (!isTakingPart(replicas.peers.table.get(peer))) return 'down';
  if (!takesCalls(replicas.peers, peer)) return 'unsupported';
  return isHeard(replicas, link) && link.isHeardBack ? 'up' : 'down';
}

/** Counted in ticks, so that a node that stood still accuses nobody. */
function isHeard(replicas: Replicas, { heardAtTick }: Link): boolean {
  return (
    heardAtTick !== undefined &&
    replicas.node.tickCount - heardAtTick < replicas.settings.electionTicks
  );
}

/** Tells the sleeping replicas that follow the peer or lead it. */
function wakeDependents(replicas: Replicas, link: Link): void {
  const { replicaId } = link;
  const isSilent = !isHeard(replicas, link);
  for (const partition of replicas.partitions.values()) {
    const { raft, quiet } = partition;
    const leader = quiet.sleep?.leader;
    if (leader === raft.id && raft.progress.has(replicaId)) {
      if (link.state === 'down') guard(replicas, partition, () => reportSilent(raft, replicaId));
      if (link.state === 'down' && isCrowded(replicas)) dismissFollower(partition, link);
      else wake(replicas, partition);
    } else if (leader === replicaId) {
      wake(replicas, partition);
      if (isSilent) guard(replicas, partition, () => giveUpLeader(replicas, raft, replicaId));
    }
  }
}

function giveUpLeader(replicas: Replicas, raft: Raft, leader: ReplicaId): void {
  reportSilent(raft, leader);
  // The queue of campaigns spreads them, so the random part of the timeout would only add to the outage.
  if (isCrowded(replicas)) reportUnreachable(raft, leader);
}
