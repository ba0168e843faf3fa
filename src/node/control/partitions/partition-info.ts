// What the calls that change partitions have in common: their time limit, and how they show a
// partition of the map.

import { plainHashes } from '../../../cluster/hash-ranges.ts';
import {
  logFields,
  type MapEntry,
  machineField,
  type PartitionMap,
} from '../../../cluster/partition-map.ts';
import type { PartitionInfo } from '../../shared/index.ts';

/** The default time for a change: a merge may have to move many gigabytes first. */
export const changeMsMax = 600_000;

export function infoOf(map: PartitionMap, entry: MapEntry): PartitionInfo {
  const { partitionId, range, rangeVersion, placement } = entry;
  const { replicationFactor, labels } = placement;
  return {
    partitionId,
    ...machineField(map, partitionId),
    ...logFields(map, partitionId),
    range: range && plainHashes(range),
    rangeVersion,
    replicationFactor,
    labels: [...labels],
  };
}
