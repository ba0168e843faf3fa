// The worst fault for leases: a leader is replaced as quickly as possible, and is the last node to
// learn of it.

import type { Random } from '../../../base/random.ts';
import { skipElectionTimeout } from '../../../raft/raft.ts';
import { oneOf } from '../plan/options.ts';
import { restartLife } from '../processes/lives.ts';
import { leaderOf, openLives, partitionIds, raftOf, type World } from '../world.ts';
import { disturbLinks, pairsBetween, someMs, transfer } from './interventions.ts';

export function desert(world: World, random: Random): void {
  const partitionId = oneOf(random, partitionIds(world));
  const leader = leaderOf(world, partitionId);
  const others = openLives(world).filter((life) => life !== leader);
  if (leader === undefined || others.length === 0) return;
  const { nodeId } = leader.seat;
  const pairs = pairsBetween(world, [nodeId]);
  const forMs = world.settings.electionMs + someMs(world, random);
  const way = oneOf(random, ['cut', 'pause', 'suspend', 'restart', 'transfer'] as const);
  world.log.note('deserted', { nodeId }, { partitionId, way });
  if (way === 'transfer') {
    const inbound = pairs.filter(([, to]) => to === nodeId);
    disturbLinks(world, inbound, 'silent', forMs);
    transfer(world, leader, { partitionId, to: oneOf(random, others).seat.nodeId });
    return;
  }
  disturbLinks(world, pairs, 'cut', forMs);
  if (way === 'restart') {
    for (const life of others) {
      restartLife(world, life, 'power', 0);
    }
    // One of the restarted nodes campaigns early, as a node with many partitions does after its
    // start.
    const { seat } = oneOf(random, others);
    world.time.setTimer(random.unit() * 0.2 * world.settings.electionMs, () => {
      const raft = raftOf(seat.life, partitionId);
      if (raft !== undefined) seat.life?.clock.input(() => skipElectionTimeout(raft));
    });
  } else if (way !== 'cut') {
    leader.clock.pause({ isSuspended: way === 'suspend' });
    world.time.setTimer(random.below(forMs), () => {
      world.touched.add(leader);
      leader.clock.resume();
    });
  }
}
