// Collects what the decisions of the option `voters` need (`cluster/standbys.ts`): the balancer's
// reports, which have the members of all partitions, and each member's option and state.

import { lastingMembers } from '../../../cluster/member-plan.ts';
import { changeOf, machineField } from '../../../cluster/partition-map.ts';
import {
  addTo,
  type Demand,
  demandOf,
  lacksCodeOf,
  type PlacedNode,
  type PlacedPartition,
  roleIn,
  type Tally,
} from '../../../cluster/placement.ts';
import { memberNamed } from '../../../cluster/roster.ts';
import {
  failingAlone,
  replacedElections,
  type SurveyedNode,
  type VoterSurvey,
} from '../../../cluster/standbys.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { hasContact, nodesOf } from '../../peers/index.ts';
import { lacksMachine, membersOf, returningNodes } from '../../replica/index.ts';
import { policyOf } from '../balance/policy.ts';
import { collectReports, placedNodes, type Reports } from '../balance/reports.ts';
import { findMembers, type MembersWithLeader } from '../members/member-lookup.ts';
import { leadsSystem, type Operation, systemPartition } from '../operation.ts';
import type { LeaderReport } from '../state/balance.ts';
import type { Control } from '../state/context.ts';
import { absentTicks, noteWorking, troubledElections } from './absences.ts';
import { tryAskMember } from './report.ts';

/**
 * A partition that is being split or merged does not grow, because that change chooses its nodes.
 */
export type SurveyedPartition = PlacedPartition & { readonly mayGrow: boolean };

export interface ClusterSurvey {
  readonly reports: Reports;
  /** The members of partition 0. */
  readonly system: MembersWithLeader;
  /** The other partitions, as far as their leaders have answered. */
  readonly partitions: readonly SurveyedPartition[];
  /** In how many of `partitions` each node votes. */
  readonly votes: Tally;
  /**
   * No partition is in a joint configuration. Each has a leader, unless this node lacks its state
   * machine.
   */
  readonly isSteady: boolean;
  /** The members with a trouble of their own (`failingAlone`). */
  readonly failingNodeIds: ReadonlySet<NodeId>;
}

/** @throws as `findMembers` */
export async function surveyCluster(operation: Operation): Promise<ClusterSurvey> {
  const { control, limits } = operation;
  const { standbys, peers } = control;
  const askedAtTick = control.node.tickCount;
  const members = [...peers.replicaIds];
  const [reports, answers] = await Promise.all([
    collectReports(control, limits, true),
    Promise.all(members.map(([nodeId]) => tryAskMember(operation, nodeId))),
  ]);
  const { missedSinceTicks } = standbys;
  for (const [at, [nodeId, replicaId]] of members.entries()) {
    if (reports.has(nodeId) || answers[at]) missedSinceTicks.delete(replicaId);
    else if (!missedSinceTicks.has(replicaId)) missedSinceTicks.set(replicaId, askedAtTick);
  }
  for (const id of missedSinceTicks.keys()) if (!peers.nodeIds.has(id)) missedSinceTicks.delete(id);
  for (const id of standbys.reports.keys())
    if (!peers.replicaIds.has(id)) standbys.reports.delete(id);
  const system = await systemMembers(operation);
  const found = partitionsIn(control, reports);
  const failures = new Map(
    [...reports.keys()].map((nodeId) => [
      nodeId,
      new Set(standbys.reports.get(nodeId)?.failingIds),
    ]),
  );
  const failingNodeIds = failingAlone([system, ...found.partitions], failures);
  noteWorking(control, reports, failingNodeIds);
  return { reports, system, ...found, failingNodeIds };
}

/** The leader asks no quorum, so that an idle partition 0 can sleep. Every change does ask one. */
async function systemMembers(operation: Operation): Promise<MembersWithLeader> {
  const { control } = operation;
  const system = systemPartition(control);
  if (!leadsSystem(control)) return findMembers(operation, system);
  return {
    partitionId: 0,
    leader: control.settings.nodeId,
    ...membersOf(control.replicas, system),
  };
}

