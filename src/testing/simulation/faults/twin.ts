// A simulated fault: a second cluster that was formed from the same list of members, and so has the
// same id. Some attempts of either cluster to connect reach the other, as when addresses are
// reused. The usual checks then prove that no node has stopped or taken a foreign entry.

import { isKommanderError } from '../../../base/errors.ts';
import { sleep } from '../../../base/sleep.ts';
import { staticDiscovery } from '../../../discovery/static.ts';
import type { Transport } from '../../../ports/transport.ts';
import { memoryWal } from '../../../wal/memory.ts';
import { openNode } from '../../../whole-node/node.ts';
import { oneOf, randomStreamOf } from '../plan/options.ts';
import type { SimulatedNetwork } from '../platform/network.ts';
import { processClock } from '../platform/process-clock.ts';
import { areFaultsSuppressed, failRun, type Host, type World } from '../world.ts';

export function startTwin(world: World): void {
  const random = randomStreamOf(world.settings.seed, 'twin');
  const network = world.network.addTwin(() => !areFaultsSuppressed(world) && random.below(3) === 0);
  const hidesDirectories = random.below(2) === 0;
  for (const host of world.hosts.values())
    runNode(world, network, host, hidesDirectories).catch(failRun(world));
}

/** Writes and hands over until the faults end, so that the twin has long logs and late terms. */
async function runNode(
  world: World,
  network: SimulatedNetwork,
  { nodeId, endpoint }: Host,
  hidesDirectories: boolean,
): Promise<void> {
  const { time, members, settings } = world;
  const random = randomStreamOf(settings.seed, `twin ${nodeId}`);
  const clock = processClock({ time, onActivity: () => {}, wallOffsetMs: 0, rate: 1 });
  const transport = network.transport(nodeId, clock);
  time.setTimer(settings.durationMs, () => {
    clock.kill();
    network.onProcessEnd(nodeId, 'kill');
  });
  const node = await openNode({
    nodeId,
    listen: endpoint,
    members,
    discovery: staticDiscovery(members),
    partitions: settings.partitions,
    wal: memoryWal(),
    transport: hidesDirectories ? withoutDirectories(transport) : transport,
    clock,
    seed: random.below(0x7fff_ffff),
  });
  while (!clock.isDead) {
    await sleep(clock, random.below(1_000));
    // Only a new connection can reach the other cluster.
    const peer = oneOf(random, settings.nodeIds);
    for (const state of ['cut', 'up'] as const) network.setLink(nodeId, peer, state);
    if (!node.isLeader(1)) continue;
    try {
      await node.replicate(1, 'twin', 'an entry of the other cluster');
      await node.transferLeadership(1, peer);
    } catch (error) {
      if (!isKommanderError(error)) throw error;
    }
  }
}

/** Shakes hands as a user's own transport does, which neither names nor checks directories. */
export function withoutDirectories(transport: Transport): Transport {
  return {
    ...transport,
    open: (context) => transport.open({ ...context, _directories: undefined }),
  };
}
