// Lets a node that has been down find its cluster again. Normally its peers connect to it and
// gossip the roster (the cluster's membership). But they do not connect to a removed node, nor to
// one whose address they do not know. So the node sends "lookups", requests that need no connection
// between peers, to every endpoint that it knows of, even one that discovery gives without a node
// id. From the answers it learns that it was removed, or where the others are now. A lookup also
// tells a new node, which may know no member, where one is.
//
// An answer has the other node's bootstrap record (`genesis`), whose hash identifies its cluster.

import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import { clusterRecovered } from '../../../base/recovered.ts';
import type { Endpoint } from '../../../ports/transport.ts';
import { Role } from '../../../raft/types.ts';
import { connectedPeers, noteEndpoint } from '../../peers/index.ts';
import { hearsLeader, partitionOf } from '../../replica/index.ts';
import {
  clusterIdOf,
  hasReplaced,
  isFoundedTogether,
  isTwin,
  noncesOf,
} from '../../shared/index.ts';
import type { Control } from '../state/context.ts';
import { askNode, type Heard, type MemberAnswer } from './direct-requests.ts';
import { reportTwin } from './directories.ts';
import { ownEndpoint } from './endpoints.ts';
import { hearRoster } from './roster.ts';

/** Endpoints that are asked at a time. The next call continues with the others. */
const lookupsMax = 3;
/**
 * Election timeouts between the lookups of a node that reaches a leader and all members. It must be
 * even, because `probeEndpoints` runs only at every second election timeout.
 */
const idleElections = 20;

/**
 * Asks a few endpoints, if this node lacks a leader or cannot reach a member. Called every two
 * election timeouts.
 */
export function probeEndpoints(control: Control): void {
  const endpoints = endpointsToAsk(control);
  for (let count = Math.min(lookupsMax, endpoints.length); count > 0; count--) {
    const endpoint = endpoints[control.gossip.lookupCount++ % endpoints.length];
    if (endpoint !== undefined) lookUp(control, endpoint, (answer) => followHints(control, answer));
  }
}

/**
 * Asks missing members at the endpoints that another node has named. Any node may know them, also
 * one that waits to join.
 */
function followHints(control: Control, { endpoints }: Heard): void {
  const hints = [...endpoints].filter(([nodeId, endpoint]) => {
    const peer = control.peers.table.get(nodeId);
    return peer?.isConnected === false && peer.endpoint !== endpoint;
  });
  for (const [, endpoint] of hints.slice(0, lookupsMax)) lookUp(control, endpoint);
}

function endpointsToAsk(control: Control): Endpoint[] {
  const { raft } = partitionOf(control.replicas, 0);
  const isLed = hearsLeader(control.replicas, { raft });
  const knowsLeader = isLed || raft.role === Role.leader;
  const isIdle = knowsLeader && connectedPeers(control.peers).length === control.peers.table.size;
  const isDue = control.node.tickCount % (idleElections * control.settings.electionTicks) === 0;
  // Even a healthy node asks now and then: the seed node through which the initial members met may
  // still be waiting to join, without knowing any of them.
  if (isIdle && !(isDue && isFoundedTogether(control.cluster.genesis))) return [];
  const listed = [...control.gossip.discoveredNodes, ...control.cluster.roster.members].flatMap(
    (one) => one.endpoint ?? [],
  );
  const endpoints = new Set([...listed, ...(control.settings.join ?? [])]);
  for (const [nodeId, endpoint] of control.gossip.lastEndpoints)
    if (control.peers.table.get(nodeId)?.isConnected === false) endpoints.add(endpoint);
  for (const { endpoint, isConnected } of control.peers.table.values()) {
    if (endpoint === undefined) continue;
    // Another member may have taken the endpoint of one that is not reached.
    if (knowsLeader && isConnected) endpoints.delete(endpoint);
    else endpoints.add(endpoint);
  }
  const localEndpoint = ownEndpoint(control);
  return [...endpoints].filter((endpoint) => endpoint !== localEndpoint);
}

