// Spikes of load: for a while, writes for one partition come in waves, at one node or at several,
// whether or not the earlier ones are answered. The checks of the history then prove that a refused
// write has had no effect, and that every caller is answered.

import type { Random } from '../../../base/random.ts';
import { oneOf, randomStreamOf } from '../plan/options.ts';
import { areFaultsSuppressed, openProcesses, partitionIds, type World } from '../world.ts';

export function startSpikes(world: World): void {
  const { seed, durationMs } = world.settings;
  const random = randomStreamOf(seed, 'spikes');
  for (let atMs = random.below(2_000); atMs < durationMs; atMs += 500 + random.below(4_000))
    world.time.setTimer(atMs, () => startSpike(world, random));
}

function startSpike(world: World, random: Random): void {
  const partitionId = oneOf(random, partitionIds(world));
  const nodeIds = [...world.hosts.keys()];
  const homeIds = random.below(2) === 0 ? nodeIds : [oneOf(random, nodeIds)];
  const gapMs = oneOf(random, [2, 10, 40]);
  const countMax = oneOf(random, [2, 6]);
  for (let wave = oneOf(random, [4, 16]); wave > 0; wave--) {
    world.time.setTimer(wave * gapMs, () => {
      if (areFaultsSuppressed(world) || world.time.monotonicMs() < world.idleUntilMs) return;
      for (const { layers } of openProcesses(world)) {
        const admission = layers?.replicas.partitions.get(partitionId)?.proposals.admission;
        if (admission?.heldCount) world.coverage.writeHeld += 1;
        if (admission?.shedTimeoutMs) world.coverage.writeShed += 1;
      }
      const nodeId = oneOf(random, homeIds);
      world.startBurst({ random, partitionId, nodeId, isReading: false, countMax });
    });
  }
}
