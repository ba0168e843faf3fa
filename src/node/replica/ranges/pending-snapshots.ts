// Takes the snapshots that splits and merges still need: after a key range was copied in memory
// (`in-memory.ts`), and after the disk has refused an earlier attempt.

import { wantSnapshotFrom } from '../snapshots/snapshots.ts';
import type { Replicas } from '../state/context.ts';
import { recoverableRangeVersion } from './fence.ts';
import { dependentTarget } from './merge.ts';

/**
 * Schedules the snapshot after a split or merge in memory. Writing it at once would slow the
 * election and the writes that have waited.
 */
export function scheduleRangeSnapshots({ settings, ranges, node: { tickCount } }: Replicas): void {
  ranges.storeAtTick ??= tickCount + Math.ceil(settings.electionTicks / 4);
}

/**
 * Called at every tick. It acts at the tick that `scheduleRangeSnapshots` has set, and otherwise
 * once per election timeout.
 */
export function takeDueRangeSnapshots(replicas: Replicas, isPeriodicTick: boolean): void {
  const { map } = replicas.cluster;
  const { partitions, ranges } = replicas;
  if (
    ranges.storeAtTick === undefined
      ? !isPeriodicTick
      : replicas.node.tickCount < ranges.storeAtTick
  )
    return;
  ranges.storeAtTick = undefined;
  const merges = map.changes.filter(({ kind }) => kind === 'merge');
  const affectedPartitions = [
    ...merges
      .flatMap(({ sourceId, targetId }) => [sourceId, targetId])
      .map((id) => partitions.get(id)),
    ...[...ranges.retiredPartitions].flatMap((source) => [
      partitions.get(source.id),
      dependentTarget(replicas, source),
    ]),
    ...ranges.splitSources.keys(),
  ];
  for (const partition of affectedPartitions.filter((each) => each !== undefined)) {
    const { applied, sinceIndex } = partition.keyRange;
    if (recoverableRangeVersion(replicas, partition) < applied.version)
      wantSnapshotFrom(replicas, partition, sinceIndex);
  }
}
