// Makes a newer roster the one that this node works with. It comes from partition 0 or from a peer: a node that is behind,
// or has no replica of partition 0, must know the new members before it can hear from them. Only committed rosters are
// passed on, so the higher version is always right.

import { KommanderError } from '../../base/errors.ts';
import { isRemoved, type Roster, type RosterMember } from '../../cluster/roster.ts';
import type { GenesisAcceptance, NodeId } from '../../ports/transport.ts';
import { isOtherDirectory, noteAdmission, storeMembers } from '../formation/admissions.ts';
import { noteAddresses } from '../formation/endpoints.ts';
import { tellPeers } from '../formation/genesis-message.ts';
import { type Host, ownReplicaId } from '../host.ts';
import { releasePeer } from '../peers.ts';
import { shownMember } from '../status.ts';

/** Takes the roster of a node of this cluster, unless that node has a directory that the cluster does not know. */
export function hearRoster(host: Host, sender: GenesisAcceptance, roster: Roster): void {
  if (isRemoved(host.roster, sender.replicaId) || isOtherDirectory(host, sender)) return;
  adoptRoster(host, roster);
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
  host.events.emit('rosterChanged', { version, members: members.map(shownMember) });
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
    ...[host.replicaIds, host.addresses, host.starts],
    ...[genesis.admissions, genesis.unknownDirectories],
    ...[rosterWork.peerVersions, rosterWork.emptied],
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
