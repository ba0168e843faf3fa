// Forms a cluster out of nodes that have found each other (`bootstrapExpect`). They agree on a
// bootstrap record (the initial members and partition map) in Paxos-style prepare and accept
// rounds: this file is the proposer, and `cluster/acceptor.ts` the acceptor. Any node may propose,
// and finishes what a crashed one has begun. The nodes take turns by their ids, so that they rarely
// compete.

import { isKommanderError } from '../../../base/errors.ts';
import { boundRecord, foundingQuorum } from '../../../cluster/acceptor.ts';
import { genesisState, type SystemState } from '../../../cluster/system-state.ts';
import type { DirectRequest, Heard, NewcomerAnswer } from '../gossip/direct-requests.ts';
import { formerClusterMs } from './former-cluster.ts';
import { answerAsNewcomer, askAll, type Newcomer } from './newcomer.ts';

type Acceptor = Heard<NewcomerAnswer>;

/**
 * Election timeouts for which the set of answering nodes must be stable before a proposal, because
 * discovery may be about to find a running cluster.
 */
const steadyElections = 2;

/**
 * Proposes a cluster if enough nodes are there and it is this node's turn. Success shows in
 * `newcomer.chosenRecord`.
 *
 * @param others the other nodes without a cluster, each once
 * @param silentCount endpoints from the options and from discovery that did not answer
 * @returns what this node waits for
 */
export async function tryFormCluster(
  newcomer: Newcomer,
  others: readonly Acceptor[],
  silentCount: number,
): Promise<string> {
  const {
    nodeId,
    bootstrapExpect: expectedCount,
    partitions,
    keyRouting = 'key',
  } = newcomer.settings;
  const participants = others.filter((other) => other.expectedCount > 0);
  const mismatchedNode = participants.find(
    (other) => other.expectedCount !== expectedCount || other.partitionCount !== partitions,
  );
  if (mismatchedNode !== undefined)
    return `"${mismatchedNode.nodeId}" expects ${mismatchedNode.expectedCount} nodes and ${mismatchedNode.partitionCount} partitions, this node ${expectedCount} and ${partitions}: give all nodes the same options`;
  const otherRoutingNode = participants.find((each) => each.keyRouting !== keyRouting);
  if (otherRoutingNode !== undefined)
    return `"${otherRoutingNode.nodeId}" routes by ${otherRoutingNode.keyRouting}, this node by ${keyRouting}: give all nodes the same options`;
  const names = [nodeId, ...participants.map((other) => other.nodeId)].sort();
  const quorum = foundingQuorum({ expectedCount, knownCount: names.length + silentCount });
  const isOwnTurn = takeTurn(newcomer, names);
  const why =
    quorum > expectedCount
      ? `, since each of ${silentCount} silent addresses may be a further node`
      : '';
  if (names.length < quorum)
    return `${quorum} nodes are needed to form the cluster${why}; found so far: ${names.join(', ')}`;
  if (isOwnTurn) await propose(newcomer, participants, quorum);
  return `${names.join(', ')} are forming the cluster`;
}

/** How much longer a lone founder waits, so that a former cluster's lookups reach it. */
export function loneWaitMs({ settings, transport }: Newcomer): number {
  return settings.foundsAlone ? formerClusterMs(settings, transport) : 0;
}

function takeTurn(newcomer: Newcomer, nodeIds: readonly string[]): boolean {
  const { nodeId, clock, electionMs } = newcomer.settings;
  const nowMs = clock.monotonicMs();
  const names = nodeIds.join();
  if (newcomer.candidates?.names !== names) {
    const dueMs =
      nowMs + (steadyElections + nodeIds.indexOf(nodeId)) * electionMs + loneWaitMs(newcomer);
    newcomer.candidates = { names, dueMs };
  }
  if (nowMs < newcomer.candidates.dueMs) return false;
  const dueMs = nowMs + newcomer.random.below(2 * nodeIds.length * electionMs);
  newcomer.candidates = { names, dueMs };
  return true;
}

async function propose(
  newcomer: Newcomer,
  others: readonly Acceptor[],
  quorum: number,
): Promise<void> {
  const ballot = 1 + Math.max(...[newcomer, ...others].map(({ acceptor }) => acceptor.promised));
  const promises = await collectGrants(newcomer, others, { kind: 'prepare', ballot });
  if (promises.length < quorum) return;
  const record =
    boundRecord(promises.map(({ acceptor }) => acceptor)) ?? recordOf(newcomer, promises);
  const accepts = await collectGrants(newcomer, others, { kind: 'accept', ballot, record });
  if (accepts.length < quorum) return;
  await collectGrants(newcomer, others, { kind: 'chosen', ballot, record });
}

/** Asks this node and the others. @returns the nodes that agree */
async function collectGrants(
  newcomer: Newcomer,
  others: readonly Acceptor[],
  request: DirectRequest,
): Promise<Acceptor[]> {
  const endpoints = others.map(({ askedAt }) => askedAt);
  const [localAnswer, answers] = await Promise.all([
    answerAsNewcomer(newcomer, request),
    askAll(newcomer, endpoints, request),
  ]);
  // Another node may be at an endpoint by now, and none may count twice.
  const validAnswers = answers.filter(
    (answer, at): answer is Acceptor =>
      !isKommanderError(answer) &&
      answer.kind === 'newcomer' &&
      answer.acceptor.nonce === others[at]?.acceptor.nonce,
  );
  const self = { ...localAnswer, nodeId: newcomer.settings.nodeId, askedAt: newcomer.endpoint };
  return [self, ...validAnswers].filter(({ isGranted }) => isGranted);
}

/**
 * Builds the bootstrap record to propose. The members' nonces make the cluster's id unique.
 */
function recordOf({ settings }: Newcomer, promises: readonly Acceptor[]): SystemState {
  const founders = promises.slice(0, settings.bootstrapExpect);
  const endpoints = new Map(founders.map((each) => [each.nodeId, each.endpoints.get(each.nodeId)]));
  const nonces = new Map(founders.map((each) => [each.nodeId, each.acceptor.nonce]));
  const state = genesisState(endpoints, settings.partitions, settings.keyRouting);
  const members = state.members.map((each) => ({ ...each, nonce: nonces.get(each.nodeId) }));
  return { ...state, version: 1, members };
}
