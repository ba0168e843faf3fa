// Recognizes the faults of addresses that keep running nodes from meeting. Each would otherwise
// look like a peer that is down. Errors, the log and `explain` all name them.

import { endpointProblem, isLoopbackHost, parseEndpoint } from '../../base/endpoint.ts';
import { thresholds } from '../../base/thresholds.ts';
import { listed } from '../../base/wording.ts';
import type { Endpoint, NodeId } from '../../ports/transport.ts';
import { refusesConnections } from './contact.ts';
import type { Peers } from './context.ts';
import type { Peer } from './table.ts';

export interface AddressProblem {
  /** The peers whose silence it explains. */
  readonly peerIds: readonly NodeId[];
  readonly reason: string;
  readonly nextStep: string;
}

const listenAdvice =
  "Set the option listen (--listen) to an address that the other hosts reach, or correct the host's own name in /etc/hosts.";
const discoveryAdvice =
  'Check the option discovery (--discovery) on all nodes. For multicast, the network and every firewall must pass its UDP port, by default 1900.';

/** The first problem that fits, once connections have had time to open. */
export function addressProblem(peers: Peers): AddressProblem | undefined {
  const { node, settings } = peers;
  const all = [...peers.table.values()];
  const isHeard = (peer: Peer): boolean => peer.gossipedVersions !== undefined;
  const silent = all.filter(
    ({ silentTicks }) => silentTicks >= thresholds.silentElections * settings.electionTicks,
  );
  const problemOf = (
    fits: (peer: Peer) => boolean,
    reasonOf: (names: string) => string,
    nextStep: string,
  ): AddressProblem | undefined => {
    const peerIds = silent
      .filter(fits)
      .map(({ nodeId }) => nodeId)
      .sort();
    return peerIds.length === 0
      ? undefined
      : { peerIds, reason: reasonOf(listed(peerIds)), nextStep };
  };
  const isForming = node.state === 'forming';
  // A peer that is heard shows that something passes connections on, such as a proxy on this host.
  const isOnLoopback = isLoopbackHost(hostOf(peers.boundEndpoint)) && !all.some(isHeard);
  const isRunning = (peer: Peer): boolean =>
    isHeard(peer) && node.tickCount - peer.lastSeenTick < settings.electionTicks;
  const self = `node ${settings.nodeId}`;
  return (
    problemOf(
      (peer) => isOnLoopback && mayBeRemote(settings.listen, peer.endpoint),
      (names) =>
        `${self} listens only on loopback (${peers.boundEndpoint}), which ${names} cannot reach from another host`,
      listenAdvice,
    ) ??
    problemOf(
      (peer) => isRunning(peer) && refusesConnections(peers, peer.nodeId),
      (names) =>
        `${self} hears ${names}, but its own connections are refused there, as by a node that listens only on loopback`,
      listenAdvice,
    ) ??
    problemOf(
      (peer) => peer.endpoint === undefined && isRunning(peer),
      (names) =>
        `${self} hears ${names}, but cannot answer, because its discovery reports no address`,
      discoveryAdvice,
    ) ??
    problemOf(
      (peer) => peer.endpoint === undefined && isForming,
      (names) => `the discovery of ${self} has not found ${names}`,
      `Start all first members. ${discoveryAdvice}`,
    ) ??
    problemOf(
      (peer) => peer.isConnected && !isHeard(peer) && isForming,
      (names) => `${self} reaches ${names}, but no connection comes back`,
      'Run `kommander explain` there: its discovery may not report this node, or a firewall may block that direction.',
    )
  );
}

/** Nodes with the same host name share a host, and so do those that name loopback themselves. */
function mayBeRemote(listen: Endpoint, endpoint: Endpoint | undefined): boolean {
  const hosts = [hostOf(listen), hostOf(endpoint ?? 'localhost:1')];
  return hosts[0] !== hosts[1] && !hosts.every(isLoopbackHost);
}

/** A peer or an adapter may report any text, and a diagnosis must not throw for it. */
function hostOf(endpoint: Endpoint): string {
  if (endpointProblem(endpoint, 0) !== undefined) return endpoint;
  return parseEndpoint(endpoint, { option: 'endpoint', portMin: 0 }).host;
}
