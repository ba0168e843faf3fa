// Plans how partitions get the wanted members (dissertation 4.2.1, 4.3); pure functions. A new
// voter is a learner first, and gets its vote when it has caught up. The voter that it replaces
// loses its vote in the same step, so the number of voters never falls below both the old and the
// wanted number. A plan has no memory: after an interruption, the next plan starts from the present
// members.
//
// A voter that has lost its disk is readmitted as a learner, and gets its vote back when it has
// caught up. Until then it is `returning`. No step gives a host a second voter of a partition,
// because both would fail together; "siblings" are nodes on the same host.

import { assert } from '../base/assert.ts';
import { KommanderError } from '../base/errors.ts';
import type { memberRoles } from '../base/node-limits.ts';
import type { MembershipChange } from '../ports/calls.ts';
import type { NodeId } from '../ports/node-id.ts';
import type { PartitionId } from '../ports/wal.ts';
import { quorumSize } from '../raft/quorum.ts';
import { type Site, siblingIds } from './hosts.ts';

/**
 * A node's part in one partition. A `voter` counts for the quorum, a `learner` gets the log but has
 * no vote, and `none` is no member of it.
 */
export type MemberRole = (typeof memberRoles)[number];

/** The members of a partition. */
export interface PartitionMembers {
  readonly partitionId: PartitionId;
  /** Ascending. */
  readonly voters: readonly NodeId[];
  /** Ascending. */
  readonly learners: readonly NodeId[];
  /** A change is under way; `voters` and `learners` are those after it. */
  readonly isJoint: boolean;
  /** The nodes whose readmission to the partition is unfinished; may be absent if none. */
  readonly readmitting?: readonly NodeId[];
}

/** The members with which a plan begins. */
export interface PresentMembers extends PartitionMembers {
  /**
   * Former voters that a readmission (a return with an empty disk) has made learners until they
   * have caught up.
   */
  readonly returning?: readonly NodeId[];
}

/** The members once all readmissions are complete. Any choice of voters must be based on these. */
export function lastingMembers({
  voters,
  learners,
  returning = noNodes,
}: Omit<PresentMembers, 'partitionId' | 'isJoint'>): Pick<PartitionMembers, 'voters' | 'learners'> {
  return {
    voters: [...voters, ...returning].sort(),
    learners: learners.filter((nodeId) => !returning.includes(nodeId)),
  };
}

/** One change of a partition's members. */
export interface MemberStep {
  readonly partitionId: PartitionId;
  readonly changes: readonly MembershipChange[];
  /** The learners that have to catch up first. */
  readonly waitsFor: readonly NodeId[];
  /** The members after the step, ascending. */
  readonly voters: readonly NodeId[];
  readonly learners: readonly NodeId[];
}

/** The wanted roles, and what the plan needs to know about the nodes. */
export interface MemberWishes {
  /** Nodes that are not named keep their roles. */
  readonly wantedRoles: ReadonlyMap<NodeId, MemberRole>;
  /** Whether a node is connected. */
  readonly isReachable: (nodeId: NodeId) => boolean;
  /** Whether a learner of the partition has the entries that its leader has committed. */
  readonly isCaughtUp: (partitionId: PartitionId, nodeId: NodeId) => boolean;
  /** Tells which nodes share a host. */
  readonly sites?: readonly Site[];
}

/**
 * The most steps that one partition needs: add learners, promote the connected ones, promote the
 * rest, remove the last old voter. Each move within a host is one more.
 */
const partitionStepsMax = 4;

/**
 * All steps from the present members to the wanted ones, in their order: partition by partition,
 * the system partition last. Empty when there is nothing to do.
 *
 * @throws MEMBERSHIP_REFUSED a partition would have no voter or another voter on one host, or no
 *   majority of its new voters is reachable
 */
export function planMembers(
  partitions: readonly PresentMembers[],
  wishes: MemberWishes,
): MemberStep[] {
  const rank = ({ partitionId }: PartitionMembers): number => partitionId || Infinity;
  return [...partitions]
    .sort((a, b) => (rank(a) < rank(b) ? -1 : 1))
    .flatMap((present) => stepsOf(present, wishes));
}

