// The simulator's check that a partition loses a voter only on request. A split, merge, move or
// readmission that takes a vote away breaks no rule of Raft, but the next lost disk may then cost
// the quorum permanently. The requests of the simulated operator are the `wantedRoles` in
// `records/fleet.ts`.

import { isFormerReplicaIdOf, isJoining } from '../../../cluster/roster.ts';
import type { Layers } from '../../../node/layers.ts';
import { takesCalls } from '../../../node/peers/calls.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { votersOf } from '../../../raft/membership.ts';
import { type ConfState, Role } from '../../../raft/types.ts';
import { ViolationError } from '../records/violation.ts';
import { fleetOf, openProcesses, type World } from '../world.ts';

/** Election timeouts for which a call that has ended may still have an effect. */
const lateEffectElections = 20;

/**
 * Records what may justify the loss of a vote: when each node was last not firmly wanted as a voter
 * (`unwantedAtMs`), and the fewest voters of each merge's target (`targetCounts`). Called regularly
 * and before membership changes.
 */
export function noteWishes(world: World): void {
  const { wantedRoles, unwantedAtMs, targetCounts, configurations } = fleetOf(world);
  // `noteSilence` normally runs after a step. A paused process makes no steps, but its calls still
  // time out, so it is checked here too.
  for (const { layers } of openProcesses(world))
    if (layers !== undefined) noteSilence(world, layers);
  for (const [nodeId, { role, order, isContested, mayBeRemoved }] of wantedRoles) {
    if (role !== 'voter' || order !== undefined || isContested || mayBeRemoved)
      unwantedAtMs.set(nodeId, world.time.monotonicMs());
  }
  for (const { kind, version, targetId } of world.ranges?.map.changes ?? []) {
    const target = configurations.get(targetId)?.lastNonJoint;
    if (kind !== 'merge' || target === undefined) continue;
    const count = votingNodes(world, target).size;
    targetCounts.set(version, Math.min(count, targetCounts.get(version) ?? count));
  }
}

/**
 * The balancer takes back the votes of a node that falls silent before its join is complete. Notes
 * such a node: the leader of partition 0 has no connection to it, or a call to it is about to run
 * out of time. Called after every step of `layers`.
 */
export function noteSilence(world: World, { peers, replicas, settings }: Layers): void {
  const { membership, configurations, unwantedAtMs } = fleetOf(world);
  if (replicas.partitions.get(0)?.raft.role !== Role.leader) return;
  for (const { nodeId, replicaId } of membership?.members.filter(isJoining) ?? []) {
    // Every join begins without a connection, which must not excuse what happens later.
    const hasVote = [...configurations.values()].some(({ confState }) =>
      votersOf(confState).includes(replicaId),
    );
    if (!hasVote || nodeId === settings.nodeId) continue;
    // The balancer waits one election timeout for a report.
    const soonMs = settings.clock.monotonicMs() + settings.electionMs / 2;
    const isOverdue = [...peers.calls.values()].some(
      ({ peer, wait }) => peer === nodeId && wait.deadlineMs <= soonMs,
    );
    if (isOverdue || !takesCalls(peers, nodeId)) unwantedAtMs.set(nodeId, world.time.monotonicMs());
  }
}

/** Compares two configurations that are not joint. @throws ViolationError */
export function checkVoterCount(
  world: World,
  partitionId: PartitionId,
  change: Readonly<Record<'before' | 'after', ConfState>>,
): void {
  const [before, after] = [votingNodes(world, change.before), votingNodes(world, change.after)];
  if (after.size >= before.size) return;
  const sinceMs = world.time.monotonicMs() - lateEffectElections * world.settings.electionMs;
  const { unwantedAtMs, wantedRoles } = fleetOf(world);
  const stillWantedVoters = [...before].filter(
    (nodeId) => wantedRoles.has(nodeId) && (unwantedAtMs.get(nodeId) ?? -Infinity) < sinceMs,
  );
  if (after.size >= Math.min(stillWantedVoters.length, fewestAskedFor(world, partitionId))) {
    world.coverage.votersLowered += 1;
    return;
  }
  throw new ViolationError(
    'A partition gets fewer voters only on request',
    `it went from ${[...before].join(' ')} to ${[...after].join(' ')}`,
    partitionId,
  );
}

/** The nodes that vote, and those that are learners only during their readmission. */
function votingNodes(world: World, { voters, learners }: ConfState): Set<NodeId> {
  const readmitted = learners.filter((id) =>
    learners.some((other) => isFormerReplicaIdOf(id, other)),
  );
  return new Set([...voters, ...readmitted].map((id) => world.safety.nodeIdOf(id) ?? `${id}`));
}

/**
 * The lowest replication factor that the partition has had, or the number of voters of a merge's
 * target, if that is lower.
 */
function fewestAskedFor(world: World, partitionId: PartitionId): number {
  if (world.ranges === undefined || partitionId === 0) return Infinity;
  const { maps, changes } = world.ranges;
  const factors = [...maps.values()].map(
    ({ entries, policy }) =>
      (entries.get(partitionId)?.placement.replicationFactor ?? policy.replicationFactor) ||
      Infinity,
  );
  const targets = [...changes.values()]
    .filter(({ sourceId }) => sourceId === partitionId)
    .map(({ version }) => fleetOf(world).targetCounts.get(version) ?? Infinity);
  return Math.min(...factors, ...targets);
}
