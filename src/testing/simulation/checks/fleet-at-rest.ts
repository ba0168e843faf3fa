// The state that a fleet must reach after the faults: no node is joining or leaving, all nodes have
// one roster with the real endpoints, and every partition has the members that the operator wants.

import { isRemoved, type RosterMember } from '../../../cluster/roster.ts';
import { connectedPeers } from '../../../node/peers/table.ts';
import { membersOf } from '../../../raft/membership.ts';
import { fleetOf, openLives, seatOf, type World } from '../world.ts';

/** Describes the first thing that has not settled yet; undefined if all is at rest. */
export function fleetUnrest(world: World): string | undefined {
  const { roster, calls, configurations } = fleetOf(world);
  if (roster === undefined) return 'no cluster is formed';
  const lives = openLives(world);
  for (const { seat, host } of lives) {
    if (isRemoved(roster, seat.replicaId)) return `${seat.nodeId} was removed and still runs`;
    if (host?.cluster.roster.version !== roster.version)
      return `${seat.nodeId} has version ${host?.cluster.roster.version} of ${roster.version} of the roster`;
  }
  for (const member of roster.members) {
    const what = memberUnrest(world, member);
    if (what !== undefined) return `${member.nodeId} ${what}`;
  }
  for (const [partitionId, { confState }] of configurations) {
    const stray = membersOf(confState).find((id) =>
      lives.every(({ seat }) => seat.replicaId !== id),
    );
    if (stray !== undefined) return `no node has replica ${stray} of partition ${partitionId}`;
  }
  return calls.size > 0 ? 'a call of the operator has no answer' : undefined;
}

function memberUnrest(world: World, { nodeId, phase, endpoint }: RosterMember): string | undefined {
  const { wishes, configurations } = fleetOf(world);
  const seat = seatOf(world, nodeId);
  const wish = wishes.get(nodeId);
  if (wish?.order !== undefined || wish?.isContested === true)
    return `is still to become ${wish.role}`;
  if (phase !== 'member') return `is ${phase}`;
  if (endpoint !== seat.endpoint) return `is at ${seat.endpoint}, but listed at ${endpoint}`;
  if (
    seat.life?.host === undefined ||
    connectedPeers(seat.life.host.peers).length !== wishes.size - 1
  )
    return 'does not reach all members';
  for (const [partitionId, { confState }] of configurations) {
    const other = confState.learners.includes(seat.replicaId) ? 'learner' : 'none';
    const role = confState.voters.includes(seat.replicaId) ? 'voter' : other;
    // With placements, a node need not hold every partition.
    const isSpared =
      partitionId > 0 && world.ranges?.isPlaced && (role === 'none' || wish?.role === 'voter');
    if (role !== wish?.role && !isSpared)
      return `is ${role} in partition ${partitionId}, not ${wish?.role}`;
  }
  return undefined;
}
