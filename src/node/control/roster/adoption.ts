// Makes a newer roster the one that this node works with. It comes from partition 0 or from a peer: a node that is behind,
// or has no replica of partition 0, must know the new members before it can hear from them. Only committed rosters are
// passed on, so the higher version is always right.

import { KommanderError } from '../../../base/errors.ts';
import {
  isJoining,
  isRemoved,
  memberNamed,
  type Roster,
  type RosterMember,
} from '../../../cluster/roster.ts';
import type { GenesisAcceptance, NodeId } from '../../../ports/transport.ts';
import { type Host, ownReplicaId } from '../../host.ts';
import { releasePeer } from '../../lost-peers.ts';
import { shownMember } from '../../status.ts';
import {
  isOtherDirectory,
  noteAdmission,
  rejectDirectory,
  storeMembers,
} from '../formation/admissions.ts';
import { noteAddresses } from '../formation/endpoints.ts';
import { tellPeers } from '../formation/genesis-message.ts';

/**
 * Takes the roster of another node, unless the cluster does not know that node's directory.
 *
 * @returns false when it is the roster of another cluster with the same id
 */
export function hearRoster(host: Host, sender: GenesisAcceptance, roster: Roster): boolean {
  if (!isOfLineage(host, roster)) {
    refuseRoster(host, sender.nodeId, roster);
    return false;
  }
  if (!isRemoved(host.roster, sender.replicaId) && !isOtherDirectory(host, sender))
    adoptRoster(host, roster);
  return true;
}

function isOfLineage({ genesis, roster: own }: Host, { version, lineage }: Roster): boolean {
  if (version === 0 || !genesis.isComplete) return true;
  if (own.version > 0) return own.lineage.join() === lineage.join();
  return [...genesis.admissions.values()].some(({ nonce }) => lineage.includes(nonce));
}

function refuseRoster(host: Host, peer: NodeId, roster: Roster): void {
  // Most likely this node has founded that cluster alone, has lost its disk, and has just founded another one.
  if (host.replicaIds.size === 1 && memberNamed(roster, host.settings.nodeId) !== undefined) {
    rejectDirectory(host, peer);
    return;
  }
  if (host.rosterWork.hasRefusedRoster) return;
  host.rosterWork.hasRefusedRoster = true;
  const reason = 'it belongs to another cluster that was formed with the same list of members';
  host.observe({ level: 'error', name: 'roster-refused', fields: { peer, reason } });
}

/** Takes a committed roster, if it is newer than the known one. */
export function adoptRoster(host: Host, roster: Roster): void {
  const { version, members } = roster;
  if (version <= host.roster.version || hasLeft(host)) return;
  host.roster = roster;
  if (hasLeft(host)) host.rosterWork.removedAtTicks.set(host.settings.nodeId, host.tickCount);
  else adoptMembers(host, roster);
  storeMembers(host);
  const fields = { version, members: members.map(({ nodeId }) => nodeId) };
  host.observe({ level: 'info', name: 'roster-changed', fields });
  adviseJoin(host);
  host.events.emit('rosterChanged', { version, members: members.map(shownMember) });
}

/** Warns a node that would form a cluster by itself on an empty disk, when the second node has joined it. */
function adviseJoin(host: Host): void {
  const { genesis, roster, settings } = host;
  const { record } = genesis;
  const isAlone =
    settings.join === undefined ? record.members.length === 1 : settings.bootstrapExpect === 1;
  if (!isAlone || roster.members.length !== 2 || !roster.members.some(isJoining)) return;
  const advice =
    'with its present options, this node would form a new cluster on an empty disk: from now on, start it with the option join (--join) instead';
  host.observe({ level: 'warn', name: 'join-advised', fields: { advice } });
}

function adoptMembers(host: Host, roster: Roster): void {
  // Before they are forgotten, so that those who were removed hear of it too.
  tellPeers(host);
  for (const [nodeId, replicaId] of host.replicaIds) {
    if (!isRemoved(roster, replicaId)) continue;
    releasePeer(host, nodeId);
    host.nodeIds.delete(replicaId);
    forgetMember(host, nodeId);
  }
  for (const member of roster.members) {
    const { nodeId, replicaId, nonce, endpoint, movedAt } = member;
    if (!host.replicaIds.has(nodeId)) addMember(host, member);
    else if (nonce !== undefined) noteAdmission(host, { nodeId, nonce, replicaId });
    if (endpoint !== undefined && host.endpoints.has(nodeId))
      noteAddresses(host, [{ nodeId, endpoint, startedAt: movedAt }]);
  }
}

/** The connection follows when the new node has made its own, or with `connectMissing`: it may not be ready yet. */
function addMember(host: Host, { nodeId, replicaId, nonce }: RosterMember): void {
  // A removed node of this name may still be connected.
  disconnectRemoved(host, nodeId);
  host.replicaIds.set(nodeId, replicaId);
  host.nodeIds.set(replicaId, nodeId);
  if (nonce !== undefined) host.genesis.admissions.set(nodeId, { nonce, replicaId });
}

function forgetMember(host: Host, nodeId: NodeId): void {
  const { genesis, rosterWork } = host;
  if (host.endpoints.delete(nodeId)) rosterWork.removedAtTicks.set(nodeId, host.tickCount);
  for (const table of [
    ...[host.replicaIds, host.addresses, host.starts, host.releases.peers],
    ...[genesis.admissions, genesis.unknownDirectories],
    ...[rosterWork.peerVersions, rosterWork.emptied, host.mapWork.peerVersions],
  ]) {
    table.delete(nodeId);
  }
}

/** Closes the connection that was kept to a removed node, if there is one. */
export function disconnectRemoved(host: Host, nodeId: NodeId): void {
  if (!host.rosterWork.removedAtTicks.delete(nodeId)) return;
  host.outbox.forget(nodeId);
  host.transport.setPeer(nodeId, undefined);
}

/** Whether this node knows that it was removed. */
export function hasLeft(host: Host): boolean {
  return isRemoved(host.roster, ownReplicaId(host));
}

export function nodeRemoved(nodeId: NodeId): KommanderError {
  return new KommanderError(
    `"${nodeId}" was removed from its cluster and takes no part any more; its data is kept. To bring it back, start it with an empty data directory and the option join (--join)`,
    { code: 'NODE_REMOVED', details: { nodeId } },
  );
}
