// The background work of the option `voters`: in rounds, one node surveys the cluster, moves votes,
// and removes members that stay away (docs/internals/cluster.md#standbys). That node is the leader
// of partition 0. While the leader lacks the option, as in the deployment that introduces it, the
// first member that has the option moves the votes.
//
// A node that has started without a vote also surveys, to find out when it is ready.

import { isKommanderError } from '../../../base/errors.ts';
import { messageOf } from '../../../base/thrown.ts';
import { membersRefused } from '../../../cluster/member-plan.ts';
import { partitionIdsOf } from '../../../cluster/partition-map.ts';
import { hasReachableMajority, lostAfterTimeouts } from '../../../cluster/placement.ts';
import { votersOf } from '../../../cluster/placement-repair.ts';
import { dueRemovals, expectsVoteChange, refusedStandby } from '../../../cluster/standbys.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { isVoter } from '../../../raft/membership.ts';
import { isGettingReplicas } from '../../peers/index.ts';
import { hasReplica, lacksQuorum, leaderNode } from '../../replica/index.ts';
import { nowMs } from '../../shared/index.ts';
import { lackReason } from '../members/code-check.ts';
import { backgroundOperation, leadsSystem, type Operation, systemPartition } from '../operation.ts';
import { setMembers } from '../set-members.ts';
import type { Control } from '../state/context.ts';
import { learnAbsences } from './absences.ts';
import { tryAskMember, watchOwnHealth } from './report.ts';
import { type ClusterSurvey, removalElections, surveyCluster, voterSurvey } from './survey.ts';
import { tryMoveVotes, unalignedIds } from './vote-moves.ts';

/** Called at every tick. */
export function tickStandbys(control: Control): void {
  const { standbys, settings, node } = control;
  if (settings.voters === undefined || node.state !== 'running') return;
  watchOwnHealth(control);
  learnAbsences(control);
  const system = systemPartition(control);
  standbys.isAwaitingVotes ??= !(
    hasReplica(system) && isVoter(system.raft.confState, system.raft.id)
  );
  if (lacksQuorum(control.replicas, 0)) standbys.cutOffAtTick = node.tickCount;
  if (standbys.round !== undefined || standbys.isStopping || node.tickCount < standbys.dueTick)
    return;
  if (isGettingReplicas(control.peers)) return;
  standbys.round = new AbortController();
  void runRound(backgroundOperation(control, standbys.round.signal));
}

/** Why the option `voters` keeps this node from being ready; undefined if it does not. */
export function standbyProblem({ settings, standbys }: Control): string | undefined {
  if (standbys.isStopping) return 'the node is closing';
  const mayTakeVote = settings.voters !== undefined && settings.joinAs === 'voter';
  return mayTakeVote && standbys.isAwaitingVotes !== false
    ? 'the node stands by, and a vote may be about to move'
    : undefined;
}

/** Never rejects: what has failed is logged, and decided again. */
async function runRound(operation: Operation): Promise<void> {
  const { control } = operation;
  const { standbys, settings } = control;
  let isBusy = false;
  try {
    const isInCharge = await isKeeper(operation);
    // Missed answers count only from one survey to the next.
    if (!isInCharge) {
      standbys.missedSinceTicks.clear();
      standbys.troubledSinceTicks.clear();
    }
    if (!isInCharge && standbyProblem(control) === undefined) return;
    const survey = await surveyCluster(operation);
    if (standbys.isAwaitingVotes && isAtRest(control, survey)) standbys.isAwaitingVotes = false;
    if (isHandingOver(control, survey)) return;
    isBusy = isInCharge && (await tryMoveVotes(operation, survey));
    if (!isBusy) beginRemovals(control, survey);
    if (isInCharge && !isBusy) checkNoneRefused(control, survey);
    standbys.problem = undefined;
  } catch (error) {
    noteProblem(control, error);
  } finally {
    // As in the balancer, the longer rest keeps the cost the same for any number of partitions.
    const idleElections = 1 + control.cluster.map.entries.size / 500;
    const elections = standbyProblem(control) === undefined ? idleElections : idleElections / 4;
    standbys.dueTick = control.node.tickCount + (isBusy ? 1 : elections * settings.electionTicks);
    standbys.round = undefined;
  }
}

