// The decisions of the option `voters`: which node takes or gives up a vote, and which member is
// removed; pure functions (docs/internals/cluster.md#standbys).
//
// The voters of the cluster are those of partition 0, and a standby is a learner there that may
// take a vote. Partition 0 changes first (`nextVoteChange`), and the other partitions follow it
// (`followingRoles`). So the members themselves show what is left to do, and nothing else is
// stored.

import type { NodeId } from '../ports/node-id.ts';
import type { PartitionId } from '../ports/wal.ts';
import { isMajority } from '../raft/quorum.ts';
import { withHostRoles } from './host-roles.ts';
import { onePerHost, siblingsOf } from './hosts.ts';
import type { MemberRole } from './member-plan.ts';
import {
  canElect,
  type Demand,
  hasLabels,
  hasReachableMajority,
  isAvailable,
  lowestRanked,
  type Nodes,
  type PlacedNode,
  type PlacedPartition,
  sameZoneCount,
  type Tally,
} from './placement.ts';
import { voterRepair, votersOf } from './placement-repair.ts';

/**
 * Election timeouts of absence or failure after which a voter gives its vote to a standby. Short,
 * because the cluster tolerates one failure less meanwhile, and moving a vote loses nothing.
 */
export const replacedElections = 10;

/** A member. Its `role` is the one in partition 0, whatever the other nodes of its host are. */
export interface SurveyedNode extends PlacedNode {
  /** Its option `voters`; undefined if it has none, or has not told. */
  readonly wantedCount: number | undefined;
  /** Its options allow it to take a vote. */
  readonly isWilling: boolean;
  /** A machine that it lacks, and would need as a voter of the cluster. */
  readonly neededMachine?: string | undefined;
  readonly isCaughtUp: boolean;
  /** It is shutting down. */
  readonly isStopping: boolean;
  /** It is being removed from the cluster, whether it is reachable or not. */
  readonly isLeaving: boolean;
  /** For how long it has been unreachable while the cluster had a quorum; 0 if it is reachable. */
  readonly absentElections: number;
  /** For how long it has not worked, if it is one of `failingAlone` or keeps restarting. */
  readonly failingElections?: number | undefined;
}

export interface VoterSurvey {
  readonly nodes: readonly SurveyedNode[];
  /** The voters of partition 0. */
  readonly voters: readonly NodeId[];
  /** The leader of partition 0. */
  readonly leader: NodeId;
  /** The different placements of the other partitions. */
  readonly demands: readonly Demand[];
}

/** One change of partition 0. With both `from` and `to`, it is a joint change. */
export interface VoteChange {
  readonly from: NodeId | undefined;
  readonly to: NodeId | undefined;
  readonly roles: ReadonlyMap<NodeId, MemberRole>;
  readonly reason: string;
}

/**
 * The members that cannot store or apply the entries of a partition, while a majority of its voters
 * can. Any other trouble is shared, like a bug in `apply`, and would also befall a standby.
 *
 * @param partitions those that have a leader
 * @param failures for each reachable member, the partitions in which it fails
 */
export function failingAlone(
  partitions: readonly Pick<PlacedPartition, 'partitionId' | 'voters'>[],
  failures: ReadonlyMap<NodeId, ReadonlySet<PartitionId>>,
): Set<NodeId> {
  const working = partitions.filter(({ partitionId, voters }) => {
    const able = voters.filter((nodeId) => failures.get(nodeId)?.has(partitionId) === false);
    return isMajority(able.length, voters);
  });
  const workingIds = new Set(working.map(({ partitionId }) => partitionId));
  const failing = [...failures].filter(([, ids]) => [...ids].some((id) => workingIds.has(id)));
  return new Set(failing.map(([nodeId]) => nodeId));
}

/**
 * The number of voters to keep: the highest option of any reachable member, so that all nodes
 * decide alike, and at least every replication factor.
 */
export function keptVoterCount({ nodes, demands }: VoterSurvey): number {
  return Math.max(
    ...nodes.filter(isReachable).map(({ wantedCount = 0 }) => wantedCount),
    ...demands.map(({ replicationFactor }) => replicationFactor),
  );
}

/**
 * The next change of partition 0; undefined if there is none to make now. It never lowers the
 * number of reachable voters, except for a surplus above `keptVoterCount`.
 */
