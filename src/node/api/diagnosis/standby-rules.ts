// Adapts the findings about absent members to the option `voters`. Without the option, it is
// recommended when absent voters pile up. With it, the cluster deals with an absent member itself.
// Also finds members whose options differ.

import { durationText, few, listed } from '../../../base/wording.ts';
import { memberNamed } from '../../../cluster/roster.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { votersOf } from '../../../raft/membership.ts';
import { tryAskMember } from '../../control/index.ts';
import { hasContact, nodesOf } from '../../peers/index.ts';
import { hasReplica, isLeading } from '../../replica/index.ts';
import type { Finding } from '../../shared/index.ts';
import { limitsIn } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { Facts } from './facts.ts';

/** The usual number of voters. A cluster with no more than these has piled up nothing. */
const usualVoterCount = 3;

/** Asks the members for their options. @returns those that have answered */
export async function askVoterOptions(api: Api): Promise<NodeId[]> {
  if (api.settings.voters === undefined) return [];
  const operation = { control: api.control, limits: limitsIn(api) };
  const nodeIds = reachableIds(api);
  const answers = await Promise.all(nodeIds.map((nodeId) => tryAskMember(operation, nodeId)));
  return nodeIds.filter((_, at) => answers[at]);
}

function reachableIds({ peers, settings }: Api): NodeId[] {
  return [...peers.replicaIds.keys()].filter(
    (id) => id === settings.nodeId || hasContact(peers, id),
  );
}

/**
 * Undefined on a node without a replica of partition 0, which does not know the voters.
 * @param askedIds the result of `askVoterOptions`. Without it, only the leader has current answers
 */
export function memberFacts(api: Api, askedIds?: readonly NodeId[]): Facts['members'] {
  const { settings, cluster, peers, replicas, control } = api;
  const system = replicas.partitions.get(0);
  if (system === undefined || !hasReplica(system)) return undefined;
  const keepsVoters = settings.voters !== undefined;
  const partitions = keepsVoters ? [...replicas.partitions.values()].filter(hasReplica) : [];
  const votingIds = new Set(partitions.flatMap(({ raft }) => votersOf(raft.confState)));
  const currentIds = askedIds ?? (isLeading(replicas, system) ? reachableIds(api) : []);
  return {
    keepsVoters,
    removeAfterMs: settings.removeAfterMs,
    options: currentIds.flatMap((nodeId) => {
      const { wantedCount: voters, removeAfterMs } = control.standbys.reports.get(nodeId) ?? {};
      return voters === undefined ? [] : { nodeId, voters, removeAfterMs };
    }),
    ownEndpoint: memberNamed(cluster.roster, settings.nodeId)?.endpoint,
    firstIds: cluster.genesis.record.members.map(({ nodeId }) => nodeId),
    voters: nodesOf(peers, system.raft.confState.voters),
    votingIds: nodesOf(peers, [...votingIds]),
  };
}

const winningValues = { voters: 'highest number', removeAfterMs: 'longest time' } as const;

export function differingOptionFindings({ members }: Facts): Finding[] {
  return (['voters', 'removeAfterMs'] as const).flatMap((option): Finding | [] => {
    const groups = Map.groupBy(members?.options ?? [], (each) => each[option]);
    groups.delete(undefined);
    if (groups.size < 2) return [];
    const lines = [...groups].map(
      ([value, alike]) => `${value} on ${listed(alike.map(({ nodeId }) => nodeId))}`,
    );
    return {
      cause: 'voters-differ',
      severity: 'warning',
      summary: `the nodes have different values of the option ${option}`,
      evidence: few(lines),
      nextStep: `Restart the nodes that have the wrong value. Until then, the ${winningValues[option]} among the reachable nodes counts.`,
    };
  });
}

/** @param contacts the findings about nodes that do not reach each other */
export function withStandbyAdvice(facts: Facts, contacts: readonly Finding[]): Finding[] {
  if (facts.members === undefined) return [...contacts];
  const { keepsVoters, removeAfterMs, firstIds, voters, votingIds } = facts.members;
  const absentId = ({ cause, nodeId }: Finding): NodeId | undefined =>
    (cause === 'node-down' || cause === 'node-unreachable') && nodeId !== facts.ownReport.nodeId
      ? nodeId
      : undefined;
  const absentCount = contacts.filter((each) => voters.includes(absentId(each) ?? '')).length;
  const hasGrown = voters.some((nodeId) => !firstIds.includes(nodeId));
  const pilesUp = voters.length > usualVoterCount && absentCount >= (hasGrown ? 1 : 2);
  return contacts.map((finding) => {
    const nodeId = absentId(finding);
    if (nodeId === undefined) return finding;
    if (keepsVoters) return withOption(removeAfterMs, finding, votingIds.includes(nodeId));
    if (!pilesUp || !voters.includes(nodeId)) return finding;
    const advice = `Absent voters count against the quorum, and are now ${absentCount} of ${voters.length}. If machines are replaced automatically, give all nodes the option voters (--voters ${usualVoterCount}).`;
    return { ...finding, nextStep: `${finding.nextStep} ${advice}` };
  });
}

function withOption(removeAfterMs: number, finding: Finding, hasVote: boolean): Finding {
  if (hasVote) {
    const advice =
      'While there is a quorum, a standby takes its vote: start a new node if none runs.';
    return { ...finding, nextStep: `${finding.nextStep} ${advice}` };
  }
  // Nothing ends this absence but an administrator, and it holds up deployments and compaction.
  if (removeAfterMs === 0) return { ...finding, severity: 'warning' };
  // Every replaced machine is absent for a while, which must not page anybody.
  const time = durationText(removeAfterMs);
  const nextStep = `Nothing, if its machine was replaced: it has no vote, and is removed after ${time} of absence. Otherwise start it with its data directory.`;
  return { ...finding, severity: 'info', nextStep };
}
