// The zones and labels of simulated nodes, the placements that the operator asks for, and the check
// that the balancer has satisfied those placements after the faults.

import type { Random } from '../../../base/random.ts';
import type { MapEntry } from '../../../cluster/partition-map.ts';
import type { PlacementOptions } from '../../../node/shared/api/balance.ts';
import type { NodeOptions } from '../../../node/shared/api/options.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { oneOf, randomStreamOf } from '../plan/options.ts';
import { groupVoters } from '../records/machine-group.ts';
import { leaderOf, raftOf, rangesOf, type Unsettled, type World } from '../world.ts';

/** All nodes have this label, except the fourth. */
const label = 'fast';
/** Election timeouts without a move after which the balancer counts as resting. */
const restElections = 8;

/** The options of a node's site (zone and labels). They are the same at every start. */
export function siteOptions(
  world: World,
  nodeId: NodeId,
): Pick<NodeOptions, 'zone' | 'labels' | 'replicationFactor'> {
  if (world.ranges?.hasPlacements !== true) return {};
  const random = randomStreamOf(world.settings.seed, 'sites');
  const place = world.settings.nodeIds.indexOf(nodeId);
  const zoneCount = oneOf(random, [0, 2, 3]);
  const factorMax = world.settings.keepsVoters ? groupVoters : Infinity;
  return {
    ...(zoneCount === 0 ? {} : { zone: `zone-${place % zoneCount}` }),
    labels: place === 3 ? [] : [label],
    replicationFactor: Math.min(drawReplicationFactor(world, random), factorMax),
  };
}

export function drawReplicationFactor(world: World, random: Random): number {
  const { votersMin } = rangesOf(world);
  const widest = world.settings.profile.startsLarge ? votersMin + 2 : 0;
  return oneOf(random, [widest, votersMin, votersMin, votersMin + 1]);
}

export function drawPlacement(world: World, random: Random): PlacementOptions {
  const { hasPlacements, votersMin } = rangesOf(world);
  // With emptied disks, too few nodes might have the label to keep a quorum. In a run that changes
  // its nodes (`fleet`), the last node with the label could not be removed.
  const hasLabel = votersMin < 3 && world.fleet === undefined && random.below(3) === 0;
  if (!hasPlacements || random.below(3) === 0) return {};
  return {
    replicationFactor: drawReplicationFactor(world, random),
    labels: hasLabel ? [label] : [],
  };
}

/** What the balancer has not done yet, or undefined. */
export function unsettledPlacement(world: World): Unsettled | undefined {
  const { map, balancedAtMs } = rangesOf(world);
  if (map.policy.isBalancing !== true) return undefined;
  for (const entry of map.entries.values()) {
    const what = placementProblemOf(world, entry);
    if (what !== undefined) return { partitionId: entry.partitionId, what };
  }
  const restMs = world.time.monotonicMs() - balancedAtMs;
  if (restMs >= restElections * world.settings.electionMs) return undefined;
  return { partitionId: undefined, what: 'the balancer still makes moves' };
}

function placementProblemOf(
  world: World,
  { partitionId, placement }: MapEntry,
): string | undefined {
  const eligible = votersOf(world, 0).filter((nodeId) =>
    placement.labels.every((each) => siteOptions(world, nodeId).labels?.includes(each)),
  );
  const factor =
    (placement.replicationFactor ?? rangesOf(world).map.policy.replicationFactor) ||
    eligible.length;
  const voters = votersOf(world, partitionId);
  const zoneCount = (nodeIds: readonly NodeId[]): number =>
    new Set(nodeIds.map((nodeId) => siteOptions(world, nodeId).zone ?? nodeId)).size;
  // While too few nodes have the labels, voters without them may stay.
  const isMet =
    voters.filter((nodeId) => eligible.includes(nodeId)).length ===
      Math.min(factor, eligible.length) &&
    (voters.length <= factor || eligible.length === 0) &&
    zoneCount(voters) >= Math.min(factor, zoneCount(eligible));
  if (isMet) return undefined;
  return `the voters are ${voters.join(' ')}, not ${factor} of ${eligible.join(' ')} in the most zones`;
}

function votersOf(world: World, partitionId: PartitionId): NodeId[] {
  const raft = raftOf(leaderOf(world, partitionId), partitionId);
  return raft?.confState.voters.flatMap((id) => world.safety.nodeIdOf(id) ?? []) ?? [];
}