export function nextVoteChange(survey: VoterSurvey): VoteChange | undefined {
  const voters = votersIn(survey);
  if (!hasReachableMajority(voters)) return undefined;
  const count = keptVoterCount(survey);
  // One node with a low value must not shrink a cluster whose voters lack the option.
  const lacking = voters.filter((node) => node.wantedCount === undefined && isReachable(node));
  const having = voters.filter((node) => node.wantedCount !== undefined);
  // Nor may it do so while the voters with a higher value are unreachable.
  const isAgreed =
    lacking.length === 0 ||
    (isMajority(having.length, voters) && having.filter(isReachable).length > lacking.length);
  const countMin = isAgreed ? count : Math.max(count, voters.length);
  const going = [
    ...voters.filter(isOverdue),
    ...voters.filter(hasFailed),
    ...voters.filter(isDeparting),
  ];
  for (const from of going) {
    const rest = without(voters, from);
    const reason = `${from.nodeId} ${troubleOf(from)}`;
    if (isSpare(from, rest, countMin) && canElect(rest)) return voteChange(from, undefined, reason);
    const to = bestStandby(survey, rest);
    if (to !== undefined) return voteChange(from, to, reason);
  }
  const reason = `the number of voters is ${voters.length} and should be ${count}`;
  const to = voters.length < count ? bestStandby(survey, voters) : undefined;
  if (to !== undefined) return voteChange(undefined, to, reason);
  // What follows can wait until no voter is in trouble.
  if (going.length > 0 || !voters.every(isAvailable) || voters.some(isFailing)) return undefined;
  if (voters.length <= countMin) return betterSpread(survey, voters);
  const from = lowestRanked(voters.toReversed(), (node) => [
    ...flawsOf(survey, without(voters, node)),
    Number(node.state === 'healthy'),
    Number(node.nodeId === survey.leader),
  ]);
  return voteChange(from, undefined, reason);
}

function troubleOf(node: SurveyedNode): string {
  if (isOverdue(node)) return 'is unreachable';
  return hasFailed(node) ? 'cannot store or apply entries' : 'is stopping';
}

/** Whether a voter can go without a substitute, because `rest` has enough. */
function isSpare(from: PlacedNode, rest: readonly PlacedNode[], countMin: number): boolean {
  return (isReachable(from) ? rest.filter(isReachable) : rest).length >= countMin;
}

/** The standby that fits best beside these voters. */
function bestStandby(survey: VoterSurvey, rest: readonly SurveyedNode[]): SurveyedNode | undefined {
  const standbys = survey.nodes.filter(
    (node) =>
      node.role === 'learner' &&
      node.isWilling &&
      node.neededMachine === undefined &&
      node.isCaughtUp &&
      isAvailable(node) &&
      !isDeparting(node) &&
      siblingsOf(node, rest).length === 0 &&
      canElect([...rest, node]),
  );
  return lowestRanked(standbys, (node) => [
    ...flawsOf(survey, [...rest, node]),
    Number(node.state !== 'healthy'),
    -node.electionPriority,
  ]);
}

/**
 * Exchanges a voter for a standby that fits better, as when a zone has got a node again. Each such
 * change lowers `flawsOf`, so they come to an end.
 */
function betterSpread(
  survey: VoterSurvey,
  voters: readonly SurveyedNode[],
): VoteChange | undefined {
  const present = { from: undefined, to: undefined, flaws: flawsOf(survey, voters) };
  if (present.flaws.every((count) => count === 0)) return undefined;
  const exchanges = voters.flatMap((from) => {
    const rest = without(voters, from);
    const to = bestStandby(survey, rest);
    return to?.state === 'healthy' ? { from, to, flaws: flawsOf(survey, [...rest, to]) } : [];
  });
  const { from, to } = lowestRanked([present, ...exchanges], ({ flaws }) => flaws) ?? present;
  return to && voteChange(from, to, `${to.nodeId} fits the zones, hosts or labels better`);
}

/** What is wrong with a set of voters, the most important first; all 0 if nothing is. */
function flawsOf({ demands }: VoterSurvey, voters: readonly PlacedNode[]): number[] {
  const missingCount = ({ replicationFactor, labels }: Demand): number =>
    Math.max(0, (replicationFactor || 1) - voters.filter((node) => hasLabels(node, labels)).length);
  return [
    Number(!canElect(voters)),
    voters.length - onePerHost(voters).length,
    demands.reduce((sum, demand) => sum + missingCount(demand), 0),
    voters.reduce((sum, node) => sum + sameZoneCount(node, without(voters, node)), 0),
  ];
}

function voteChange(
  from: SurveyedNode | undefined,
  to: SurveyedNode | undefined,
  reason: string,
): VoteChange {
  const roles = new Map<NodeId, MemberRole>();
  if (to !== undefined) roles.set(to.nodeId, 'voter');
  if (from !== undefined) roles.set(from.nodeId, from.isLeaving ? 'none' : 'learner');
  return { from: from?.nodeId, to: to?.nodeId, roles, reason };
}

/**
 * Whether a new node must expect a change of partition 0: once it has caught up itself, and if the
 * voters that are unreachable or failing now stay so. Without a quorum in reach, it cannot rule one
 * out.
 */
