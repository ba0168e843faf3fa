// Plans how the balancer moves replicas and leaderships between nodes; pure functions. Moves are
// planned one at a time on a draft of the cluster, and are of two sorts:
//
// 1. Required moves come first. They take a leadership from a node that is slow or has a lower
//    priority, or repair a partition whose members break its placement rules (replication factor,
//    labels, hosts and zones).
// 2. The other moves even out the nodes by four measures, in this order of priority: load of
//    replicas, number of replicas, load of leaders, number of leaders. A partition's load is its
//    `loadLevel`, a whole number that is 0 for a quiet partition.
//
// For each measure, take the sum over all nodes of its square, which is lowest when the nodes are
// even. A move of the second sort lowers one such sum, and raises none of a higher priority. So
// planning terminates and never cycles (docs/internals/cluster.md#the-balancer).

import type { NodeId } from '../ports/node-id.ts';
import {
  afterMove,
  type Layout,
  type LedPartition,
  type Move,
  type MoveKind,
} from './balance-layout.ts';
import { siblingsOf } from './hosts.ts';
import type { MemberRole } from './member-plan.ts';
import {
  addTo,
  canElect,
  hasMachine,
  isAvailable,
  lowestRanked,
  mayVote,
  type Nodes,
  type PlacedNode,
  sameZoneCount,
  type Tally,
  tieBreaker,
} from './placement.ts';
import { learnerRepair, type Repair, voterRepair, votersOf } from './placement-repair.ts';

/** The share of a node's load by which it may exceed another's without any move. */
const loadTolerance = 0.1;

type Measure = 'load' | 'number';

/** The layout after the moves so far. */
interface LayoutDraft extends Nodes {
  readonly movable: Set<LedPartition>;
  /** The movable partitions that may break a rule. */
  readonly unchecked: Record<MoveKind, Set<LedPartition>>;
  /** Combinations of members and placement that need no repair. Many partitions share one. */
  readonly validCombinations: Set<string>;
  /** The four measures, each as an amount per node. */
  readonly tallies: Record<MoveKind, Record<Measure, Tally>>;
}

/** Two nodes that a kind of move could even out. */
interface Imbalance {
  readonly kind: MoveKind;
  readonly measure: Measure;
  readonly from: PlacedNode;
  readonly to: PlacedNode;
}

/** The next moves in their order, at most `countMax`. Empty if nothing can be improved. */
export function planBalance(layout: Layout, countMax: number): Move[] {
  const draft = draftOf(layout);
  const moves: Move[] = [];
  while (moves.length < countMax) {
    const move =
      firstRequiredMove(draft, 'leader') ??
      firstRequiredMove(draft, 'replica') ??
      evenOut(draft, 'replica', [...draft.movable]) ??
      evenOut(draft, 'leader', [...draft.movable]);
    if (move === undefined) break;
    moves.push(move);
    tallyPartition(draft, move.partition, -1);
    tallyPartition(draft, afterMove(move), 1);
  }
  return moves;
}

function draftOf({ nodes, partitions }: Layout): LayoutDraft {
  const votes: Tally = new Map();
  const draft: LayoutDraft = {
    nodes,
    votes,
    movable: new Set(),
    unchecked: { leader: new Set(), replica: new Set() },
    validCombinations: new Set(),
    tallies: {
      replica: { load: new Map(), number: votes },
      leader: { load: new Map(), number: new Map() },
    },
  };
  // Partitions with learners (unfinished moves) come first, because their copies go on anyway, and
  // must count against the bounds of their nodes. Then come those that lack the most voters.
  const gone = new Set(nodes.filter(({ isLost }) => isLost).map(({ nodeId }) => nodeId));
  const lack = ({ voters, replicationFactor }: LedPartition): number =>
    Math.max(0, replicationFactor - voters.filter((nodeId) => !gone.has(nodeId)).length);
  const byUrgency = partitions.toSorted(
    (a, b) =>
      b.learners.length - a.learners.length || lack(b) - lack(a) || b.loadLevel - a.loadLevel,
  );
  for (const partition of byUrgency) tallyPartition(draft, partition, 1);
  return draft;
}

