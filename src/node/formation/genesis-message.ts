// Tells peers what this node knows about the members: their directories, endpoints and starts, and the roster. It is the
// first message of every connection. `genesis.ts` receives it.

import { encodeRoster } from '../../cluster/roster.ts';
import { Lane, type NodeId } from '../../ports/transport.ts';
import type { Host } from '../host.ts';
import { scheduleTurn } from '../turns.ts';
import { announcedAddresses } from './endpoints.ts';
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
    wantsAnswer: options?.wantsAnswer,
  });
  scheduleTurn(host);
}

export function tellPeers(host: Host): void {
  for (const peer of host.reachable) sendGenesis(host, peer);
}

/** Repeats the genesis message until the cluster is complete, since messages can be lost. */
export function repeatGenesis(host: Host): void {
  if (host.genesis.isComplete || host.tickCount % repeatTicks !== 0) return;
  for (const peer of host.replicaIds.keys()) {
    if (peer !== host.settings.nodeId) sendGenesis(host, peer);
  }
}
