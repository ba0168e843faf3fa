// Opens the transport and the discovery, and passes their reports to the node. A node that joins a
// cluster needs both before it has partitions, so they may be open before the layers (the node's
// internal state) exist. Until then, frames from peers are ignored, and requests are answered by
// the `newcomer`: the state of a node that is still looking for a cluster, or agreeing with others
// on a new one.

import { MalformedBytesError } from '../base/bytes.ts';
import { isWildcardEndpoint } from '../base/endpoint.ts';
import { invalidOption, KommanderError } from '../base/errors.ts';
import type { Random } from '../base/random.ts';
import type { AcceptorState } from '../cluster/acceptor.ts';
import type { NodeCalls } from '../ports/calls.ts';
import type { DiscoveredNode, Discovery } from '../ports/discovery.ts';
import {
  type Endpoint,
  type NodeId,
  type NodeIdentity,
  noClusterId,
  type Transport,
} from '../ports/transport.ts';
import type { Wal } from '../ports/wal.ts';
import { drawNonce } from '../time/seed.ts';
import { noteRegistryFailure } from './api/index.ts';
import { callsOnceJoined } from './calls.ts';
import type { DirectRequest, DirectResponse, FirstState, Newcomer } from './control/index.ts';
import {
  answerAsMember,
  answerAsNewcomer,
  connectMembers,
  decodeRequest,
  directoryChecks,
  encodeAnswer,
  findCluster,
  noteDiscovered,
  writeAcceptor,
} from './control/index.ts';
import { noteReachable, noteRefused, receiveFrame } from './inbox.ts';
import type { Layers } from './layers.ts';
import { isAbsenceExpected, noteBound, notePartOfFrame } from './peers/index.ts';
import type { FirstMembers, NodeSettings } from './shared/index.ts';
import { clusterIdOf, describeFormation, recoveredFrom } from './shared/index.ts';

/** A node as the network sees it. */
export interface Presence {
  readonly settings: NodeSettings;
  readonly transport: Transport;
  readonly discovery: Discovery;
  /** Changed in place when the layers are attached: the transport keeps this object. */
  readonly identity: NodeIdentity;
  /** The last report of discovery. */
  discoveredNodes: readonly DiscoveredNode[];
  /** Set when a join begins, at which time the transport and the discovery are open. */
  newcomer: Newcomer | undefined;
  layers: Layers | undefined;
  calls: NodeCalls | undefined;
}

export function newPresence(
  settings: NodeSettings,
  { transport, discovery }: Pick<Presence, 'transport' | 'discovery'>,
): Presence {
  const { nodeId } = settings;
  return {
    settings,
    transport,
    discovery,
    identity: { clusterId: noClusterId, nodeId, incarnation: 1, startId: drawNonce() },
    discoveredNodes: [],
    newcomer: undefined,
    layers: undefined,
    calls: undefined,
  };
}

/**
 * Joins or forms a cluster. New nodes agree on their first members by Paxos, and `acceptor` is this
 * node's state in that agreement.
 * @throws INVALID_OPTION, and as `findCluster`
 */
export async function enterCluster(
  presence: Presence,
  {
    wal,
    acceptor,
    random,
  }: { readonly wal: Wal; readonly acceptor: AcceptorState; readonly random: Random },
): Promise<FirstState> {
  const { settings, transport } = presence;
  if (transport.ask === undefined)
    throw invalidOption('transport', 'has no ask(), which a node needs to join a cluster');
  const address = settings.advertise ?? settings.listen;
  if (isWildcardEndpoint(address))
    throw invalidOption('advertise', `is needed: other nodes cannot reach this one at ${address}`);
  await writeAcceptor(wal, settings.nodeId, acceptor);
  const endpoint = await listen(presence);
  presence.newcomer = {
    ...{ settings, wal, transport, random, endpoint, acceptor },
    pendingWrite: undefined,
    failure: undefined,
    mayBootstrap: settings.bootstrapExpect > 0,
    chosenRecord: undefined,
    hints: new Set(),
    respondents: new Map(),
    candidates: undefined,
  };
  await discover(presence, endpoint);
  return findCluster(presence.newcomer, () =>
    presence.discoveredNodes.map((node) => node.endpoint),
  );
}

