// Takes the snapshots that splits and merges still owe: those of steps in memory, and those that the disk has refused.

import type { Host } from '../../host.ts';
import { wantSnapshotFrom } from '../snapshots/snapshots.ts';
import { securedVersion } from './fence.ts';
import { dependentTarget } from './merging.ts';

/** After a step in memory. Writing a snapshot at once would slow the election and the writes that have waited. */
export function storeSoon({ mapWork, tickCount, settings }: Host): void {
  mapWork.storeAtTick ??= tickCount + Math.ceil(settings.electionTicks / 4);
}

/** Called at every tick. It acts when `storeSoon` has asked, and otherwise once per election timeout. */
export function storeRanges(host: Host, isRound: boolean): void {
  const { map, mapWork, partitions } = host;
  if (mapWork.storeAtTick === undefined ? !isRound : host.tickCount < mapWork.storeAtTick) return;
  mapWork.storeAtTick = undefined;
  const merges = map.changes.filter(({ kind }) => kind === 'merge');
  const concerned = [
    ...merges.flatMap(({ sourceId, targetId }) => [
      partitions.get(sourceId),
      partitions.get(targetId),
    ]),
    ...[...mapWork.retired].flatMap((source) => [
      partitions.get(source.id),
      dependentTarget(host, source),
    ]),
    ...mapWork.loans.keys(),
  ];
  for (const partition of concerned) {
    if (
      partition !== undefined &&
      securedVersion(host, partition) < partition.ranging.applied.version
    )
      wantSnapshotFrom(host, partition, partition.ranging.sinceIndex);
  }
}
