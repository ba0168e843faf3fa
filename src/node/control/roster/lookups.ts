// Asks other endpoints for the roster when no peer can be expected to bring it. Members do not call a removed node, nor one
// whose address they do not know. So this is how a node that was down learns that it was removed, or where the others
// are now, also from a discovery that finds only addresses. It is also how a new node that knows no member hears of one.

import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import { clusterRecovered } from '../../../base/recovered.ts';
import type { Endpoint } from '../../../ports/transport.ts';
import { Role } from '../../../raft/types.ts';
import { type Host, hearsLeader, partitionOf } from '../../host.ts';
import { clusterIdOf, hasReplaced } from '../../shared/formats/genesis-record.ts';
import { noteEndpoint, ownEndpoint } from '../formation/endpoints.ts';
import { askNode, type Heard, type MemberAnswer } from '../joining/questions.ts';
import { isFoundedTogether } from '../joining/search.ts';
import { hearRoster } from './adoption.ts';

/** Endpoints that are asked at a time. The next call continues with the others. */
const lookupsMax = 3;
/** Election timeouts between the lookups of a node that misses nothing. Even: `lookAround` is called every two. */
const idleElections = 20;

export function lookAround(host: Host): void {
  const endpoints = worthAsking(host);
  for (let count = Math.min(lookupsMax, endpoints.length); count > 0; count--) {
    const endpoint = endpoints[host.rosterWork.lookupCount++ % endpoints.length];
    if (endpoint !== undefined) lookUp(host, endpoint, (answer) => followHints(host, answer));
  }
}

/** Any node may know where missing members are now, also one that waits to join. They are asked there themselves. */
function followHints(host: Host, { endpoints }: Heard): void {
  const hints = [...endpoints].filter(([peer, endpoint]) => {
    const isPeer = peer !== host.settings.nodeId && host.replicaIds.has(peer);
    return isPeer && !host.reachable.has(peer) && host.endpoints.get(peer) !== endpoint;
  });
  for (const [, endpoint] of hints.slice(0, lookupsMax)) lookUp(host, endpoint);
}

function worthAsking(host: Host): Endpoint[] {
  const { raft } = partitionOf(host, 0);
  const isLed = hearsLeader(host, { raft });
  const isInformed = isLed || raft.role === Role.leader;
  const isIdle = isInformed && host.reachable.size === host.replicaIds.size - 1;
  const isDue = host.tickCount % (idleElections * host.settings.electionTicks) === 0;
  // The node through which the first members met may still wait, and know none of them.
  if (isIdle && !(isDue && isFoundedTogether(host.genesis))) return [];
  const listed = [...host.discovered, ...host.roster.members].flatMap((one) => one.endpoint ?? []);
  const endpoints = new Set([...listed, ...(host.settings.join ?? [])]);
  for (const [peer, endpoint] of host.endpoints) {
    // Another member may have taken the endpoint of one that is not reached.
    if (isInformed && host.reachable.has(peer)) endpoints.delete(endpoint);
    else endpoints.add(endpoint);
  }
  const own = ownEndpoint(host);
  return [...endpoints].filter((endpoint) => endpoint !== own);
}

/** Asks the first endpoints of the option `join`: they may belong to another cluster than the data directory does. */
export function checkJoinOption(host: Host): void {
  for (const endpoint of host.settings.join?.slice(0, lookupsMax) ?? []) {
    lookUp(host, endpoint, (other) => {
      if (!isFormed(other) || other.genesis.recordHash === host.genesis.recordHash) return;
      const error = otherCluster(host, other);
      // The address may have passed to another cluster since this node joined: that must not stop a working one.
      if (host.replicaIds.size === 1) host.loop.failNode(error);
      else host.observe({ level: 'error', name: 'join-ignored', fields: { error } });
    });
  }
}

/** Asks the node at an endpoint about its cluster, and acts on the answer. */
export function lookUp(host: Host, endpoint: Endpoint, onAnswer?: (answer: Heard) => void): void {
  askNode(host.transport, endpoint, { kind: 'lookup', endpoint: ownEndpoint(host) })
    .then((answer) => {
      if (host.state === 'closing' || host.state === 'closed' || host.state === 'failed') return;
      if (isKommanderError(answer)) return;
      // With other old nodes that come back, it could take writes beside the new cluster.
      const oldId = clusterIdOf(host.genesis);
      if (answer.kind === 'member' && hasReplaced(answer.genesis, host))
        return host.loop.failNode(clusterRecovered({ oldId, newId: clusterIdOf(answer.genesis) }));
      if (isFormed(answer) && answer.genesis.recordHash === host.genesis.recordHash)
        noteAnswer(host, answer);
      onAnswer?.(answer);
    })
    .catch((error: unknown) => {
      const fields = { from: endpoint, kind: 'lookup', error };
      host.observe({ level: 'warn', name: 'item-refused', fields });
    });
}

function isFormed(answer: Heard): answer is Heard<MemberAnswer> {
  return answer.kind === 'member' && answer.genesis.isComplete;
}

function noteAnswer(host: Host, answer: Heard<MemberAnswer>): void {
  const { nodeId, genesis, roster } = answer;
  const admission = genesis.admissions.get(nodeId);
  if (admission === undefined) return;
  if (!hearRoster(host, { nodeId, ...admission }, roster)) return;
  const isPeer =
    nodeId !== host.settings.nodeId && host.replicaIds.get(nodeId) === admission.replicaId;
  if (isPeer && !host.reachable.has(nodeId))
    noteEndpoint(host, nodeId, answer.endpoints.get(nodeId) ?? answer.askedAt);
}

function otherCluster(host: Host, { askedAt, genesis }: Heard<MemberAnswer>): KommanderError {
  const details = { expected: clusterIdOf(host.genesis), actual: clusterIdOf(genesis) };
  return new KommanderError(
    `the data directory belongs to cluster ${details.expected}, but the node to join at ${askedAt} to cluster ${details.actual}; to join that one, start with an empty directory, otherwise correct the option join (--join)`,
    { code: 'WRONG_CLUSTER', details },
  );
}
