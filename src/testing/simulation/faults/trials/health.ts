// Which nodes count as healthy in a trial (a long simulated fault of one node, under which progress
// is checked). The definitions are narrow: a rule of progress applies only where nothing but the
// one sick node can explain a delay.

import type { Random } from '../../../../base/random.ts';
import type { NodeId } from '../../../../ports/transport.ts';
import { isMember } from '../../../../raft/membership.ts';
import { quorumSize } from '../../../../raft/quorum.ts';
import type { ReplicaId } from '../../../../raft/types.ts';
import { pause } from '../../clients/clients.ts';
import type { Trial } from '../../records/trial.ts';
import { type NodeProcess, openProcesses, partitionIds, type World } from '../../world.ts';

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

/** The running members that their peers can reach, and whose removal nobody has asked for. */
export function steadyProcesses(world: World): NodeProcess[] {
  const nowMs = world.time.monotonicMs();
  return openProcesses(world).filter(({ layers, host }) => {
    const wish = world.fleet?.wantedRoles.get(host.nodeId);
    const isStaying = world.fleet === undefined || wish?.mayBeRemoved === false;
    const isConnected = nowMs - host.endedAtMs >= reconnectionMs;
    return layers?.node.state === 'running' && isStaying && isConnected;
  });
}

/** Whether each member of every partition sees a quorum of steady processes without this node. */
export function hasQuorumsWithout(world: World, nodeId: NodeId): boolean {
  const healthy = steadyProcesses(world).filter(({ host }) => host.nodeId !== nodeId);
  const ids = new Set(healthy.map(({ host }) => host.replicaId));
  const isQuorum = (voters: readonly ReplicaId[]): boolean =>
    voters.length === 0 || voters.filter((id) => ids.has(id)).length >= quorumSize(voters.length);
  const processes = openProcesses(world);
  return [0, ...partitionIds(world)].every((partitionId) => {
    const replicas = processes.flatMap(
      ({ layers }) => layers?.replicas.partitions.get(partitionId)?.raft ?? [],
    );
    const [newest] = replicas.toSorted((a, b) => b.confIndex - a.confIndex);
    return replicas
      .filter(({ id }) => newest !== undefined && isMember(newest.confState, id))
      .every(({ confState }) => isQuorum(confState.voters) && isQuorum(confState.votersOutgoing));
  });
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