/** Adds a partition to the draft (`sign` 1), or takes it out (-1). */
function tallyPartition(
  { tallies, movable, unchecked }: LayoutDraft,
  partition: LedPartition,
  sign: 1 | -1,
): void {
  for (const kind of ['replica', 'leader'] as const) {
    addTo(tallies[kind].number, holders(partition, kind), sign);
    if (partition.loadLevel > 0)
      addTo(tallies[kind].load, holders(partition, kind), sign * partition.loadLevel);
  }
  for (const set of [movable, unchecked.leader, unchecked.replica]) {
    if (sign < 0) set.delete(partition);
    else if (!partition.isFixed) set.add(partition);
  }
}

function holders({ voters, leader }: LedPartition, kind: MoveKind): readonly NodeId[] {
  return kind === 'replica' ? voters : [leader];
}

function firstRequiredMove(draft: LayoutDraft, kind: MoveKind): Move | undefined {
  for (const partition of draft.unchecked[kind]) {
    const move =
      kind === 'leader'
        ? requiredLeaderMove(draft, partition)
        : requiredReplicaMove(draft, partition);
    if (move !== undefined) return move;
    draft.unchecked[kind].delete(partition);
  }
  return undefined;
}

/** Takes the leadership from a node that is slow, or that should lead less than another voter. */
function requiredLeaderMove(draft: LayoutDraft, partition: LedPartition): Move | undefined {
  const voters = votersOf(draft.nodes, partition);
  const from = voters.find(({ nodeId }) => nodeId === partition.leader);
  if (from === undefined || !isAvailable(from) || partition.keepsLeader) return undefined;
  const better = voters.filter((node) => leadershipPriority(node) > leadershipPriority(from));
  const to = bestLeader(draft, partition, better);
  if (to === undefined) return undefined;
  const reason = `${from.nodeId} ${from.state === 'slow' ? 'is slow' : `has a lower election priority than ${to}`}`;
  return {
    kind: 'leader',
    partition,
    from: from.nodeId,
    to,
    roles: new Map(),
    leader: to,
    cause: 'rule',
    reason,
  };
}

/**
 * A node's effective election priority. The voters with the highest should lead; a node with 0 gets
 * no leadership.
 */
export function leadershipPriority({ state, electionPriority }: PlacedNode): number {
  return state === 'healthy' ? electionPriority : 0;
}

function bestLeader(
  draft: LayoutDraft,
  { loadLevel }: LedPartition,
  voters: readonly PlacedNode[],
): NodeId | undefined {
  const { load, number } = draft.tallies.leader;
  return lowestRanked(voters, (node) => [
    -leadershipPriority(node),
    Number(node.state === 'unreachable'),
    -node.electionPriority,
    loadLevel * amountOf(load, node),
    amountOf(number, node),
  ])?.nodeId;
}

function requiredReplicaMove(draft: LayoutDraft, partition: LedPartition): Move | undefined {
  const { voters, learners, replicationFactor, labels, machine } = partition;
  const shape = `${voters} ${learners} ${replicationFactor} ${labels} ${machine}`;
  if (draft.validCombinations.has(shape)) return undefined;
  const voterChange = voterRepair(draft, partition);
  if (voterChange !== undefined) return replicaMove(draft, partition, voterChange);
  const learnerChange = learnerRepair(draft, partition);
  if (learnerChange === undefined) {
    draft.validCombinations.add(shape);
    return undefined;
  }
  // A learner that is to be removed may be the target of an interrupted move. Before giving that
  // move up, check whether finishing it would improve the balance.
  const unfinishedTargets = draft.nodes.filter(({ nodeId }) => nodeId === learnerChange.from);
  return (
    evenOut(draft, 'replica', [partition], unfinishedTargets) ??
    replicaMove(draft, partition, learnerChange)
  );
}

function replicaMove(draft: LayoutDraft, partition: LedPartition, change: Repair): Move {
  const { leader } = partition;
  const move: Move = { ...change, kind: 'replica', partition, leader, cause: 'rule' };
  if (change.from !== leader) return move;
  const voters = votersOf(draft.nodes, afterMove(move));
  return { ...move, leader: bestLeader(draft, partition, voters) ?? leader };
}

