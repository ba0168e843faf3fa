// Adapts the findings about absent members to the option `voters`. Without the option, it is
// recommended when absent voters pile up. With it, the cluster deals with an absent member itself.

import { durationText } from '../../../base/wording.ts';
import { lostElections } from '../../../cluster/placement.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { votersOf } from '../../../raft/membership.ts';
import { nodesOf } from '../../peers/index.ts';
import { hasReplica } from '../../replica/index.ts';
import type { Finding } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { Facts } from './facts.ts';

/** The usual number of voters. A cluster with no more than these has piled up nothing. */
const usualVoterCount = 3;

/** Undefined on a node without a replica of partition 0, which does not know the voters. */
export function memberFacts({ settings, cluster, peers, replicas }: Api): Facts['members'] {
  const system = replicas.partitions.get(0);
  if (system === undefined || !hasReplica(system)) return undefined;
  const keepsVoters = settings.voters !== undefined;
  const partitions = keepsVoters ? [...replicas.partitions.values()].filter(hasReplica) : [];
  const votingIds = new Set(partitions.flatMap(({ raft }) => votersOf(raft.confState)));
  return {
    keepsVoters,
    firstIds: cluster.genesis.record.members.map(({ nodeId }) => nodeId),
    voters: nodesOf(peers, system.raft.confState.voters),
    votingIds: nodesOf(peers, [...votingIds]),
  };
}

/** @param contacts the findings about nodes that do not reach each other */
export function withStandbyAdvice(facts: Facts, contacts: readonly Finding[]): Finding[] {
  if (facts.members === undefined) return [...contacts];
  const { keepsVoters, firstIds, voters, votingIds } = facts.members;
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
    if (keepsVoters) return withOption(facts, finding, votingIds.includes(nodeId));
    if (!pilesUp || !voters.includes(nodeId)) return finding;
    const advice = `Absent voters count against the quorum, and are now ${absentCount} of ${voters.length}. If machines are replaced automatically, give all nodes the option voters (--voters ${usualVoterCount}).`;
    return { ...finding, nextStep: `${finding.nextStep} ${advice}` };
  });
}

function withOption({ ownReport }: Facts, finding: Finding, hasVote: boolean): Finding {
  if (hasVote) {
    const advice =
      'While there is a quorum, a standby takes its vote: start a new node if none runs.';
    return { ...finding, nextStep: `${finding.nextStep} ${advice}` };
  }
  // Every replaced machine is absent for a while, which must not page anybody.
  const time = durationText(lostElections * ownReport.electionMs);
  const nextStep = `Nothing, if its machine was replaced: it has no vote, and is removed after ${time} of absence. Otherwise start it with its data directory.`;
  return { ...finding, severity: 'info', nextStep };
}