/** Connects the node to its peers. @throws TRANSPORT_FAILED, DISCOVERY_FAILED, INVALID_OPTION */
export async function attachLayers(
  presence: Presence,
  layers: Layers,
  { calls, endpoints }: { readonly calls: NodeCalls; readonly endpoints: FirstMembers },
): Promise<void> {
  const { genesis } = layers.cluster;
  const { incarnation } = layers.node;
  const { nodeId, advertise, members } = layers.settings;
  const { newcomer, identity } = presence;
  const clusterId = clusterIdOf(genesis);
  Object.assign(identity, {
    clusterId,
    incarnation,
    formedBy: describeFormation(genesis),
    recoveredFrom: recoveredFrom(genesis),
  });
  presence.layers = layers;
  presence.calls = calls;
  const endpoint = newcomer?.endpoint ?? (await listen(presence));
  connectMembers(layers.control, endpoint, endpoints);
  if (newcomer !== undefined) noteDiscovered(layers.control, presence.discoveredNodes);
  else await discover(presence, advertise ?? members?.get(nodeId) ?? endpoint);
}

async function listen(presence: Presence): Promise<Endpoint> {
  const { settings, identity } = presence;
  const endpoint = await presence.transport.open({
    identity,
    listen: settings.listen,
    clock: settings.clock,
    observer: settings.logger,
    calls: presence.calls ?? callsOnceJoined(settings, () => presence.calls),
    _directories: directoryChecks(() => presence.layers?.control),
    _isAbsenceExpected: (peer, failure) =>
      presence.layers !== undefined && isAbsenceExpected(presence.layers.peers, peer, failure),
    receive: (from, _lane, frame, sender) =>
      presence.layers && receiveFrame(presence.layers, from, frame, sender),
    receiving: (from, lane) =>
      presence.layers && notePartOfFrame(presence.layers.peers, from, lane),
    reachable: (peer, isUp) => presence.layers && noteReachable(presence.layers, peer, isUp),
    refused: (peer, error) => presence.layers && noteRefused(presence.layers, peer, error),
    answer: async (from, bytes) => encodeAnswer(await answer(presence, from, requestIn(bytes))),
  });
  if (presence.layers !== undefined) noteBound(presence.layers.peers, endpoint);
  return settings.advertise ?? endpoint;
}

async function answer(
  presence: Presence,
  from: NodeId,
  request: DirectRequest,
): Promise<DirectResponse> {
  const { layers, newcomer, settings } = presence;
  if (layers !== undefined) return answerAsMember(layers.control, from, request);
  if (newcomer !== undefined) return answerAsNewcomer(newcomer, request);
  throw new KommanderError(`"${settings.nodeId}" is still starting`, {
    code: 'TRANSPORT_FAILED',
    details: { endpoint: settings.listen },
  });
}

function requestIn(bytes: Uint8Array): DirectRequest {
  try {
    return decodeRequest(bytes);
  } catch (cause) {
    if (!(cause instanceof MalformedBytesError)) throw cause;
    const message = `the request is not valid: ${cause.message}`;
    throw new KommanderError(message, { code: 'MALFORMED_MESSAGE', cause });
  }
}

/** Opens discovery, which announces the transport's endpoint and may report nodes at once. */
async function discover(presence: Presence, endpoint: Endpoint): Promise<void> {
  const { nodeId, clock, logger: observer } = presence.settings;
  const self = { nodeId, endpoint, startId: presence.identity.startId };
  await presence.discovery.open(
    (nodes) => {
      presence.discoveredNodes = nodes;
      if (presence.layers !== undefined) noteDiscovered(presence.layers.control, nodes);
    },
    {
      self,
      clock,
      observer,
      _noteFailure: (failure) =>
        presence.layers && noteRegistryFailure(presence.layers.api, failure),
    },
  );
}
