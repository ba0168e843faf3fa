// The fault `desert`, the worst case for leader leases: a leader is replaced as quickly as
// possible, and is the last node to learn of it.

import type { Random } from '../../../base/random.ts';
import { skipElectionTimeout } from '../../../raft/raft.ts';
import { oneOf } from '../plan/options.ts';
import { restartProcess } from '../processes/node-processes.ts';
import { leaderOf, openProcesses, partitionIds, raftOf, type World } from '../world.ts';
import { disturbLinks, drawDurationMs, pairsBetween, transfer } from './interventions.ts';

export function desert(world: World, random: Random): void {
  const partitionId = oneOf(random, partitionIds(world));
  const leader = leaderOf(world, partitionId);
  const others = openProcesses(world).filter((nodeProcess) => nodeProcess !== leader);
  if (leader === undefined || others.length === 0) return;
  const { nodeId } = leader.host;
  const pairs = pairsBetween(world, [nodeId]);
  const forMs = world.settings.electionMs + drawDurationMs(world, random);
  const way = oneOf(random, ['cut', 'pause', 'suspend', 'restart', 'transfer'] as const);
  world.log.record('deserted', { nodeId }, { partitionId, way });
  if (way === 'transfer') {
    const inbound = pairs.filter(([, to]) => to === nodeId);
    disturbLinks(world, inbound, 'silent', forMs);
    transfer(world, leader, { partitionId, to: oneOf(random, others).host.nodeId });
    return;
  }
  disturbLinks(world, pairs, 'cut', forMs);
  if (way === 'restart') {
    for (const nodeProcess of others) {
      restartProcess(world, nodeProcess, 'power', 0);
    }
    // One of the restarted nodes campaigns early, as a node with many partitions does after its
    // start.
    const { host } = oneOf(random, others);
    world.time.setTimer(random.unit() * 0.2 * world.settings.electionMs, () => {
      const raft = raftOf(host.nodeProcess, partitionId);
      if (raft !== undefined) host.nodeProcess?.clock.input(() => skipElectionTimeout(raft));
    });
  } else if (way !== 'cut') {
    leader.clock.pause({ isSuspended: way === 'suspend' });
    world.time.setTimer(random.below(forMs), () => {
      world.activeProcesses.add(leader);
      leader.clock.resume();
    });
  }
}
