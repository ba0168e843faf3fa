// A fault that begins a change of the partitions, waits for one of its moments, and strikes there.
// These moments last a few milliseconds, so planned faults would rarely meet them.

import type { Random } from '../../../base/random.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { oneOf } from '../plan/options.ts';
import type { CrashKind } from '../platform/disk.ts';
import { beginLater, emptySeat, endLife } from '../processes/lives.ts';
import {
  isSpared,
  leaderOf,
  type MomentListener,
  rangeMoments,
  type Seat,
  seatOf,
  type World,
} from '../world.ts';
import {
  askForCheckpoint,
  fillDisk,
  separate,
  someMs,
  somePartition,
  stall,
  transfer,
} from './interventions.ts';
import { mergeRanges, moveReplicas, splitRange } from './range-changes.ts';
import { isExpendable } from './rot.ts';

interface AmbushTarget {
  readonly random: Random;
  readonly seat: Seat;
  readonly partitionId: PartitionId;
}

/** Election timeouts for which the ambush waits for its moment. */
const momentElections = 12;

export function ambush(world: World, random: Random): void {
  const awaited = oneOf(random, rangeMoments);
  let passCount = random.below(awaited === 'released' ? 1 : 4);
  const listener: MomentListener = (moment, partitionId, nodeId) => {
    if (moment !== awaited || passCount-- > 0) return;
    world.momentListeners.delete(listener);
    world.time.setTimer(random.unit() * oneOf(random, [0, 3, 30]), () => {
      if (isSpared(world)) return;
      const [name, strike] = oneOf(random, Object.entries(strikes));
      world.log.note('ambush', { nodeId }, { moment, of: partitionId, name });
      world.coverage.ambushed += 1;
      strike(world, { random, seat: seatOf(world, nodeId), partitionId });
    });
  };
  world.momentListeners.add(listener);
  world.time.setTimer(momentElections * world.settings.electionMs, () =>
    world.momentListeners.delete(listener),
  );
  if (awaited === 'released') moveReplicas(world, random, somePartition(world, random));
  else if (awaited === 'sealed' || random.below(2) === 0) mergeRanges(world, random);
  else splitRange(world, random);
}

const strikes: Readonly<Record<string, (world: World, scene: AmbushTarget) => void>> = {
  kill: (world, scene) => crash(world, scene, 'kill'),
  power: (world, scene) => crash(world, scene, 'power'),
  blackout(world, scene) {
    for (const seat of world.seats.values()) crash(world, { ...scene, seat }, 'power');
  },
  wipe(world, scene) {
    if (world.fleet !== undefined || !isExpendable(world, scene.seat)) return;
    crash(world, scene, 'power');
    emptySeat(world, scene.seat, scene.random);
  },
  stall: (world, { random, seat, partitionId }) => stall(world, random, seat, partitionId),
  isolate: (world, { random, seat }) => separate(world, random, [seat.nodeId]),
  fullDisk: (world, { random, seat }) => fillDisk(world, random, seat),
  move: (world, { random, partitionId }) => moveReplicas(world, random, partitionId),
  checkpoint(world, { partitionId }) {
    const leader = leaderOf(world, partitionId);
    if (leader !== undefined) askForCheckpoint(world, leader, partitionId);
  },
  transfer(world, { random, partitionId }) {
    const leader = leaderOf(world, partitionId);
    const to = oneOf(random, world.settings.nodeIds);
    if (leader !== undefined) transfer(world, leader, { partitionId, to });
    world.rush({ random, partitionId, nodeId: to, isReading: false, countMax: 5 });
  },
  rush(world, { random, partitionId, seat: { nodeId } }) {
    for (const isReading of [false, true])
      world.rush({ random, partitionId, nodeId, isReading, countMax: 5 });
  },
};

function crash(world: World, { random, seat }: AmbushTarget, kind: CrashKind): void {
  if (seat.life === undefined) return;
  endLife(world, seat.life, kind);
  beginLater(world, seat, random.below(2) === 0 ? random.below(20) : someMs(world, random));
}
