// Decides whether entries may be written at which earlier releases would stop. Every release has a level. Nodes tell each
// other their own, and the one that they know all members to have. They store the latter, so that a member may be down later.

import { KommanderError } from '../base/errors.ts';
import type { GenesisItem, NodeId } from '../ports/transport.ts';
import type { Host } from './host.ts';
import { encodeNumber, metaKeys } from './meta.ts';

/** 1: sessions, tickets and leases. 2: reports about a node. Releases that tell no level have 0. */
export const ownLevel = 2;

export const sessionsLevel = 1;

/** The level of a peer; 0 if it has not been heard since this node's start. */
export function peerLevel(host: Host, peer: NodeId): number {
  return host.peerLevels.get(peer) ?? 0;
}

/** Takes what a member says about itself and the others. */
export function hearLevels(host: Host, peer: NodeId, item: GenesisItem): void {
  host.peerLevels.set(peer, item.level ?? 0);
  reviewLevel(host, Math.max(host.clusterLevel, item.clusterLevel ?? 0));
}

/** @param unheardLevel counts for the members that this node has not heard itself */
function reviewLevel(host: Host, unheardLevel: number): void {
  const levels = peersOf(host).map((peer) => host.peerLevels.get(peer) ?? unheardLevel);
  const level = Math.min(ownLevel, ...levels);
  if (level === host.clusterLevel) return;
  host.clusterLevel = level;
  host.writer.meta.set(metaKeys.clusterLevel, encodeNumber(level));
}

function peersOf({ replicaIds, settings }: Host): NodeId[] {
  return [...replicaIds.keys()].filter((peer) => peer !== settings.nodeId);
}

/** A member that is known to run a release without sessions. */
export function outdatedMember(host: Host): NodeId | undefined {
  return peersOf(host).find((peer) => (host.peerLevels.get(peer) ?? ownLevel) < sessionsLevel);
}

/** @throws UPGRADE_NEEDED */
export function checkClusterLevel(host: Host): void {
  // The member that held it back may have been removed.
  if (host.clusterLevel < sessionsLevel) reviewLevel(host, host.clusterLevel);
  if (host.clusterLevel >= sessionsLevel) return;
  const outdated = outdatedMember(host);
  const peer = outdated ?? peersOf(host).find((each) => !host.peerLevels.has(each)) ?? '';
  const reason =
    outdated === undefined
      ? 'may run an earlier version; nothing was written, start that node once, or remove it'
      : 'runs an earlier version; nothing was written, upgrade all nodes first';
  throw new KommanderError(`sessions and tickets are not available: "${peer}" ${reason}`, {
    code: 'UPGRADE_NEEDED',
    details: { peer },
  });
}
