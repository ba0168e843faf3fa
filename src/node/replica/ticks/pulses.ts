// The pulse: one heartbeat from node to node, which stands for those of all sleeping partitions. It repeats the notices of
// `sleeping.ts` until they are confirmed. Whenever a link changes its state, the replicas that rely on it wake.

import { type Codec, decode, encode, list, optional, record, whole } from '../../../base/codec.ts';
import { Lane, type NodeId, type PulseItem } from '../../../ports/transport.ts';
import { type Raft, reportSilent, reportUnreachable } from '../../../raft/raft.ts';
import type { ReplicaId } from '../../../raft/types.ts';
import { type Host, isCrowded } from '../../host.ts';
import { takesCalls } from '../../peers/calls.ts';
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
export function reviewLinks(host: Host): void {
  const { links, nodeIds } = host;
  for (const [replicaId, peer] of nodeIds) {
    if (peer !== host.settings.nodeId && !links.has(replicaId))
      links.set(replicaId, newLink(peer, replicaId));
  }
  for (const link of links.values()) {
    if (nodeIds.has(link.replicaId)) {
      reviewLink(host, link);
    } else {
      links.delete(link.replicaId);
      wakeDependents(host, link);
    }
  }
}

/** Called at every tick, after the partitions. */
export function sendPulses(host: Host): void {
  const { heartbeatTicks, electionTicks } = host.settings;
  const pulseTicks = Math.max(heartbeatTicks, Math.floor(electionTicks / idlePulses));
  for (const link of host.links.values()) {
    const notices: Notice[] = [];
    for (const notice of link.state === 'up' ? link.unconfirmed.values() : []) {
      if (notices.push(notice) === noticesMax) break;
    }
    if (notices.length > 0 || host.tickCount % pulseTicks === 0) sendPulse(host, link, notices);
  }
}

/** @throws MalformedBytesError */
export function handlePulse(host: Host, from: NodeId, pulse: PulseItem): void {
  const link = host.links.get(host.replicaIds.get(from) ?? 0);
  if (link === undefined) return;
  const notices = decode(noticesCodec, pulse.bytes);
  if (pulse.startedAt !== link.startedAt) {
    // A late pulse of an earlier start. If the later one is silent, the peer's clock may have been set back instead.
    if (pulse.startedAt < link.startedAt && isHeard(host, link)) return;
    link.startedAt = pulse.startedAt;
    link.receivedNumber = 0;
    wakeDependents(host, link);
  }
  link.heardAtTick = host.tickCount;
  link.isHeardBack = pulse.heardStartedAt === host.startedAt;
  reviewLink(host, link);
  if (!link.isHeardBack) return;
  for (const { number, partitionId } of link.unconfirmed.values()) {
    if (number > pulse.receivedNumber) break;
    link.unconfirmed.delete(partitionId);
  }
  for (const notice of notices) {
    if (notice.number <= link.receivedNumber) continue;
    link.receivedNumber = notice.number;
    handleNotice(host, link, notice);
  }
  if (notices.length > 0) sendPulse(host, link, []);
}

function sendPulse(host: Host, link: Link, notices: readonly Notice[]): void {
  if (!takesCalls(host, link.peer)) return;
  host.outbox.queue(link.peer, Lane.control, {
    kind: 'pulse',
    startedAt: host.startedAt,
    heardStartedAt: isHeard(host, link) ? link.startedAt : 0,
    receivedNumber: link.receivedNumber,
    bytes: encode(noticesCodec, notices),
  });
  scheduleTurn(host);
}

function reviewLink(host: Host, link: Link): void {
  const state = stateOf(host, link);
  if (state === link.state) return;
  link.state = state;
  wakeDependents(host, link);
}

function stateOf(host: Host, link: Link): LinkState {
  const { peer } = link;
  if (!host.reachable.has(peer) || host.genesis.unknownDirectories.has(peer)) return 'down';
  if (!takesCalls(host, peer)) return 'unsupported';
  return isHeard(host, link) && link.isHeardBack ? 'up' : 'down';
}

/** Counted in ticks, so that a node that stood still accuses nobody. */
function isHeard(host: Host, { heardAtTick }: Link): boolean {
  return heardAtTick !== undefined && host.tickCount - heardAtTick < host.settings.electionTicks;
}

/** Tells the sleeping replicas that follow the peer or lead it. */
function wakeDependents(host: Host, link: Link): void {
  const { replicaId } = link;
  const isSilent = !isHeard(host, link);
  for (const partition of host.partitions.values()) {
    const { raft, quiet } = partition;
    const leader = quiet.sleep?.leader;
    if (leader === raft.id && raft.progress.has(replicaId)) {
      if (link.state === 'down') guard(host, partition, () => reportSilent(raft, replicaId));
      if (link.state === 'down' && isCrowded(host)) dismissFollower(partition, link);
      else wake(host, partition);
    } else if (leader === replicaId) {
      wake(host, partition);
      if (isSilent) guard(host, partition, () => giveUpLeader(host, raft, replicaId));
    }
  }
}

function giveUpLeader(host: Host, raft: Raft, leader: ReplicaId): void {
  reportSilent(raft, leader);
  // The queue of campaigns spreads them, so the random part of the timeout would only add to the outage.
  if (isCrowded(host)) reportUnreachable(raft, leader);
}
