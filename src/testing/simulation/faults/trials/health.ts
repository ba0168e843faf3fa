// Which nodes count as healthy in a trial (a long simulated fault of one node, under which progress
// is checked). The definitions are narrow: a rule of progress applies only where nothing but the
// one sick node can explain a delay.

import type { Random } from '../../../../base/random.ts';
import type { NodeId } from '../../../../ports/transport.ts';
import type { PartitionId } from '../../../../ports/wal.ts';
import { isMember } from '../../../../raft/membership.ts';
import { quorumSize } from '../../../../raft/quorum.ts';
import type { ReplicaId } from '../../../../raft/types.ts';
import { pause } from '../../clients/clients.ts';
import type { Trial } from '../../records/trial.ts';
import { type NodeProcess, openProcesses, partitionIds, raftOf, type World } from '../../world.ts';

/** The input of a trial's scenario. */
export interface TrialContext {
  readonly trial: Trial;
  readonly random: Random;
  /** The process that gets the fault. Every partition has a quorum without it. */
  readonly nodeProcess: NodeProcess;
}

/**
 * After a power failure, peers need this long to give up their connections to the former process
 * and make new ones.
 */
const reconnectionMs = 3_500;

/** The staying members that their peers have had time to reach. */
export function steadyProcesses(world: World): NodeProcess[] {
  const nowMs = world.time.monotonicMs();
  return stayingProcesses(world).filter(({ host }) => nowMs - host.endedAtMs >= reconnectionMs);
}

/** The running members whose removal nobody has asked for. */
export function stayingProcesses(world: World): NodeProcess[] {
  return openProcesses(world).filter(({ layers, host }) => {
    const wish = world.fleet?.wantedRoles.get(host.nodeId);
    const isStaying = world.fleet === undefined || wish?.mayBeRemoved === false;
    return layers?.node.state === 'running' && isStaying;
  });
}

/** Whether each member of every partition sees a quorum of steady processes without this node. */
export function hasQuorumsWithout(world: World, nodeId: NodeId): boolean {
  const healthy = steadyProcesses(world).filter(({ host }) => host.nodeId !== nodeId);
  return [0, ...partitionIds(world)].every((id) => hasQuorumAmong(world, healthy, id));
}

/** Whether each member of the partition sees a quorum among these processes. */
export function hasQuorumAmong(
  world: World,
  healthy: readonly NodeProcess[],
  partitionId: PartitionId,
): boolean {
  const ids = new Set(healthy.map(({ host }) => host.replicaId));
  const isQuorum = (voters: readonly ReplicaId[]): boolean =>
    voters.length === 0 || voters.filter((id) => ids.has(id)).length >= quorumSize(voters.length);
  // A replica that has left the partition has no voters.
  const replicas = openProcesses(world)
    .flatMap((each) => raftOf(each, partitionId) ?? [])
    .filter(({ confState }) => confState.voters.length > 0);
  const [newest] = replicas.toSorted((a, b) => b.confIndex - a.confIndex);
  if (newest === undefined) return false;
  return replicas
    .filter((raft) => raft === newest || isMember(newest.confState, raft.id))
    .every(({ confState }) => isQuorum(confState.voters) && isQuorum(confState.votersOutgoing));
}

/**
 * Checks `condition` four times per election timeout.
 * @returns whether it became true within `elections` and before the end of the trial
 */
export async function waitUntil(
  world: World,
  { trial, elections }: { readonly trial: Trial; readonly elections: number },
  condition: () => boolean,
): Promise<boolean> {
  for (let count = 0; count < 4 * elections && world.trial === trial; count++) {
    if (condition()) return true;
    await pause(world, world.settings.electionMs / 4);
  }
  return false;
}