export function expectsVoteChange(survey: VoterSurvey, newNodeId: NodeId): boolean {
  const nodes = survey.nodes.map((node): SurveyedNode => {
    if (node.nodeId === newNodeId) return { ...node, isCaughtUp: true };
    if (isFailing(node)) return { ...node, failingElections: Infinity };
    return isReachable(node) ? node : { ...node, absentElections: Infinity };
  });
  if (!hasReachableMajority(votersIn(survey))) return true;
  return nextVoteChange({ ...survey, nodes }) !== undefined;
}

/** The standby that would get a vote now if it had its `neededMachine`. */
export function refusedStandby(survey: VoterSurvey): SurveyedNode | undefined {
  const nodes = survey.nodes.map((node) =>
    node.neededMachine === undefined
      ? node
      : { ...node, neededMachine: undefined, isCaughtUp: true },
  );
  const { to } = nextVoteChange({ ...survey, nodes }) ?? {};
  return survey.nodes.find((node) => node.nodeId === to && node.neededMachine !== undefined);
}

/** Whether partition 0 will change once the standbys that run have joined and caught up. */
export function awaitsStandby(survey: VoterSurvey): boolean {
  const nodes = survey.nodes.map((node): SurveyedNode => {
    const isJoining = node.state === 'joining' && node.role !== 'voter';
    return { ...node, isCaughtUp: true, ...(isJoining && { state: 'healthy', role: 'learner' }) };
  });
  return nextVoteChange({ ...survey, nodes }) !== undefined;
}

/** The nodes with their roles in the cluster, as the other partitions are placed among them. */
export function placingNodes({ nodes, voters }: VoterSurvey, votes: Tally): Nodes {
  const voting = nodes.filter(({ nodeId }) => voters.includes(nodeId));
  const byHost = withHostRoles(nodes, voting);
  const placed = nodes.map((node, at): PlacedNode => {
    // A node that is away or has failed does not count as a voter for sharing a host with one.
    const { role } = isOverdue(node) || hasFailed(node) ? node : (byHost[at] ?? node);
    return { ...node, role, state: node.isStopping ? 'leaving' : node.state };
  });
  return { nodes: placed, votes };
}

/**
 * The next change that makes a partition follow the voters of the cluster; undefined if it does, or
 * cannot now. It is the balancer's repair, so the two do not undo each other's work.
 *
 * @param count `keptVoterCount`
 */
export function followingRoles(
  all: Nodes,
  partition: PlacedPartition & { readonly mayGrow: boolean },
  count: number,
): ReadonlyMap<NodeId, MemberRole> | undefined {
  const voters = votersOf(all.nodes, partition);
  const countMin = partition.replicationFactor || count;
  const hasFormerVoter = voters.some(({ role }) => role !== 'voter');
  if (!hasFormerVoter && !(partition.mayGrow && voters.length < countMin)) return undefined;
  const repair = hasReachableMajority(voters) ? voterRepair(all, partition) : undefined;
  const from = voters.find(({ nodeId }) => nodeId === repair?.from);
  if (repair === undefined || from === undefined) return repair?.roles;
  // Other exchanges are left to the balancer, which may be paused.
  if (!hasFormerVoter) return undefined;
  const keepsVoters = repair.to !== undefined || isSpare(from, without(voters, from), countMin);
  return keepsVoters ? repair.roles : undefined;
}

/**
 * The members to remove: those without a vote in any partition that have been away for
 * `removalElections`, or whose removal was interrupted.
 *
 * @param votes the votes in all partitions but partition 0
 */
export function dueRemovals(
  { nodes, voters }: VoterSurvey,
  votes: Tally,
  removalElections: number,
): NodeId[] {
  return nodes
    .filter(({ nodeId }) => !voters.includes(nodeId) && !votes.get(nodeId))
    .filter((node) => node.isLeaving || node.absentElections >= removalElections)
    .map(({ nodeId }) => nodeId);
}

function votersIn({ nodes, voters }: VoterSurvey): SurveyedNode[] {
  return nodes.filter(({ nodeId }) => voters.includes(nodeId));
}

function isReachable({ state }: PlacedNode): boolean {
  return state !== 'unreachable';
}

function isOverdue({ absentElections }: SurveyedNode): boolean {
  return absentElections >= replacedElections;
}

function isFailing({ failingElections }: SurveyedNode): boolean {
  return failingElections !== undefined;
}

function hasFailed({ failingElections = 0 }: SurveyedNode): boolean {
  return failingElections >= replacedElections;
}

function isDeparting({ isStopping, isLeaving }: SurveyedNode): boolean {
  return isStopping || isLeaving;
}

function without<Node>(nodes: readonly Node[], node: Node): Node[] {
  return nodes.filter((each) => each !== node);
}