function stepsOf(present: PresentMembers, wishes: MemberWishes): MemberStep[] {
  const steps: MemberStep[] = [];
  let members = present;
  let step = nextMemberStep(members, wishes);
  while (step !== undefined) {
    assert(steps.length < partitionStepsMax + present.voters.length, 'a plan comes to its end');
    steps.push(step);
    const { voters, learners, changes } = step;
    const returning = (members.returning ?? noNodes).filter((nodeId) =>
      changes.every((each) => each.nodeId !== nodeId),
    );
    members = { ...members, voters, learners, returning };
    step = nextMemberStep(members, wishes);
  }
  const problem = steps.length === 0 ? undefined : missingMajority(members.voters, wishes);
  if (problem !== undefined) throw membersRefused(present.partitionId, problem);
  return steps;
}

/**
 * The next step of one partition; undefined when its members are the wanted ones. It may be made
 * when nobody is left in `waitsFor` and no other change is under way.
 *
 * @throws MEMBERSHIP_REFUSED the partition would have no voter, or another voter on one host
 */
export function nextMemberStep(
  present: PresentMembers,
  wishes: MemberWishes,
): MemberStep | undefined {
  const { voters, learners, returning = noNodes } = present;
  const wanted = wantedMembers(present, wishes);
  const joining = wanted.voters.filter((nodeId) => !voters.includes(nodeId));
  const leaving = voters.filter((nodeId) => !wanted.voters.includes(nodeId));
  const learnerChanges = [
    ...[...joining, ...wanted.learners]
      .filter((nodeId) => !voters.includes(nodeId) && !learners.includes(nodeId))
      .map((nodeId) => change('addLearner', nodeId)),
    ...learners
      .filter((nodeId) => !returning.includes(nodeId))
      .filter((nodeId) => !wanted.voters.includes(nodeId) && !wanted.learners.includes(nodeId))
      .map((nodeId) => change('remove', nodeId)),
  ];
  const leave = (nodeId: NodeId): MembershipChange =>
    change(wanted.learners.includes(nodeId) ? 'addLearner' : 'remove', nodeId);
  if (joining.length === 0) {
    // All wanted voters have their votes, so the unwanted ones can go. A returning voter for which
    // the caller wants another role is also changed only now, when its substitute has a vote.
    const dismissed = returning.filter((nodeId) => wishes.wantedRoles.has(nodeId));
    return stepOf(present, [...learnerChanges, ...[...leaving, ...dismissed].map(leave)], noNodes);
  }
  if (learnerChanges.length > 0) return stepOf(present, learnerChanges, noNodes);
  const promoted = nextVoters(present, joining, wishes);
  const isBehind = (nodeId: NodeId): boolean => !wishes.isCaughtUp(present.partitionId, nodeId);
  // A vote that moves within a host does so in a step of its own, so that the host never has two.
  for (const nodeId of voters.length > 1 ? promoted : noNodes) {
    const [sibling] = siblingIds(wishes.sites ?? [], nodeId, leaving);
    if (sibling !== undefined)
      return stepOf(
        present,
        [change('addVoter', nodeId), leave(sibling)],
        [nodeId].filter(isBehind),
      );
  }
  // While some new voters are still learners, each promoted one replaces one old voter. Unreachable
  // voters go first.
  const isLast = promoted.length === joining.length;
  const newCount = promoted.filter((nodeId) => !returning.includes(nodeId)).length;
  // One voter always stays for a step, so that the leader has a successor before it loses its vote.
  const replacedCount = Math.min(isLast ? leaving.length : newCount, voters.length - 1);
  const replaced = [
    ...leaving.filter((nodeId) => !wishes.isReachable(nodeId)),
    ...leaving.filter(wishes.isReachable),
  ].slice(0, replacedCount);
  return stepOf(
    present,
    [...promoted.map((nodeId) => change('addVoter', nodeId)), ...replaced.map(leave)],
    promoted.filter(isBehind),
  );
}

const noNodes: readonly NodeId[] = [];

/**
 * The learners that get a vote next, together: those that have caught up or soon can. Slower
 * learners do not hold them up, and are promoted last.
 */