/** @throws MEMBERSHIP_REFUSED a vote is due to move, but the only standby lacks a service */
function checkNoneRefused(control: Control, survey: ClusterSurvey): void {
  if (![...survey.reports.values()].some(({ lackedMachines }) => lackedMachines?.length)) return;
  const standby = refusedStandby(voterSurvey(control, survey));
  if (standby) throw membersRefused(0, lackReason(standby.nodeId, standby.neededMachine));
}

/** Whether it is this node's turn to move votes. Two nodes that both think so do no harm. */
async function isKeeper(operation: Operation): Promise<boolean> {
  const { control } = operation;
  const system = systemPartition(control);
  const leader = hasReplica(system) ? leaderNode(control.replicas, system) : undefined;
  if (leader === undefined) return false;
  if (leader === control.settings.nodeId) return true;
  const { reports } = control.standbys;
  await tryAskMember(operation, leader);
  if (reports.get(leader)?.wantedCount !== undefined) return false;
  for (const { nodeId, phase } of control.cluster.roster.members) {
    if (nodeId === control.settings.nodeId) return true;
    if (phase !== 'member' || !(await tryAskMember(operation, nodeId))) continue;
    if (reports.get(nodeId)?.isWilling) return false;
  }
  return false;
}

/** Whether a member is giving its votes away by itself. A second driver would only slow it down. */
function isHandingOver(control: Control, survey: ClusterSurvey): boolean {
  return voterSurvey(control, survey).nodes.some(
    ({ isStopping, wantedCount }) => isStopping && wantedCount !== undefined,
  );
}

/**
 * Whether no vote is about to move. A platform ends the next old node as soon as the new one is
 * ready, so the new one also waits for a vote that goes to another standby.
 */
function isAtRest(control: Control, survey: ClusterSurvey): boolean {
  if (!survey.isSteady || survey.system.isJoint) return false;
  const voters = voterSurvey(control, survey);
  if (expectsVoteChange(voters, control.settings.nodeId)) return false;
  // This node plans no step for a partition whose quorum it does not reach, but another node may.
  if (!survey.partitions.every((each) => hasReachableMajority(votersOf(voters.nodes, each))))
    return false;
  return unalignedIds(control, survey).length === 0;
}

/** Only the leader removes: a member that another node cannot reach may be well. */
function beginRemovals(control: Control, survey: ClusterSurvey): void {
  const { standbys } = control;
  if (!leadsSystem(control) || standbys.removal !== undefined) return;
  // A partition that has not told its members may count on the vote of an absent one.
  if (!survey.isSteady || survey.system.isJoint) return;
  const nodeIds = dueRemovals(
    voterSurvey(control, survey),
    survey.votes,
    removalElections(control, survey),
  );
  if (nodeIds.length === 0) return;
  standbys.removal = new AbortController();
  void remove(control, nodeIds, standbys.removal.signal);
}

/** Runs beside the rounds, because it visits every partition. Never rejects. */
async function remove(
  control: Control,
  nodeIds: readonly NodeId[],
  signal: AbortSignal,
): Promise<void> {
  try {
    const { removed } = await setMembers(control, {
      wanted: Object.fromEntries(nodeIds.map((nodeId) => [nodeId, 'removed'])),
      partitionIds: partitionIdsOf(control.cluster.map),
      isPlan: false,
      deadlineMs: nowMs(control) + lostAfterTimeouts * control.settings.electionMs,
      signal,
    });
    for (const peer of removed)
      control.observe({ level: 'info', name: 'standby-removed', fields: { peer } });
  } catch (error) {
    noteProblem(control, error);
  } finally {
    control.standbys.removal = undefined;
  }
}

/** Logs why votes or members could not be changed, if that is news. */
export function noteProblem(control: Control, error: unknown): void {
  const reason = messageOf(error);
  if (control.node.state !== 'running' || isKommanderError(error, 'ABORTED')) return;
  if (reason === control.standbys.problem) return;
  control.standbys.problem = reason;
  const level = isKommanderError(error) ? 'info' : 'error';
  control.observe({ level, name: 'voters-wait', fields: { reason } });
}