function partitionsIn(
  control: Control,
  reports: Reports,
): Pick<ClusterSurvey, 'partitions' | 'votes' | 'isSteady'> {
  const { peers, replicas } = control;
  const newest = new Map<PartitionId, LeaderReport>();
  for (const report of [...reports.values()].flatMap(({ led }) => led))
    if (report.term > (newest.get(report.partitionId)?.term ?? 0))
      newest.set(report.partitionId, report);
  const votes: Tally = new Map();
  const partitions = [...newest.values()].flatMap((report) => {
    const members = lastingMembers({
      voters: nodesOf(peers, report.voters),
      learners: nodesOf(peers, report.learners),
      returning: returningNodes(replicas, report),
    });
    addTo(votes, members.voters, 1);
    return surveyedPartition(control, { ...members, partitionId: report.partitionId }) ?? [];
  });
  const isSteady = [...control.cluster.map.entries.keys()].every((id) =>
    newest.has(id)
      ? !newest.get(id)?.isJoint
      : replicas.partitions.get(id)?.stopError?.code === 'UNKNOWN_PARTITION' ||
        lacksMachine(replicas, id),
  );
  return { partitions, votes, isSteady };
}

/** A partition with its placement; undefined if this node's map lacks it. */
export function surveyedPartition(
  control: Control,
  members: Pick<PlacedPartition, 'partitionId' | 'voters' | 'learners'>,
): SurveyedPartition | undefined {
  const { map } = control.cluster;
  const placement = map.entries.get(members.partitionId)?.placement;
  const mayGrow = changeOf(map, members.partitionId) === undefined;
  const named = { ...members, ...machineField(map, members.partitionId) };
  return placement && { ...named, ...demandOf(policyOf(control), placement), mayGrow };
}

/**
 * The input of the decisions. It is built again before every step, because members may have failed
 * since the survey, and partition 0 may have changed.
 */
export function voterSurvey(
  control: Control,
  { reports, system, failingNodeIds, partitions }: ClusterSurvey,
  demands: readonly Demand[] = demandsOf(control),
): VoterSurvey {
  const members = lastingMembers(system);
  const nodes = placedNodes(control, reports, system).map((node) =>
    surveyedNode(control, node, { system: { ...system, ...members }, failingNodeIds, partitions }),
  );
  return { nodes, voters: members.voters, leader: system.leader, demands };
}

function surveyedNode(
  control: Control,
  node: PlacedNode,
  {
    system,
    failingNodeIds,
    partitions,
  }: Pick<ClusterSurvey, 'system' | 'failingNodeIds' | 'partitions'>,
): SurveyedNode {
  const { nodeId } = node;
  const { standbys, peers, settings } = control;
  const report = standbys.reports.get(nodeId);
  const phase = memberNamed(control.cluster.roster, nodeId)?.phase;
  const isHeard = nodeId === settings.nodeId || hasContact(peers, nodeId);
  const isReachable = isHeard && node.state !== 'unreachable';
  // A node without the option joins as a voter, and gets its vote in partition 0 last.
  const keepsRole = phase === 'leaving' || (phase === 'joiningAsVoter' && isReachable);
  const isFailing = isReachable && failingNodeIds.has(nodeId);
  const elections = Math.max(
    troubledElections(control, nodeId),
    isFailing ? (report?.failingElections ?? 0) : 0,
  );
  // A partition that has stopped everywhere says nothing against a standby in the others.
  const sharesTrouble = !isFailing && report?.failingIds?.some((id) => id !== 0) === true;
  const unserved = node.lackedMachines?.length
    ? partitions.find((each) => lacksCodeOf(node, each))
    : undefined;
  return {
    ...node,
    role: keepsRole ? node.role : roleIn(system, nodeId),
    state: isReachable ? node.state : 'unreachable',
    wantedCount: report?.wantedCount,
    isWilling: report?.isWilling === true,
    neededMachine: unserved?.machine,
    isCaughtUp: (report?.isBehind === false || sharesTrouble) && system.caughtUp.includes(nodeId),
    isStopping: isReachable && report?.isStopping === true,
    isLeaving: phase === 'leaving',
    failingElections:
      isFailing || (!isReachable && elections >= replacedElections) ? elections : undefined,
    absentElections: isReachable ? 0 : absentTicks(control, nodeId) / settings.electionTicks,
  };
}

/** The absence after which a member is removed: the longest that a reachable member asks for. */
export function removalElections(
  { settings, standbys }: Control,
  { reports }: ClusterSurvey,
): number {
  const others = [...reports.keys()].flatMap((id) => standbys.reports.get(id)?.removeAfterMs ?? []);
  return (
    Math.max(...[settings.removeAfterMs, ...others].map((ms) => ms || Infinity)) /
    settings.electionMs
  );
}

function demandsOf(control: Control): Demand[] {
  const policy = policyOf(control);
  const demands = new Map<string, Demand>();
  for (const { placement } of control.cluster.map.entries.values()) {
    const demand = demandOf(policy, placement);
    demands.set(`${demand.replicationFactor} ${demand.labels}`, demand);
  }
  return [...demands.values()];
}
