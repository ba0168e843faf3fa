// The splits, merges and other changes of partitions that a simulated operator requests. Each
// change is one call through any node, based on the newest map. The call is not repeated, because
// the cluster must finish a begun change by itself.

import type { Random } from '../../../base/random.ts';
import { type HashRange, plainHashes } from '../../../cluster/hash-ranges.ts';
import type { MemberRole } from '../../../cluster/member-plan.ts';
import type { WaitOptions } from '../../../node/shared/api/calls.ts';
import type { KommanderNode } from '../../../node/shared/api/node.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { drawPlacement, drawReplicationFactor } from '../checks/placement.ts';
import { anyOf, oneOf } from '../plan/options.ts';
import { keylessIds } from '../records/ranges.ts';
import { checkIsKommanderError, isFixed, openProcesses, rangesOf, type World } from '../world.ts';

/** More partitions would cost steps, and each would see fewer changes. */
const rangesMax = 6;
const keylessMax = 2;

export function splitRange(world: World, random: Random): void {
  const ranges = changingRanges(world);
  if (
    ranges.length >=
    Math.max(rangesMax, (rangesOf(world).names ? 2 : 1) * world.settings.partitions + 1)
  )
    return mergeRanges(world, random);
  const { partitionId, ...range } = oneOf(random, ranges);
  const { fromHash, endHash } = plainHashes(range);
  const at = fromHash + Math.floor(random.unit() * (endHash - fromHash));
  const where = random.below(2) === 0 ? { at } : {};
  callAsOperator(world, random, `split ${partitionId}`, (node, limits) =>
    node.splitPartition(partitionId, { ...limits, ...where }),
  );
}

export function mergeRanges(world: World, random: Random): void {
  const ranges = changingRanges(world);
  if (ranges.length === 1) return splitRange(world, random);
  const at = random.below(ranges.length - 1);
  const pair = ranges.slice(at, at + 2).map(({ partitionId }) => partitionId);
  const [targetId = 0, sourceId = 0] = random.below(2) === 0 ? pair : pair.reverse();
  callAsOperator(world, random, `merge ${sourceId} to ${targetId}`, (node, limits) =>
    node.mergePartitions(targetId, sourceId, limits),
  );
}

/**
 * Fixed partitions (never split or merged) have the lowest hashes, so the other ranges, which are
 * returned here, are contiguous.
 */
function changingRanges(world: World): HashRange[] {
  return rangesOf(world).map.ranges.filter(({ partitionId }) => !isFixed(world, partitionId));
}

export function createOrRemove(world: World, random: Random): void {
  const partitionId = keylessIds(rangesOf(world))[random.below(keylessMax)];
  if (partitionId === undefined)
    return callAsOperator(world, random, 'create', (node, limits) =>
      node.createPartition({ ...limits, ...drawPlacement(world, random) }),
    );
  callAsOperator(world, random, `remove ${partitionId}`, (node, limits) =>
    node.removePartition(partitionId, limits),
  );
}

/** Changes the placement of a partition, or for partition 0 the settings of the cluster. */
export function place(world: World, random: Random, partitionId: PartitionId): void {
  if (!rangesOf(world).hasPlacements) return;
  const wanted =
    partitionId === 0
      ? { replicationFactor: drawReplicationFactor(world, random), paused: random.below(4) === 0 }
      : drawPlacement(world, random);
  callAsOperator(world, random, `place ${partitionId} ${JSON.stringify(wanted)}`, (node, limits) =>
    partitionId === 0
      ? node.setBalance(wanted, limits)
      : node.setPlacement(partitionId, wanted, limits),
  );
}

/** Gives a partition other members, even during a split or merge. */
export function moveReplicas(world: World, random: Random, partitionId: PartitionId): void {
  // In a run whose nodes join and leave, only `fleet-operator.ts` decides the roles.
  if (world.fleet !== undefined) return place(world, random, partitionId);
  const remaining = [...world.settings.nodeIds];
  const voterCount = rangesOf(world).votersMin + random.below(2);
  const wanted: Record<string, MemberRole> = {};
  for (let count = 0; remaining.length > 0; count++) {
    const [nodeId = ''] = remaining.splice(random.below(remaining.length), 1);
    wanted[nodeId] =
      count < voterCount ? 'voter' : oneOf(random, ['none', 'none', 'none', 'learner'] as const);
  }
  callAsOperator(world, random, `move ${partitionId} ${JSON.stringify(wanted)}`, (node, limits) =>
    node.setMembers(wanted, { ...limits, partitions: [partitionId] }),
  );
}

/** Makes a call of the operator through any node. */
function callAsOperator(
  world: World,
  random: Random,
  what: string,
  call: (node: KommanderNode, limits: WaitOptions) => Promise<unknown>,
): void {
  const ranges = rangesOf(world);
  const nodeProcess = anyOf(random, openProcesses(world));
  const node = nodeProcess?.node;
  if (nodeProcess === undefined || node === undefined) return;
  const timeoutMs = oneOf(random, [1, 5, 20]) * world.settings.electionMs;
  const where = { nodeId: node.nodeId };
  const { promise: answer, resolve } = Promise.withResolvers<string>();
  world.log.record('call', where, { what });
  ranges.callCount += 1;
  nodeProcess.clock.input(() => {
    call(node, { timeoutMs }).then(
      () => resolve('done'),
      (error: unknown) => {
        checkIsKommanderError(world, error);
        resolve(String(error));
      },
    );
  });
  void Promise.race([answer, nodeProcess.end]).then((outcome) => {
    ranges.callCount -= 1;
    world.log.record('call-ended', where, { what, outcome });
  });
}
