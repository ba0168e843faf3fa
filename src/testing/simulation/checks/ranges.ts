// The safety rules of a simulated run that splits and merges partitions: one partition map per
// version, one owner per key, and a state that follows its keys through every split and merge.

import { isDeepStrictEqual } from 'node:util';
import { partOf } from '../../../base/parts.ts';
import {
  brokenRangeRuleOf,
  changeAt,
  changeOf,
  isRetired,
  type PartitionMap,
} from '../../../cluster/partition-map.ts';
import { storedRangeVersion } from '../../../node/replica/ranges/fence.ts';
import { skipOfChange } from '../../../node/replica/skip-gate.ts';
import type { Partition } from '../../../node/replica/state/partition.ts';
import { descriptorOf, isBorrowed } from '../../../node/shared/formats/snapshot-descriptor.ts';
import type { CommittedEntry } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { nameOfHash, ownerOfHash } from '../records/names.ts';
import { ViolationError } from '../records/violation.ts';
import { announceFaultPoint, type NodeProcess, rangesOf, type World } from '../world.ts';
import type { Count } from './tally.ts';

/** Maps are immutable, so each map is compared only once. */
const newCheckedMaps = (): WeakSet<PartitionMap> => new WeakSet();

/** Checks the map that a node routes by, and the map in its replica of partition 0. */
export function checkMaps(world: World, nodeProcess: NodeProcess): void {
  const { layers, host } = nodeProcess;
  if (layers === undefined) return;
  const ranges = rangesOf(world);
  const checkedMaps = partOf(world, newCheckedMaps);
  for (const map of [layers.control.system.state.map, layers.cluster.map]) {
    if (checkedMaps.has(map)) continue;
    checkedMaps.add(map);
    const known = ranges.maps.get(map.version) ?? map;
    ranges.maps.set(map.version, known);
    const brokenRule = isDeepStrictEqual(known, map) ? brokenRangeRuleOf(map) : 'all nodes agree';
    if (brokenRule !== undefined)
      world.violation ??= new ViolationError(
        'Every key has exactly one owner at every version of the map, the same on all nodes',
        `version ${map.version} on ${host.nodeId} breaks this: ${brokenRule}`,
        0,
      );
    if (map.version > ranges.map.version) followMap(world, nodeProcess, map);
  }
}

function followMap(world: World, nodeProcess: NodeProcess, map: PartitionMap): void {
  const { coverage } = world;
  const ranges = rangesOf(world);
  const former = ranges.map;
  ranges.map = map;
  const owners = map.ranges.map(({ partitionId }) => partitionId);
  const changes = map.changes.map(
    ({ kind, sourceId, targetId, phase }) => `${kind} ${sourceId} to ${targetId} ${phase}`,
  );
  world.log.record(
    'map',
    { nodeId: nodeProcess.host.nodeId },
    { version: map.version, owners, changes },
  );
  for (const { partitionId, origin, range, log } of map.entries.values()) {
    if (log !== undefined) continue;
    if (origin.kind !== 'created' || range !== undefined || former.entries.has(partitionId))
      continue;
    ranges.keylessCounts.set(partitionId, new Map());
    coverage.partitionCreated += 1;
  }
  for (const partitionId of ranges.keylessCounts.keys()) {
    if (former.entries.has(partitionId) && isRetired(map, partitionId))
      coverage.partitionRemoved += 1;
  }
  for (const { kind, version, sourceId } of former.changes) {
    if (changeAt(map, version) !== undefined) continue;
    if (kind === 'split') coverage.splitDone += 1;
    else coverage[isRetired(map, sourceId) ? 'mergeDone' : 'mergeCancelled'] += 1;
  }
  if (map.entries.size > 256) coverage.manyPartitions = 1;
  if (map.changes.length > 1) coverage.changesOverlapped += 1;
  for (const change of map.changes) {
    if (ranges.changes.get(change.version)?.phase === change.phase) continue;
    ranges.changes.set(change.version, change);
    announceFaultPoint(world, 'phaseBegun', change.targetId, nodeProcess);
  }
}

/**
 * Checks that no earlier write of a key was lost or duplicated. The replica's state counts the
 * applied entry as write number `count` of its key hash (`tally.ts`). That must equal the `ordinal`
 * that the simulator gave the entry when the first replica applied it.
 */
