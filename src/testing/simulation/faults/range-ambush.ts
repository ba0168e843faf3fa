// The fault `ambush`: it starts a split, merge or move of replicas, waits for one chosen stage of
// it (a "moment", see `rangeMoments` in `world.ts`), and injects a random fault there. These stages
// last a few milliseconds, so faults at planned times would rarely hit them. The same goes for
// the write of a large session table, which a quarter of the ambushes take for their moment too.

import type { Random } from '../../../base/random.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { oneOf } from '../plan/options.ts';
import type { CrashKind } from '../platform/disk.ts';
import { endProcess, startLater, wipeHost } from '../processes/node-processes.ts';
import {
  areFaultsSuppressed,
  type Host,
  hostOf,
  leaderOf,
  type MomentListener,
  rangeMoments,
  type World,
} from '../world.ts';
import {
  askForCheckpoint,
  drawDurationMs,
  fillDisk,
  separate,
  somePartition,
  stallMachine,
  transfer,
} from './interventions.ts';
import { mergeRanges, moveReplicas, splitRange } from './range-changes.ts';
import { isExpendable } from './rot.ts';

interface AmbushTarget {
  readonly random: Random;
  readonly host: Host;
  readonly partitionId: PartitionId;
}

/** Election timeouts for which the ambush waits for its moment. */
const momentElections = 12;

export function ambush(world: World, random: Random): void {
  const awaited = oneOf(random, rangeMoments);
  let skipCount = random.below(awaited === 'released' ? 1 : 4);
  const awaitsSessions = skipCount === 3;
  const listener: MomentListener = (moment, partitionId, nodeId) => {
    const isAtOnce = awaitsSessions && moment === 'storingSessions';
    if (!isAtOnce && (moment !== awaited || skipCount-- > 0)) return;
    world.faultPointListeners.delete(listener);
    world.time.setTimer(isAtOnce ? 0 : random.unit() * oneOf(random, [0, 3, 30]), () => {
      if (areFaultsSuppressed(world)) return;
      const [name, strike] = oneOf(random, Object.entries(ambushFaults));
      world.log.record('ambush', { nodeId }, { moment, of: partitionId, name });
      world.coverage.ambushed += 1;
      strike(world, { random, host: hostOf(world, nodeId), partitionId });
    });
  };
  world.faultPointListeners.add(listener);
  world.time.setTimer(momentElections * world.settings.electionMs, () =>
    world.faultPointListeners.delete(listener),
  );
  if (awaited === 'released') moveReplicas(world, random, somePartition(world, random));
  else if (awaited === 'sealed' || random.below(2) === 0) mergeRanges(world, random);
  else splitRange(world, random);
}

const ambushFaults: Readonly<Record<string, (world: World, target: AmbushTarget) => void>> = {
  kill: (world, target) => crash(world, target, 'kill'),
  power: (world, target) => crash(world, target, 'power'),
  blackout(world, target) {
    for (const host of world.hosts.values()) crash(world, { ...target, host }, 'power');
  },
  wipe(world, target) {
    if (world.fleet !== undefined || !isExpendable(world, target.host)) return;
    crash(world, target, 'power');
    wipeHost(world, target.host, target.random);
  },
  stall: (world, { random, host, partitionId }) => stallMachine(world, random, host, partitionId),
  isolate: (world, { random, host }) => separate(world, random, [host.nodeId]),
  fullDisk: (world, { random, host }) => fillDisk(world, random, host),
  move: (world, { random, partitionId }) => moveReplicas(world, random, partitionId),
  checkpoint(world, { partitionId }) {
    const leader = leaderOf(world, partitionId);
    if (leader !== undefined) askForCheckpoint(world, leader, partitionId);
  },
  transfer(world, { random, partitionId }) {
    const leader = leaderOf(world, partitionId);
    const to = oneOf(random, world.settings.nodeIds);
    if (leader !== undefined) transfer(world, leader, { partitionId, to });
    world.startBurst({ random, partitionId, nodeId: to, isReading: false, countMax: 5 });
  },
  rush(world, { random, partitionId, host: { nodeId } }) {
    for (const isReading of [false, true])
      world.startBurst({ random, partitionId, nodeId, isReading, countMax: 5 });
  },
};

function crash(world: World, { random, host }: AmbushTarget, kind: CrashKind): void {
  if (host.nodeProcess === undefined) return;
  endProcess(world, host.nodeProcess, kind);
  startLater(world, host, random.below(2) === 0 ? random.below(20) : drawDurationMs(world, random));
}