/** Moves one of `partitions` from the fullest possible node to the emptiest possible one. */
function evenOut(
  draft: LayoutDraft,
  kind: MoveKind,
  partitions: readonly LedPartition[],
  targets: readonly PlacedNode[] = draft.nodes,
): Move | undefined {
  for (const measure of ['load', 'number'] as const) {
    const tally = draft.tallies[kind][measure];
    const gap = (a: PlacedNode, b: PlacedNode): number => amountOf(tally, a) - amountOf(tally, b);
    const receivers = targets.filter(({ state }) => state === 'healthy').sort(gap);
    for (const from of draft.nodes.filter(isAvailable).sort(gap).reverse()) {
      const emptier = receivers.filter((to) => gap(from, to) > 1);
      if (emptier.length === 0) break;
      const held = partitions.filter((each) => holders(each, kind).includes(from.nodeId));
      for (const to of emptier) {
        const move = bestMoveFor(draft, { kind, measure, from, to }, held);
        if (move !== undefined) return move;
      }
    }
  }
  return undefined;
}

function bestMoveFor(
  draft: LayoutDraft,
  imbalance: Imbalance,
  held: readonly LedPartition[],
): Move | undefined {
  const { kind, measure, from, to } = imbalance;
  const { load, number } = draft.tallies[kind];
  const loadGap = amountOf(load, from) - amountOf(load, to);
  const tolerated = loadTolerance * amountOf(load, from);
  // Moving a load of `loadLevel` changes the sum of squares by 2 × heat × (heat - loadGap). To even
  // out load, that must be clearly negative, and the most negative is best. To even out numbers, it
  // must not be positive, and the quietest partition is best.
  const helps = ({ loadLevel }: LedPartition): boolean =>
    measure === 'load'
      ? loadLevel > 0 && loadLevel < loadGap - tolerated
      : loadLevel === 0 || loadLevel <= loadGap;
  const position = draft.nodes.indexOf(to);
  const partition = lowestRanked(
    held.filter((each) => helps(each) && isAllowed(draft, imbalance, each)),
    ({ loadLevel, leader, partitionId }) => [
      measure === 'load' ? loadLevel * (loadLevel - loadGap) : loadLevel,
      Number(leader === from.nodeId),
      tieBreaker(partitionId, position),
    ],
  );
  if (partition === undefined) return undefined;
  const verb = kind === 'leader' ? 'leads' : 'holds';
  const reason =
    measure === 'load'
      ? `${to.nodeId} ${verb} ${Math.round((100 * loadGap) / amountOf(load, from))}% less load than ${from.nodeId}`
      : `${from.nodeId} ${verb} ${amountOf(number, from)} partitions, ${to.nodeId} ${verb} ${amountOf(number, to)}`;
  const change = { from: from.nodeId, to: to.nodeId, roles: new Map<NodeId, MemberRole>(), reason };
  if (kind === 'leader') return { ...change, kind, partition, leader: to.nodeId, cause: measure };
  change.roles.set(from.nodeId, 'none').set(to.nodeId, 'voter');
  return { ...replicaMove(draft, partition, change), cause: measure };
}

/** Whether the move obeys the placement rules, so that no required move would undo it. */
function isAllowed(
  { nodes }: LayoutDraft,
  { kind, from, to }: Imbalance,
  partition: LedPartition,
): boolean {
  if (partition.keepsLeader && from.nodeId === partition.leader) return false;
  // A partition does not return to a node that it has lately left because of load.
  if (partition.recentlyLeft.some((each) => each.kind === kind && each.nodeId === to.nodeId))
    return false;
  if (!hasMachine(to, partition)) return false;
  const isVoter = partition.voters.includes(to.nodeId);
  if (kind === 'leader')
    return isVoter && leadershipPriority(to) >= Math.max(1, leadershipPriority(from));
  if (isVoter || to.isPassedOver || !mayVote(to, partition)) return false;
  const others = votersOf(nodes, partition).filter((node) => node !== from);
  if (!others.every(isAvailable) || !canElect([to, ...others])) return false;
  // Siblings are nodes on the same host. Spreading the voters over hosts matters more than
  // spreading them over zones.
  if (siblingsOf(to, others).length > 0) return false;
  if (siblingsOf(from, others).length > 0) return true;
  return sameZoneCount(to, others) <= sameZoneCount(from, others);
}

function amountOf(tally: Tally, { nodeId }: PlacedNode): number {
  return tally.get(nodeId) ?? 0;
}
