// Collects what the decisions of the option `voters` need (`cluster/standbys.ts`): the balancer's
// reports, which have the members of all partitions, and each member's option and state.

import { flag, nothing, optional, record, whole } from '../../../base/codec.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { lastingMembers } from '../../../cluster/member-plan.ts';
import { changeOf } from '../../../cluster/partition-map.ts';
import {
  addTo,
  type Demand,
  demandOf,
  type PlacedNode,
  type PlacedPartition,
  roleIn,
  type Tally,
} from '../../../cluster/placement.ts';
import { memberNamed } from '../../../cluster/roster.ts';
import type { SurveyedNode, VoterSurvey } from '../../../cluster/standbys.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Topic } from '../../peers/index.ts';
import { callPeer, hasContact, nodesOf, peerHas } from '../../peers/index.ts';
import type { Partition } from '../../replica/index.ts';
import { hasReplica, isLagging, membersOf, returningNodes } from '../../replica/index.ts';
import { nowMs } from '../../shared/index.ts';
import { policyOf } from '../balance/policy.ts';
import { collectReports, placedNodes, type Reports } from '../balance/reports.ts';
import { findMembers, type MembersWithLeader } from '../members/member-lookup.ts';
import { leadsSystem, type Operation, systemPartition } from '../operation.ts';
import type { LeaderReport } from '../state/balance.ts';
import type { Control } from '../state/context.ts';
import type { StandbyReport } from '../state/standbys.ts';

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
  /** No partition is in a joint configuration, and each has a leader unless it has stopped here. */
  readonly isSteady: boolean;
}

export const standbyTopic: Topic<void, StandbyReport, Control> = {
  name: 'standby-report',
  callLimit: 'upkeep',
  isReadOnly: true,
  isUrgent: true,
  request: nothing,
  response: record<StandbyReport>({
    wantedCount: optional(whole),
    isWilling: flag,
    isBehind: flag,
    isStopping: flag,
  }),
  answer: ({ settings, replicas, standbys, cluster, node }) => ({
    wantedCount: settings.voters,
    isWilling: settings.voters !== undefined && settings.joinAs === 'voter',
    isBehind: [...replicas.partitions.values()].some(
      (each) => cluster.map.entries.has(each.id) && isBehind(each),
    ),
    isStopping: standbys.isStopping || node.state === 'closing',
  }),
};

function isBehind(partition: Partition): boolean {
  const { stopError, snapshots } = partition;
  // The first partitions of a cluster of services are stopped on all nodes, and have no data.
  if (stopError !== undefined) return stopError.code !== 'UNKNOWN_PARTITION';
  return snapshots.receive !== undefined || (hasReplica(partition) && isLagging(partition));
}

/**
 * Asks a member for its report, and keeps the answer. A member of an earlier release has none.
 * @returns whether it has answered within an election timeout
 */
export async function tryAskMember(
  { control, limits }: Operation,
  nodeId: NodeId,
): Promise<boolean> {
  const { peers, settings, standbys } = control;
  if (nodeId !== settings.nodeId && !peerHas(peers, nodeId, 'standbys')) {
    standbys.reports.delete(nodeId);
    return false;
  }
  const deadlineMs = Math.min(limits.deadlineMs, nowMs(control) + settings.electionMs);
  const call = { topic: standbyTopic, request: undefined, limits: { ...limits, deadlineMs } };
  try {
    standbys.reports.set(nodeId, await callPeer(peers, nodeId, call));
    return true;
  } catch (error) {
    if (!isKommanderError(error) || error.code === 'ABORTED') throw error;
    return false;
  }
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
  return { reports, system: await systemMembers(operation), ...partitionsIn(control, reports) };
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
      : replicas.partitions.get(id)?.stopError !== undefined,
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
  return placement && { ...members, ...demandOf(policyOf(control), placement), mayGrow };
}

/**
 * The input of the decisions. It is built again before every step, because members may have failed
 * since the survey, and partition 0 may have changed.
 */
export function voterSurvey(
  control: Control,
  { reports, system }: Pick<ClusterSurvey, 'reports' | 'system'>,
  demands: readonly Demand[] = demandsOf(control),
): VoterSurvey {
  const members = lastingMembers(system);
  const nodes = placedNodes(control, reports, system).map((node) =>
    surveyedNode(control, node, { ...system, ...members }),
  );
  return { nodes, voters: members.voters, leader: system.leader, demands };
}

function surveyedNode(control: Control, node: PlacedNode, system: MembersWithLeader): SurveyedNode {
  const { nodeId } = node;
  const { standbys, peers, settings } = control;
  const report = standbys.reports.get(nodeId);
  const phase = memberNamed(control.cluster.roster, nodeId)?.phase;
  const isHeard = nodeId === settings.nodeId || hasContact(peers, nodeId);
  const isReachable = isHeard && node.state !== 'unreachable';
  // A node without the option joins as a voter, and gets its vote in partition 0 last.
  const keepsRole = phase === 'leaving' || (phase === 'joiningAsVoter' && isReachable);
  return {
    ...node,
    role: keepsRole ? node.role : roleIn(system, nodeId),
    state: isReachable ? node.state : 'unreachable',
    wantedCount: report?.wantedCount,
    isWilling: report?.isWilling === true,
    isCaughtUp: report?.isBehind === false && system.caughtUp.includes(nodeId),
    isStopping: isReachable && report?.isStopping === true,
    isLeaving: phase === 'leaving',
    absentElections: isReachable ? 0 : absentTicks(control, nodeId) / settings.electionTicks,
  };
}

/**
 * A member is absent while it is silent, or while it is heard but does not answer, as over a link
 * that works one way. The time in which this node was cut off itself does not count: after an
 * outage, the members that return last must not be taken for lost.
 */
function absentTicks({ standbys, peers, node }: Control, nodeId: NodeId): number {
  const silentTicks = peers.table.get(nodeId)?.silentTicks ?? 0;
  const sinceTick = standbys.missedSinceTicks.get(peers.replicaIds.get(nodeId) ?? 0);
  const missedTicks = node.tickCount - (sinceTick ?? node.tickCount);
  return Math.min(Math.max(silentTicks, missedTicks), node.tickCount - standbys.cutOffAtTick);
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
