// Tells peers what this node knows about the members: their directories, endpoints and starts, and the roster. It is the
// first message of every connection. `genesis.ts` receives it.

import { encodeRoster } from '../../../cluster/roster.ts';
import { Lane, type NodeId } from '../../../ports/transport.ts';
import { toldRelease } from '../../peers/releases.ts';
import { connectedIds, connectedPeers, isConnected } from '../../peers/table.ts';
import { takeSyncNews } from '../../replica/storage/writer.ts';
import { scheduleTurn } from '../../replica/turns.ts';
import type { Control } from '../state/context.ts';
import { announcedAddresses } from './endpoints.ts';
import { knownStarts } from './starts.ts';

/** Ticks between genesis messages to each peer while the cluster forms. */
const repeatTicks = 5;

/** Sends this node's genesis state to a peer. */
export function sendGenesis(
  control: Control,
  peer: NodeId,
  options?: { readonly wantsAnswer: true },
): void {
  const { recordHash, isComplete, admissions } = control.cluster.genesis;
  control.peers.outbox.queue(peer, Lane.control, {
    kind: 'genesis',
    recordHash,
    complete: isComplete,
    acceptances: [...admissions].map(([nodeId, admission]) => ({ nodeId, ...admission })),
    endpoint: control.settings.advertise,
    addresses: announcedAddresses(control),
    starts: knownStarts(control),
    roster: encodeRoster(control.cluster.roster),
    mapVersion: control.cluster.map.version,
    ...toldRelease(control.peers.releases),
    wantsAnswer: options?.wantsAnswer,
  });
  scheduleTurn(control.replicas);
}

export function tellPeers(control: Control): void {
  for (const peer of connectedIds(control.peers)) sendGenesis(control, peer);
}

/** Repeats the genesis message until the cluster is complete and the peer has answered, since messages can be lost. */
export function repeatGenesis(control: Control): void {
  if (control.node.tickCount % repeatTicks !== 0) return;
  for (const peer of control.peers.replicaIds.keys()) {
    if (peer === control.settings.nodeId) continue;
    if (!control.cluster.genesis.isComplete) sendGenesis(control, peer);
    else if (isConnected(control.peers, peer) && isUnheard(control, peer))
      sendGenesis(control, peer, { wantsAnswer: true });
  }
}

/**
 * Whether a peer may know that this node's directory is an older copy, and has not said since this start what it knows. The two
 * hold no election until then. Earlier releases keep no starts.
 */
export function isUnheard({ peers, cluster: { roster } }: Control, nodeId: NodeId): boolean {
  const peer = peers.table.get(nodeId);
  return peer?.told === undefined && (peer?.start !== undefined || roster.version > 0);
}

/** Peers that hear of a node's writes at a time. The message grows with the cluster, and one peer that knows is enough to stop a node. */
const witnessesMax = 8;

/** Tells peers how far this node's directory has come, so that they recognise an older image. Called once per election timeout. */
export function tellSynced(control: Control): void {
  if (!takeSyncNews(control.replicas)) return;
  const witnesses = connectedPeers(control.peers).filter(({ start }) => start !== undefined);
  for (const { nodeId } of witnesses.slice(0, witnessesMax)) sendGenesis(control, nodeId);
}
