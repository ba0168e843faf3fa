// The fault of a machine that answers its peers, but cannot store or apply entries. Sometimes it is
// repaired only once a standby has its votes, so that the run cannot end unless they move.

import { KommanderError } from '../../../base/errors.ts';
import type { Random } from '../../../base/random.ts';
import { stopPartition } from '../../../node/replica/failure.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { groupOf, isUnable } from '../checks/standbys.ts';
import { anyOf, oneOf } from '../plan/options.ts';
import { restartProcess } from '../processes/node-processes.ts';
import { fleetOf, type NodeProcess, openProcesses, type World } from '../world.ts';
import { keepsQuorumsWithout, machinesOf, when } from './machine-replacement.ts';

const dayMs = 86_400_000;

export function disableMachine(world: World, random: Random): void {
  const group = groupOf(world);
  const { nodeProcess } = anyOf(random, machinesOf(world)) ?? {};
  const partitionId = anyOf(
    random,
    [...fleetOf(world).configurations.keys()].filter((id) => id > 0),
  );
  if (group.isReplacing || nodeProcess?.layers === undefined || partitionId === undefined) return;
  const { host } = nodeProcess;
  if (!keepsQuorumsWithout(world, host)) return;
  const kind = oneOf(random, ['fullDisk', 'stoppedReplica', 'hungMachine', 'bugOnAll'] as const);
  world.log.record('disabled', { nodeId: host.nodeId, partitionId }, { kind });
  group.isReplacing = true;
  const victims = kind === 'bugOnAll' ? openProcesses(world) : [nodeProcess];
  if (kind === 'hungMachine') nodeProcess.stalls.set(partitionId, world.time.monotonicMs() + dayMs);
  else if (kind !== 'fullDisk') for (const each of victims) stopReplica(world, each, partitionId);
  const endMs = world.time.monotonicMs() + oneOf(random, [5, 20]) * world.settings.electionMs;
  const awaitsStandby = kind !== 'bugOnAll' && random.below(3) > 0;
  const isOver = (): boolean => {
    if (host.nodeProcess !== nodeProcess) return true;
    // The end of another fault may have made room.
    if (kind === 'fullDisk' && host.disk.state === 'good') host.disk.state = 'full';
    return world.time.monotonicMs() >= endMs && !(awaitsStandby && owesVote(world, nodeProcess));
  };
  when(world, isOver, () => {
    group.isReplacing = false;
    if (kind !== 'fullDisk') for (const each of victims) restartProcess(world, each, 'kill', 0);
    else if (host.disk.state === 'full') host.disk.state = 'good';
  });
}

function stopReplica(world: World, { clock, layers }: NodeProcess, partitionId: PartitionId): void {
  const error = new KommanderError('the simulated state machine has failed', {
    code: 'APPLY_FAILED',
    details: { partitionId },
  });
  groupOf(world).injectedStops.add(error);
  clock.input(() => {
    const partition = layers?.replicas.partitions.get(partitionId);
    if (layers && partition) stopPartition(layers.replicas, partition, error);
  });
}

/** Whether the node still has a vote that it cannot use, and that another machine could take. */
function owesVote(world: World, nodeProcess: NodeProcess): boolean {
  const { configurations } = fleetOf(world);
  const voterCount = configurations.get(0)?.lastNonJoint.voters.length ?? 0;
  if (machinesOf(world).length <= voterCount || !isUnable(nodeProcess)) return false;
  return [...configurations.values()].some(({ confState }) =>
    confState.voters.includes(nodeProcess.host.replicaId),
  );
}
