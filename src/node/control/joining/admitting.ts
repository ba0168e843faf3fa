// A member's answers to nodes that are not its peers. It answers at once with what it knows, and admits a new node
// meanwhile; that node asks again until it finds itself in the roster.

import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import { memberCountMax, memberNamed, type Roster, withMember } from '../../../cluster/roster.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { type Host, partitionOf } from '../../host.ts';
import { features, releaseRefusal } from '../../peers/features.ts';
import { membershipRefused } from '../../replica/leadership/membership.ts';
import { clusterIdOf } from '../../shared/formats/genesis-record.ts';
import { readmitCommand } from '../formation/admissions.ts';
import { ownEndpoint } from '../formation/endpoints.ts';
import { backgroundCall } from '../members/leader-calls.ts';
import { commitRoster, rosterRefusal } from '../roster/committing.ts';
import type { JoinAttempt } from '../state/roster.ts';
import {
  aboutSelf,
  askNode,
  type JoinQuestion,
  type MemberAnswer,
  type NewcomerAnswer,
  type Question,
} from './questions.ts';

/** Nodes that one member admits at a time. Others ask again. */
const joinsMax = 8;

const phases = { voter: 'joiningAsVoter', learner: 'joiningAsLearner', none: 'member' } as const;

/** @throws NODE_CLOSED; MEMBERSHIP_REFUSED asking again will not help */
export function answerAsMember(host: Host, from: NodeId, question: Question): MemberAnswer {
  const { genesis, roster, state } = host;
  const { nodeId } = host.settings;
  if (state === 'closed' || state === 'failed') {
    const details = { nodeId };
    throw new KommanderError(`"${nodeId}" has stopped`, { code: 'NODE_CLOSED', details });
  }
  const isJoin =
    question.kind === 'join' && question.clusterId === clusterIdOf(genesis) && state === 'running';
  const problem = isJoin ? handleJoin(host, from, question) : undefined;
  const endpoints = new Map([...host.endpoints].filter(([peer]) => host.reachable.has(peer)));
  const own = ownEndpoint(host);
  if (own !== undefined) endpoints.set(nodeId, own);
  return {
    kind: 'member',
    endpoints,
    genesis,
    roster,
    problem,
    about: aboutSelf(host.settings.clock),
  };
}

/** @returns what has gone wrong so far */
function handleJoin(host: Host, nodeId: NodeId, question: JoinQuestion): string | undefined {
  if (host.replicaIds.has(nodeId)) {
    noteEmptied(host, nodeId, question);
    return undefined;
  }
  const refusal = rosterRefusal(host);
  if (refusal !== undefined) throw refusal;
  checkRoom(host, host.roster);
  const { joins } = host.rosterWork;
  const attempt = joins.get(nodeId) ?? { isRunning: false, problem: undefined };
  if (attempt.isRunning) return attempt.problem;
  if (joins.size >= joinsMax) {
    for (const [other, { isRunning }] of joins) if (!isRunning) joins.delete(other);
  }
  if (joins.size >= joinsMax) return `${joinsMax} other nodes are being admitted`;
  joins.set(nodeId, attempt);
  void admit(host, { ...question, nodeId }, attempt);
  return attempt.problem;
}

/** Never rejects. */
async function admit(
  host: Host,
  { nodeId, nonce, endpoint, role }: JoinQuestion & { readonly nodeId: NodeId },
  attempt: JoinAttempt,
): Promise<void> {
  attempt.isRunning = true;
  try {
    // A node that cannot be called would be a member that never catches up.
    const echo = await askNode(host.transport, endpoint, { kind: 'lookup', endpoint: undefined });
    if (isKommanderError(echo) || echo.kind !== 'newcomer' || echo.pledge.nonce !== nonce) {
      const why = isKommanderError(echo) ? echo.message : `"${echo.nodeId}" answers there`;
      attempt.problem = `members cannot reach this node at ${endpoint} (${why}); check the option advertise (--advertise)`;
      return;
    }
    const refusal = releaseRefusal(host, nodeId, generationAtMost(echo));
    if (refusal !== undefined) {
      attempt.problem = refusal;
      return;
    }
    const { removedIdMax } = host.roster;
    await commitRoster(backgroundCall(host), (roster) => {
      // Another member may have admitted it, and it may even have been removed since. If not, it asks again.
      if (memberNamed(roster, nodeId) !== undefined || roster.removedIdMax !== removedIdMax)
        return undefined;
      checkRoom(host, roster);
      return withMember(roster, { nodeId, endpoint, nonce, phase: phases[role] });
    });
    host.rosterWork.joins.delete(nodeId);
  } catch (error) {
    attempt.problem = error instanceof Error ? error.message : String(error);
  } finally {
    attempt.isRunning = false;
  }
}

/** Generations 3 and 4 answer alike. Leaders tell them apart once they are connected, before they get replicas. */
function generationAtMost({ about, keyRouting }: NewcomerAnswer): number {
  return about?.generation ?? features[keyRouting === undefined ? 'roster' : 'sessions'].generation;
}

function checkRoom(host: Host, { members }: Roster): void {
  if (members.length < memberCountMax) return;
  const reason = `the cluster has ${memberCountMax} nodes, the maximum: remove one first`;
  throw membershipRefused(partitionOf(host, 0), reason);
}

/** Lets an operator readmit a member that asks to join with another directory. While the member is connected, it is not that node. */
function noteEmptied(host: Host, peer: NodeId, { nonce }: JoinQuestion): void {
  const { emptied } = host.rosterWork;
  if (peer === host.settings.nodeId || host.reachable.has(peer)) return;
  if (host.genesis.admissions.get(peer)?.nonce === nonce || emptied.get(peer) === nonce) return;
  emptied.set(peer, nonce);
  const fields = { peer, isEmpty: true, command: readmitCommand(peer) };
  host.observe({ level: 'error', name: 'peer-wiped', fields });
}