export function checkCounted(
  world: World,
  nodeProcess: NodeProcess,
  entry: CommittedEntry,
  { hash, count }: Count,
): void {
  const { partitionId, index } = entry;
  const ranges = rangesOf(world);
  const name = nodeProcess.machineNames.get(partitionId);
  if (ranges.names && !ranges.keylessCounts.has(partitionId) && name !== nameOfHash(hash))
    world.violation ??= new ViolationError(
      'An entry is applied by the machine of its key',
      `${nodeProcess.host.nodeId} gave entry ${index}, of hash ${hash}, to the machine ${name}`,
      partitionId,
    );
  let ordinal = ranges.ordinals.get(`${partitionId} ${index}`);
  if (ordinal === undefined) {
    const counts = ranges.keylessCounts.get(partitionId) ?? ranges.counts;
    if (counts === ranges.counts) checkOwner(world, nodeProcess, entry, hash);
    ordinal = (counts.get(hash) ?? 0) + 1;
    counts.set(hash, ordinal);
    ranges.ordinals.set(`${partitionId} ${index}`, ordinal);
  }
  if (count === ordinal) return;
  world.violation ??= new ViolationError(
    'A write is applied to a state that has every earlier write of its key, once',
    `entry ${index} is write ${ordinal} of hash ${hash}, and ${nodeProcess.host.nodeId} had ${count - 1}`,
    partitionId,
  );
}

/** Called when the first replica applies the entry, so the newest map is the one in force. */
function checkOwner(
  world: World,
  { layers }: NodeProcess,
  { partitionId, index }: CommittedEntry,
  hash: number,
): void {
  const ranges = rangesOf(world);
  const change = changeOf(ranges.map, partitionId);
  // A partition that has abandoned its split or merge owns its former keys, before the map says so.
  const isAbandoned =
    layers && change && skipOfChange(layers.replicas, partitionId, change.version);
  const map = (isAbandoned && ranges.maps.get(change.version)) || ranges.map;
  const ownerId = ownerOfHash({ ...ranges, map }, hash);
  const version = map.entries.get(partitionId)?.rangeVersion;
  const applied = layers?.replicas.partitions.get(partitionId)?.keyRange.applied.version ?? version;
  if (ownerId === partitionId && applied === version) return;
  world.violation ??= new ViolationError(
    'An entry is applied only by the partition that owns its key at that place',
    `entry ${index} follows version ${applied} of the range; the map has version ${version} of it, and gives hash ${hash} to partition ${ownerId}`,
    partitionId,
  );
}

/** Called when the source of a split deletes the range that it has handed over. */
export function checkRangeDeletion(
  world: World,
  { layers, host }: NodeProcess,
  sourceId: PartitionId,
): void {
  const { map, changes } = rangesOf(world);
  world.coverage[layers === undefined ? 'splitAtRestart' : 'splitSeeded'] += 1;
  const applied = layers?.replicas.partitions.get(sourceId)?.keyRange.applied.version ?? Infinity;
  const split = [...changes.values()].find(
    (each) => each.kind === 'split' && each.sourceId === sourceId && each.version > applied,
  );
  if (split === undefined || isRetired(map, split.targetId)) return;
  if ((host.durableView.partitions.get(split.targetId)?.base.index ?? 0) > 0) return;
  // After a split in memory, `checkSplitKept` applies. A store of its own would forget for good.
  const target = layers?.replicas.partitions.get(split.targetId);
  const isInMemory = target !== undefined && layers?.replicas.ranges.splitSources.has(target);
  if (isInMemory && !host.machineStores.has(sourceId)) return;
  world.violation ??= new ViolationError(
    'The target of a split is on disk before its source forgets the range',
    `${host.nodeId} has stored no state of partition ${split.targetId}`,
    sourceId,
  );
}

/**
 * Until the merged state is stored, a restart applies the merge again and needs the source.
 * @throws ViolationError
 */
export function checkSourceKept(world: World, { host }: NodeProcess, target: Partition): void {
  const { version } = target.keyRange.applied;
  if (storedRangeVersion(target) >= version) return;
  const change = rangesOf(world).changes.get(version);
  if (change?.kind !== 'merge' || change.targetId !== target.id) return;
  // Return unless the source was deleted. What remains of a deleted partition is a base (the start
  // of a stored log) without members.
  if (host.durableView.partitions.get(change.sourceId)?.base.confState.voters.length !== 0) return;
  throw new ViolationError(
    'The source of a merge is kept until the target beside it has stored the merged state',
    `${host.nodeId} has deleted partition ${change.sourceId}`,
    target.id,
  );
}

/**
 * Until the target of a split has stored its own state, its base (the start of its log) is
 * "borrowed": a restart applies the split again from the source's log.
 * @throws ViolationError
 */
export function checkSplitKept(world: World, { host }: NodeProcess, target: Partition): void {
  if (!isBorrowed(target.storage.durableBase)) return;
  const { partitions } = host.durableView;
  const base = partitions.get(target.id)?.base;
  const descriptor = descriptorOf(base?.data);
  const split = rangesOf(world).changes.get(descriptor?.range?.version ?? 0);
  const source = split && partitions.get(split.sourceId);
  if (base === undefined || source === undefined || !isBorrowed(descriptor)) return;
  if (source.base.index < base.index && base.index <= source.hardState.commitIndex) return;
  throw new ViolationError(
    'A borrowed base has its split on the same disk, committed and above the base of the source',
    `the split is entry ${base.index}; ${host.nodeId} would apply ${source.base.index + 1} to ${source.hardState.commitIndex}`,
    target.id,
  );
}
