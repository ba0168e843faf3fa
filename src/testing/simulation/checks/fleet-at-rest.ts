// The convergence check for a fleet (a simulated cluster whose nodes join, leave and move). After
// the faults, no node is joining or leaving, all nodes have one roster (membership list) with the
// real endpoints, and every partition has the members that the simulated operator wants.

import { isRemoved, type RosterMember } from '../../../cluster/roster.ts';
import { connectedPeers } from '../../../node/peers/table.ts';
import { membersOf } from '../../../raft/membership.ts';
import { fleetOf, hostOf, openProcesses, type World } from '../world.ts';
import { unsettledGroup } from './standbys.ts';

/** Describes the first thing that has not settled yet; undefined if all is at rest. */
export function unsettledFleet(world: World): string | undefined {
  const { membership, calls, configurations } = fleetOf(world);
  if (membership === undefined) return 'no cluster is formed';
  const processes = openProcesses(world);
  for (const { host, layers } of processes) {
    if (isRemoved(membership, host.replicaId)) return `${host.nodeId} was removed and still runs`;
    if (layers?.cluster.roster.version !== membership.version)
      return `${host.nodeId} has version ${layers?.cluster.roster.version} of ${membership.version} of the roster`;
  }
  for (const member of membership.members) {
    const what = unsettledMember(world, member);
    if (what !== undefined) return `${member.nodeId} ${what}`;
  }
  for (const [partitionId, { confState }] of configurations) {
    const orphanedReplicaId = membersOf(confState).find((id) =>
      processes.every(({ host }) => host.replicaId !== id),
    );
    if (orphanedReplicaId !== undefined)
      return `no node has replica ${orphanedReplicaId} of partition ${partitionId}`;
  }
  if (world.settings.keepsVoters) return unsettledGroup(world);
  return calls.size > 0 ? 'a call of the operator has no answer' : undefined;
}

function unsettledMember(
  world: World,
  { nodeId, phase, endpoint }: RosterMember,
): string | undefined {
  const { wantedRoles, configurations } = fleetOf(world);
  const host = hostOf(world, nodeId);
  const wish = wantedRoles.get(nodeId);
  // `order`: a change is pending. `isContested`: a competing call may have overridden the role.
  if (wish?.order !== undefined || wish?.isContested === true)
    return `is still to become ${wish.role}`;
  if (phase !== 'member') return `is ${phase}`;
  if (endpoint !== host.endpoint) return `is at ${host.endpoint}, but listed at ${endpoint}`;
  if (
    host.nodeProcess?.layers === undefined ||
    connectedPeers(host.nodeProcess.layers.peers).length !== wantedRoles.size - 1
  )
    return 'does not reach all members';
  if (world.settings.keepsVoters) return undefined;
  for (const [partitionId, { confState }] of configurations) {
    const nonVotingRole = confState.learners.includes(host.replicaId) ? 'learner' : 'none';
    const role = confState.voters.includes(host.replicaId) ? 'voter' : nonVotingRole;
    // With placements, a node need not hold every partition.
    const mayDiffer =
      partitionId > 0 && world.ranges?.hasPlacements && (role === 'none' || wish?.role === 'voter');
    if (role !== wish?.role && !mayDiffer)
      return `is ${role} in partition ${partitionId}, not ${wish?.role}`;
  }
  return undefined;
}