function nextVoters(
  { partitionId }: PartitionMembers,
  joining: readonly NodeId[],
  { isCaughtUp, isReachable }: MemberWishes,
): readonly NodeId[] {
  const soon = joining.filter((nodeId) => isReachable(nodeId) || isCaughtUp(partitionId, nodeId));
  return soon.length > 0 ? soon : joining;
}

/** The partition's members when all wishes are fulfilled. @throws MEMBERSHIP_REFUSED */
function wantedMembers(
  { partitionId, voters, learners, returning = noNodes }: PresentMembers,
  { wantedRoles, isReachable, sites = [] }: MemberWishes,
): { readonly voters: readonly NodeId[]; readonly learners: readonly NodeId[] } {
  const having = (role: MemberRole, present: readonly NodeId[]): NodeId[] => {
    const kept = present.filter((nodeId) => !wantedRoles.has(nodeId));
    return [
      ...kept,
      ...[...wantedRoles.keys()].filter((nodeId) => wantedRoles.get(nodeId) === role),
    ].sort();
  };
  const members = { voters: having('voter', voters), learners: having('learner', learners) };
  const votersBefore = [...voters, ...returning];
  const votersAfter = [
    ...members.voters,
    ...returning.filter((nodeId) => !wantedRoles.has(nodeId)),
  ];
  for (const nodeId of members.voters.filter((each) => !votersBefore.includes(each))) {
    // A new voter must be the only one on its host. If the host has several voters already, it may
    // replace one of them.
    const siblings = siblingIds(sites, nodeId, votersAfter);
    if (siblings.length < Math.max(1, siblingIds(sites, nodeId, votersBefore).length)) continue;
    throw membersRefused(
      partitionId,
      `${nodeId} shares its host with the voter ${siblings.join(', ')}; choose a node on another host, or take that vote away in the same call`,
    );
  }
  const losesWorkingVoter =
    members.voters.length < voters.length &&
    voters.some((nodeId) => isReachable(nodeId) && !members.voters.includes(nodeId));
  // Before a reachable voter is dropped, the voters that are being readmitted get their votes back,
  // because the caller counts on them.
  const awaited = losesWorkingVoter
    ? returning.filter((nodeId) => !wantedRoles.has(nodeId))
    : noNodes;
  if (members.voters.length > 0) return lastingMembers({ ...members, returning: awaited });
  throw membersRefused(
    partitionId,
    `no voter would remain: its voters are ${voters.join(', ')}; make another node a voter in the same call`,
  );
}

/** Explains why these voters lack a reachable majority; undefined if they have one. */
export function missingMajority(
  voters: readonly NodeId[],
  { isReachable }: Pick<MemberWishes, 'isReachable'>,
): string | undefined {
  const missing = voters.filter((nodeId) => !isReachable(nodeId));
  const neededCount = quorumSize(voters.length);
  if (voters.length - missing.length >= neededCount) return undefined;
  return `of its new voters ${voters.join(', ')}, ${neededCount} must be reachable, but ${missing.join(', ')} ${missing.length === 1 ? 'is' : 'are'} not; start them, or choose others`;
}

function stepOf(
  present: PartitionMembers,
  changes: readonly MembershipChange[],
  waitsFor: readonly NodeId[],
): MemberStep | undefined {
  if (changes.length === 0) return undefined;
  const unchanged = (nodeId: NodeId): boolean => changes.every((each) => each.nodeId !== nodeId);
  const after = (kind: MembershipChange['kind'], members: readonly NodeId[]): NodeId[] => {
    const changed = changes.filter((each) => each.kind === kind).map(({ nodeId }) => nodeId);
    return [...members.filter(unchanged), ...changed].sort();
  };
  const voters = after('addVoter', present.voters);
  const learners = after('addLearner', present.learners);
  assert(voters.length > 0, 'every step leaves a voter');
  return { partitionId: present.partitionId, changes, waitsFor, voters, learners };
}

function change(kind: MembershipChange['kind'], nodeId: NodeId): MembershipChange {
  return { kind, nodeId };
}

export function membersRefused(partitionId: PartitionId, reason: string): KommanderError {
  return new KommanderError(`the members of partition ${partitionId} were not changed: ${reason}`, {
    code: 'MEMBERSHIP_REFUSED',
    details: { partitionId, reason },
  });
}
