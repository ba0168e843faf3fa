// Lets each start of a node run a release that is drawn at random. The code is the same, but its
// peers hear another generation, so the features of this release come and go, and a node that is
// too old is cut off.

import { oldestGeneration, ownGeneration } from '../../../base/release.ts';
import { levelOf } from '../../../node/peers/index.ts';
import type { Transport } from '../../../ports/transport.ts';
import { oneOf, randomStreamOf } from '../plan/options.ts';
import { areFaultsSuppressed, type NodeProcess, type World } from '../world.ts';

const generations = [oldestGeneration - 1, oldestGeneration, oldestGeneration, ownGeneration];

/** The transport of a process, and its hold: no release uses a feature that it lacks. */
export function releaseOptions(
  world: World,
  { host, number }: NodeProcess,
  transport: Transport,
): { readonly transport: Transport; readonly holdGeneration: number } {
  const random = randomStreamOf(world.settings.seed, `release of ${host.nodeId} ${number}`);
  const drawn = oneOf(random, generations);
  const able = Math.max(drawn, oldestGeneration);
  if (drawn === oldestGeneration) world.coverage.lastReleaseStarted += 1;
  if (drawn < oldestGeneration) world.coverage.tooOldStarted += 1;
  // Without faults the cluster must be whole, so a node that is too old then counts as upgraded.
  const generationNow = (): number => (areFaultsSuppressed(world) ? able : drawn);
  return { transport: gossiping(generationNow, transport), holdGeneration: able };
}

/** A transport whose gossip names another generation. */
export function gossiping(generationNow: () => number, transport: Transport): Transport {
  return {
    ...transport,
    send(peer, lane, { timestamp, items }, sent) {
      const level = levelOf(generationNow());
      const altered = items.map((item) =>
        item.kind === 'genesis'
          ? { ...item, level, clusterLevel: Math.min(item.clusterLevel ?? 0, level) }
          : item,
      );
      return transport.send(peer, lane, { timestamp, items: altered }, sent);
    },
  };
}
