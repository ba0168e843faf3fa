// Tells peers what this node knows about the members: their directories, endpoints and starts, and the roster. It is the
// first message of every connection. `genesis.ts` receives it.

import { encodeRoster } from '../../../cluster/roster.ts';
import { Lane, type NodeId } from '../../../ports/transport.ts';
import type { Host } from '../../host.ts';
import { scheduleTurn } from '../../replica/turns.ts';
import { announcedAddresses } from './endpoints.ts';
import { toldRelease } from './releases.ts';
import { knownStarts } from './starts.ts';

/** Ticks between genesis messages to each peer while the cluster forms. */
const repeatTicks = 5;

/** Sends this node's genesis state to a peer. */
export function sendGenesis(
  host: Host,
  peer: NodeId,
  options?: { readonly wantsAnswer: true },
): void {
  const { recordHash, isComplete, admissions } = host.genesis;
  host.outbox.queue(peer, Lane.control, {
    kind: 'genesis',
    recordHash,
    complete: isComplete,
    acceptances: [...admissions].map(([nodeId, admission]) => ({ nodeId, ...admission })),
    endpoint: host.settings.advertise,
    addresses: announcedAddresses(host),
    starts: knownStarts(host),
    roster: encodeRoster(host.roster),
    mapVersion: host.map.version,
    ...toldRelease(host),
    wantsAnswer: options?.wantsAnswer,
  });
  scheduleTurn(host);
}

export function tellPeers(host: Host): void {
  for (const peer of host.reachable) sendGenesis(host, peer);
}

/** Repeats the genesis message until the cluster is complete and the peer has answered, since messages can be lost. */
export function repeatGenesis(host: Host): void {
  if (host.tickCount % repeatTicks !== 0) return;
  for (const peer of host.replicaIds.keys()) {
    if (peer === host.settings.nodeId) continue;
    if (!host.genesis.isComplete) sendGenesis(host, peer);
    else if (host.reachable.has(peer) && isUnheard(host, peer))
      sendGenesis(host, peer, { wantsAnswer: true });
  }
}

/**
 * Whether a peer may know that this node's directory is an older copy, and has not said since this start what it knows. The two
 * hold no election until then. Earlier releases keep no starts.
 */
export function isUnheard({ starts, roster, rosterWork }: Host, peer: NodeId): boolean {
  return !rosterWork.peerVersions.has(peer) && (starts.has(peer) || roster.version > 0);
}

/** Peers that hear of a node's writes at a time. The message grows with the cluster, and one peer that knows is enough to stop a node. */
const witnessesMax = 8;

/** Tells peers how far this node's directory has come, so that they recognise an older image. Called once per election timeout. */
export function tellSynced(host: Host): void {
  if (host.writer.isSyncTold) return;
  host.writer.isSyncTold = true;
  const witnesses = [...host.reachable].filter((peer) => host.starts.has(peer));
  for (const peer of witnesses.slice(0, witnessesMax)) sendGenesis(host, peer);
}
