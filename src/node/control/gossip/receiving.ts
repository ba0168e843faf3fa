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
import { noteAddress, noteEndpoint } from '../../peers/addresses.ts';
import { hearRelease } from '../../peers/releases.ts';
import type { Peer } from '../../peers/table.ts';
import { trust, tryDistrust } from '../../peers/table.ts';
import { followMap } from '../map/committing.ts';
import type { Control } from '../state/context.ts';
import {
  isOtherDirectory,
  noteAdmission,
  readmitCommand,
  rejectDirectory,
  takePart,
} from './admissions.ts';
import { hasLeft, hearRoster } from './roster.ts';
import { sendGenesis, tellPeers } from './sending.ts';
import { forgetStarts, noteStarts, voidDirectory } from './starts.ts';

/** Handles a peer's genesis state. @throws MalformedBytesError */
export function handleGenesis(control: Control, from: NodeId, item: GenesisItem): void {
  const { genesis } = control.cluster;
  const { settings } = control;
  const presented = item.acceptances.find(({ nodeId }) => nodeId === from);
  if (item.recordHash !== genesis.recordHash || presented === undefined) return;
  const peer = hearMember(control, presented, item);
  if (peer === undefined || !isCurrent(control, presented, item.starts ?? [])) return;
  // Before the endpoint below, which says the same of the sender: a move would no longer look like news.
  const moves = item.addresses?.filter((address) => noteAddress(control.peers, address, from));
  if (moves?.length) tellPeers(control);
  if (item.endpoint !== undefined) noteEndpoint(control.peers, from, item.endpoint);
  if (item.complete && !isOtherDirectory(control, presented)) {
    const known = item.acceptances.find(({ nodeId }) => nodeId === settings.nodeId);
    if (!isOwn(control, known, from)) return;
    for (const acceptance of item.acceptances) noteAdmission(control, acceptance);
    if (!genesis.isComplete) {
      takePart(control);
      return;
    }
  }
  if (genesis.isComplete) {
    checkDirectory(control, presented, !item.complete);
    if (!item.complete || item.wantsAnswer === true) sendGenesis(control, from);
    followMap(control);
    return;
  }
  // A complete cluster exists already: nodes with empty directories must not form a second one.
  if (control.node.state === 'refused' || control.cluster.roster.version > 0) return;
  genesis.admissions.set(from, { nonce: presented.nonce, replicaId: presented.replicaId });
  if (!genesis.record.members.every(({ nodeId }) => genesis.admissions.has(nodeId))) return;
  takePart(control);
}

/** Takes the sender's roster, which may be the first to name it. @returns the sender, if both nodes are members */
function hearMember(
  control: Control,
  sender: GenesisAcceptance,
  item: GenesisItem,
): Peer | undefined {
  const roster = item.roster === undefined ? undefined : decodeRoster(item.roster);
  if (roster !== undefined && item.complete && !hearRoster(control, sender, roster)) {
    // It may have the name and the replica id of a member.
    checkDirectory(control, sender, false);
    return undefined;
  }
  const peer = control.peers.table.get(sender.nodeId);
  if (hasLeft(control) || peer === undefined) return undefined;
  // Another node may have joined under the name of a removed one.
  if (isRemoved(control.cluster.roster, sender.replicaId)) return undefined;
  hearRelease(control.peers, peer, item, roster?.version ?? 0);
  if (roster === undefined) forgetStarts(control, peer);
  return peer;
}

/** Whether neither this node nor the peer has an older copy of its directory. Such a node takes no part. */
function isCurrent(
  control: Control,
  { nodeId: peer, nonce }: GenesisAcceptance,
  starts: readonly MemberStart[],
): boolean {
  let standing: ReturnType<typeof noteStarts>;
  try {
    standing = noteStarts(control, peer, starts);
  } catch (error) {
    if (!isKommanderError(error, 'NODE_OUTDATED')) throw error;
    control.failNode(error);
    return false;
  }
  if (standing === 'outdated') rejectPeer(control, peer, nonce);
  if (standing === 'late') sendGenesis(control, peer);
  return standing === 'current';
}

/** A peer has forgotten what it had acknowledged: its directory must not be used again. */
export function rejectForgetful(control: Control, peer: NodeId): void {
  const admission = control.cluster.genesis.admissions.get(peer);
  if (admission === undefined) return;
  voidDirectory(control, peer, admission.nonce);
  rejectPeer(control, peer, admission.nonce);
}

/** Ignores a peer from now on, because its directory is an older copy. */
function rejectPeer(control: Control, peer: NodeId, nonce: string): void {
  const known = control.peers.table.get(peer);
  if (known === undefined || !tryDistrust(known, { nonce, isEmpty: false })) return;
  const fields = { peer, command: readmitCommand(peer) };
  control.observe({ level: 'error', name: 'peer-outdated', fields });
  // The starts in it tell the peer why.
  sendGenesis(control, peer);
}

/**
 * Checks that a peer knows this node by its current data directory. If not, the node stops taking part.
 */
function isOwn(control: Control, known: GenesisAcceptance | undefined, from: NodeId): boolean {
  const { genesis } = control.cluster;
  const { settings } = control;
  const own = must(genesis.admissions.get(settings.nodeId), 'a node knows its own nonce');
  if (known?.nonce === own.nonce) return true;
  // The peer does not know yet that this node has joined, or was readmitted.
  if (
    known === undefined
      ? control.cluster.roster.version > 0 && genesis.isComplete
      : known.replicaId < own.replicaId
  )
    return true;
  rejectDirectory(control, from);
  return false;
}

/**
 * Checks that a peer has the directory that it was admitted with. If not, its messages are ignored.
 *
 * @param isEmpty the peer's directory has no data of the cluster
 */
function checkDirectory(control: Control, presented: GenesisAcceptance, isEmpty: boolean): void {
  const { nodeId: peer, nonce } = presented;
  const known = control.peers.table.get(peer);
  if (known === undefined) return;
  if (control.cluster.genesis.admissions.get(peer)?.nonce === nonce) {
    trust(known);
    return;
  }
  if (!tryDistrust(known, { nonce, isEmpty })) return;
  const fields = { peer, isEmpty, command: readmitCommand(peer) };
  control.observe({ level: 'error', name: isEmpty ? 'peer-wiped' : 'peer-replaced', fields });
}
