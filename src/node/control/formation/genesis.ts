// Forms a static cluster, and tracks which data directory belongs to each member. Every first member durably accepts
// the same genesis record; the Raft groups start once all members have accepted. Each acceptance contains a nonce,
// drawn when a node starts with an empty directory. A node that has lost its disk returns with a new nonce, so its
// peers recognise it and ignore it (hazards 12 and 52) until an operator readmits it (`readmission.ts`), as a new
// replica with the new nonce.

import { must } from '../../../base/assert.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { decodeRoster, isRemoved } from '../../../cluster/roster.ts';
import type {
  GenesisAcceptance,
  GenesisItem,
  MemberStart,
  NodeId,
} from '../../../ports/transport.ts';
import type { Host } from '../../host.ts';
import { followMap } from '../map/upkeep.ts';
import { hasLeft, hearRoster } from '../roster/adoption.ts';
import {
  isOtherDirectory,
  noteAdmission,
  readmitCommand,
  rejectDirectory,
  takePart,
} from './admissions.ts';
import { hearAddresses, noteEndpoint } from './endpoints.ts';
import { sendGenesis, tellPeers } from './genesis-message.ts';
import { hearRelease } from './releases.ts';
import { forgetStarts, noteStarts, voidDirectory } from './starts.ts';

/** Handles a peer's genesis state. @throws MalformedBytesError */
export function handleGenesis(host: Host, from: NodeId, item: GenesisItem): void {
  const { genesis, settings } = host;
  const presented = item.acceptances.find(({ nodeId }) => nodeId === from);
  if (item.recordHash !== genesis.recordHash || presented === undefined) return;
  if (!isMember(host, presented, item)) return;
  if (!isCurrent(host, presented, item.starts ?? [])) return;
  // The last release without a roster tells its start all the same.
  if (item.roster === undefined) forgetStarts(host, from);
  // Before the endpoint below, which says the same of the sender: a move would no longer look like news.
  if (hearAddresses(host, from, item.addresses ?? [])) tellPeers(host);
  if (item.endpoint !== undefined) noteEndpoint(host, from, item.endpoint);
  if (item.complete && !isOtherDirectory(host, presented)) {
    const known = item.acceptances.find(({ nodeId }) => nodeId === settings.nodeId);
    if (!isOwn(host, known, from)) return;
    for (const acceptance of item.acceptances) noteAdmission(host, acceptance);
    if (!genesis.isComplete) {
      takePart(host);
      return;
    }
  }
  if (genesis.isComplete) {
    checkDirectory(host, presented, !item.complete);
    if (!item.complete || item.wantsAnswer === true) sendGenesis(host, from);
    followMap(host);
    return;
  }
  // A complete cluster exists already: nodes with empty directories must not form a second one.
  if (host.state === 'refused' || host.roster.version > 0) return;
  genesis.admissions.set(from, { nonce: presented.nonce, replicaId: presented.replicaId });
  if (!genesis.record.members.every(({ nodeId }) => genesis.admissions.has(nodeId))) return;
  takePart(host);
}

/** Takes the sender's roster, which may be the first to name it. @returns whether both nodes are members */
function isMember(host: Host, sender: GenesisAcceptance, item: GenesisItem): boolean {
  const roster = item.roster === undefined ? undefined : decodeRoster(item.roster);
  if (roster !== undefined && item.complete && !hearRoster(host, sender, roster)) {
    // It may have the name and the replica id of a member.
    if (host.replicaIds.has(sender.nodeId)) checkDirectory(host, sender, false);
    return false;
  }
  if (hasLeft(host) || !host.replicaIds.has(sender.nodeId)) return false;
  // Another node may have joined under the name of a removed one.
  if (isRemoved(host.roster, sender.replicaId)) return false;
  host.rosterWork.peerVersions.set(sender.nodeId, roster?.version ?? 'earlierRelease');
  if (roster === undefined || item.mapVersion === undefined)
    host.mapWork.peerVersions.delete(sender.nodeId);
  else host.mapWork.peerVersions.set(sender.nodeId, item.mapVersion);
  hearRelease(host, sender.nodeId, item);
  if (roster === undefined) forgetStarts(host, sender.nodeId);
  return true;
}

/** Whether neither this node nor the peer has an older copy of its directory. Such a node takes no part. */
function isCurrent(
  host: Host,
  { nodeId: peer, nonce }: GenesisAcceptance,
  starts: readonly MemberStart[],
): boolean {
  let standing: ReturnType<typeof noteStarts>;
  try {
    standing = noteStarts(host, peer, starts);
  } catch (error) {
    if (!isKommanderError(error, 'NODE_OUTDATED')) throw error;
    host.loop.failNode(error);
    return false;
  }
  if (standing === 'outdated') rejectPeer(host, peer, nonce);
  if (standing === 'late') sendGenesis(host, peer);
  return standing === 'current';
}

/** A peer has forgotten what it had acknowledged: its directory must not be used again. */
export function rejectForgetful(host: Host, peer: NodeId): void {
  const admission = host.genesis.admissions.get(peer);
  if (admission === undefined) return;
  voidDirectory(host, peer, admission.nonce);
  rejectPeer(host, peer, admission.nonce);
}

/** Ignores a peer from now on, because its directory is an older copy. */
function rejectPeer(host: Host, peer: NodeId, nonce: string): void {
  const { unknownDirectories } = host.genesis;
  if (unknownDirectories.get(peer)?.nonce === nonce) return;
  unknownDirectories.set(peer, { nonce, isEmpty: false });
  const fields = { peer, command: readmitCommand(peer) };
  host.observe({ level: 'error', name: 'peer-outdated', fields });
  // The starts in it tell the peer why.
  sendGenesis(host, peer);
}

/**
 * Checks that a peer knows this node by its current data directory. If not, the node stops taking part.
 */
function isOwn(host: Host, known: GenesisAcceptance | undefined, from: NodeId): boolean {
  const { genesis, settings } = host;
  const own = must(genesis.admissions.get(settings.nodeId), 'a node knows its own nonce');
  if (known?.nonce === own.nonce) return true;
  // The peer does not know yet that this node has joined, or was readmitted.
  if (
    known === undefined
      ? host.roster.version > 0 && genesis.isComplete
      : known.replicaId < own.replicaId
  )
    return true;
  rejectDirectory(host, from);
  return false;
}

/**
 * Checks that a peer has the directory that it was admitted with. If not, its messages are ignored.
 *
 * @param isEmpty the peer's directory has no data of the cluster
 */
function checkDirectory(host: Host, presented: GenesisAcceptance, isEmpty: boolean): void {
  const { unknownDirectories, admissions } = host.genesis;
  const { nodeId: peer, nonce } = presented;
  if (admissions.get(peer)?.nonce === nonce) {
    unknownDirectories.delete(peer);
    return;
  }
  if (unknownDirectories.get(peer)?.nonce === nonce) return;
  unknownDirectories.set(peer, { nonce, isEmpty });
  const fields = { peer, isEmpty, command: readmitCommand(peer) };
  host.observe({ level: 'error', name: isEmpty ? 'peer-wiped' : 'peer-replaced', fields });
}