/**
 * Asks the first endpoints of the option `join`: they may belong to another cluster than the data
 * directory does.
 */
export function checkJoinOption(control: Control): void {
  for (const endpoint of control.settings.join?.slice(0, lookupsMax) ?? []) {
    lookUp(control, endpoint, (other) => {
      if (!isFormed(other) || other.genesis.recordHash === control.cluster.genesis.recordHash)
        return;
      const error = otherCluster(control, other);
      // A node that is the only member stops. With more members, the error is only logged: the
      // address may have passed to another cluster since this node joined, which must not stop a
      // working cluster.
      if (control.peers.replicaIds.size === 1) control.failNode(error);
      else control.observe({ level: 'error', name: 'join-ignored', fields: { error } });
    });
  }
}

/** Asks the node at an endpoint about its cluster, and acts on the answer. */
export function lookUp(
  control: Control,
  endpoint: Endpoint,
  onAnswer?: (answer: Heard) => void,
): void {
  askNode(control.peers.transport, endpoint, { kind: 'lookup', endpoint: ownEndpoint(control) })
    .then((answer) => {
      const isStopping = ['closing', 'closed', 'failed'].includes(control.node.state);
      if (isStopping || isKommanderError(answer)) return;
      // The answer may show that this node's cluster was recovered from a lost quorum without it.
      // Together with other old nodes that return, it could form a quorum and accept writes (split
      // brain), so it stops.
      const oldId = clusterIdOf(control.cluster.genesis);
      if (answer.kind === 'member' && hasReplaced(answer.genesis, control.cluster))
        return control.failNode(clusterRecovered({ oldId, newId: clusterIdOf(answer.genesis) }));
      if (isFormed(answer) && answer.genesis.recordHash === control.cluster.genesis.recordHash)
        noteAnswer(control, answer);
      onAnswer?.(answer);
    })
    .catch((error: unknown) => {
      const fields = { from: endpoint, kind: 'lookup', error };
      control.observe({ level: 'warn', name: 'item-refused', fields });
    });
}

/**
 * Whether the node at an endpoint belongs to another cluster with the same id. Without an answer,
 * that is assumed only if such a cluster was met before. Never rejects.
 */
export async function isTwinAt(control: Control, endpoint: Endpoint): Promise<boolean> {
  const request = { kind: 'lookup', endpoint: undefined } as const;
  const answer = await askNode(control.peers.transport, endpoint, request);
  if (isKommanderError(answer)) return control.gossip.hasMetTwin;
  if (!isFormed(answer) || !isTwin(control.cluster, noncesOf(answer))) return false;
  reportTwin(control, answer.nodeId);
  return true;
}

function isFormed(answer: Heard): answer is Heard<MemberAnswer> {
  return answer.kind === 'member' && answer.genesis.isComplete;
}

function noteAnswer(control: Control, answer: Heard<MemberAnswer>): void {
  const { nodeId, genesis, roster } = answer;
  const admission = genesis.admissions.get(nodeId);
  if (admission === undefined) return;
  if (!hearRoster(control, { nodeId, ...admission }, roster, noncesOf(answer))) return;
  const isMissing = control.peers.table.get(nodeId)?.isConnected === false;
  if (isMissing && control.peers.replicaIds.get(nodeId) === admission.replicaId)
    noteEndpoint(control.peers, nodeId, answer.endpoints.get(nodeId) ?? answer.askedAt);
}

function otherCluster(control: Control, { askedAt, genesis }: Heard<MemberAnswer>): KommanderError {
  const details = { expected: clusterIdOf(control.cluster.genesis), actual: clusterIdOf(genesis) };
  return new KommanderError(
    `the data directory belongs to cluster ${details.expected}, but the node to join at ${askedAt} to cluster ${details.actual}; to join that one, start with an empty directory, otherwise correct the option join (--join)`,
    { code: 'WRONG_CLUSTER', details },
  );
}
