// Callers that do not wait for their answers. A stream is a quick series of operations at a leader,
// which makes it busy, and lets many appends precede one commit. Streams begin at the moments at
// which a shortcut could do harm (`FaultPoint`).

import type { Random } from '../../../base/random.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { oneOf, randomStreamOf } from '../plan/options.ts';
import { areFaultsSuppressed, leaderOf, type World } from '../world.ts';

/** Half of the seeds have streams. */
export function streamAtFaultPoints(world: World): void {
  const random = randomStreamOf(world.settings.seed, 'streams');
  if (random.below(2) === 0) return;
  let nextMs = 0;
  world.faultPointListeners.add((moment, partitionId) => {
    const nowMs = world.time.monotonicMs();
    if (moment === 'campaigning' || partitionId === 0 || areFaultsSuppressed(world)) return;
    if (nowMs < Math.max(nextMs, world.idleUntilMs) || random.below(2) === 0) return;
    nextMs = nowMs + world.settings.electionMs;
    startStream(world, random, partitionId);
  });
}

export function startStream(world: World, random: Random, partitionId: PartitionId): void {
  const gapMs = oneOf(random, [0.2, 1, 4]);
  const readPercent = oneOf(random, [0, 0, 50]);
  for (let count = oneOf(random, [8, 16, 48]); count > 0; count--) {
    world.time.setTimer(count * gapMs, () => {
      const nodeId = leaderOf(world, partitionId)?.host.nodeId;
      if (nodeId === undefined || world.isFinished) return;
      const isReading = random.below(100) < readPercent;
      world.startBurst({ random, partitionId, nodeId, isReading, countMax: 1 });
    });
  }
}
