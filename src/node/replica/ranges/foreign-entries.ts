// Asks a replica's machine which entries of its initial state it has outside the replica's range.
// Unlike a count of stranded rows, that reads only those keys.

import { keyRange as keysOf } from '../../../cluster/hash-ranges.ts';
import { partitionBusy } from '../../../cluster/map-commands.ts';
import type { ForeignEntry, KeyRange } from '../../../ports/state-machine.ts';
import { isRestoring } from '../state/apply.ts';
import type { Replicas } from '../state/context.ts';
import { hasReplica, type Partition } from '../state/partition.ts';
import { ownRangeOf } from './own-range.ts';

/** A replica's entries of `initial` outside its range, and the state that they were found in. */
export interface ForeignEntries {
  readonly entries: readonly ForeignEntry[];
  readonly range: KeyRange | undefined;
  readonly version: number;
  readonly rangeVersion: number;
}

/**
 * @param firstVersion the version with which a partition that has none would begin
 * @throws PARTITION_BUSY
 */
export async function findForeignEntries(
  replicas: Replicas,
  partition: Partition,
  firstVersion?: number,
): Promise<ForeignEntries> {
  const { id, machine, versionState, keyRange, applyState } = partition;
  const own = hasReplica(partition)
    ? ownRangeOf(replicas, partition)
    : { range: rangeInMap(replicas, id) };
  if (own === undefined || isRestoring(applyState))
    throw partitionBusy(id, 'its range is changing');
  const { range } = own;
  const version = versionState?.facts.version || (firstVersion ?? 0);
  const rangeVersion = keyRange.applied.version;
  const entries = (range && (await machine?._foreignEntries?.(range, version))) ?? [];
  return { entries, range, version, rangeVersion };
}

/** For a partition whose state this node may lack. */
export function rangeInMap({ cluster: { map } }: Replicas, id: number): KeyRange | undefined {
  const hashes = map.entries.get(id)?.range;
  return hashes && keysOf(hashes, map.keyRouting);
}
