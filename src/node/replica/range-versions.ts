// Helpers for the version of a partition's key range, which every split or merge raises: the
// version by which a request was routed, the version that a replica has, and the entries (steps)
// that change it. They are for the modules that `ranges/` itself depends on.

import { decode } from '../../base/codec.ts';
import { KommanderError } from '../../base/errors.ts';
import { type RangeStep, rangeStepCodec } from '../../cluster/map-format.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { type Entry, EntryKind } from '../../raft/types.ts';
import {
  decodePayload,
  isSessionEntry,
  isSystemType,
  payloadType,
  systemTypes,
} from '../shared/index.ts';
import type { Replicas } from './state/context.ts';
import type { Partition } from './state/partition.ts';

/** The version of the partition's range in this node's map. */
export function routedVersion(replicas: Replicas, partitionId: PartitionId): number {
  return replicas.cluster.map.entries.get(partitionId)?.rangeVersion ?? 0;
}

/**
 * Whether the replica's state is that of this version of its range, and is not frozen (sealed) for
 * a merge.
 */
export function isAtVersion(
  { keyRange: { applied, isChanging } }: Partition,
  version: number,
): boolean {
  if (isChanging || applied.isEmptied) return false;
  return applied.version === version && applied.sealedFor === undefined;
}

/** The step of a split or merge, if the entry is one. @throws MalformedBytesError */
export function rangeStepIn(entry: Entry): RangeStep | undefined {
  if (!isSystemType(entry) || entry.kind !== EntryKind.normal || entry.start === entry.end)
    return undefined;
  if (isSessionEntry(entry) || payloadType(entry) !== systemTypes.range) return undefined;
  return decode(rangeStepCodec, decodePayload(entry).data);
}

export function partitionMoved(partitionId: PartitionId): KommanderError {
  return new KommanderError(
    `partition ${partitionId} does not own these keys now, because of a split or merge; the call had no effect, ask partitionOf again or use route`,
    { code: 'PARTITION_MOVED', details: { partitionId } },
  );
}

/**
 * Whether the target of a split depends on this replica's log. The log must then not be compacted
 * past the split's entry.
 */
export function isNeededBySplit(
  { ranges: { splitSources } }: Replicas,
  partition: Partition,
): boolean {
  return splitSources.size > 0 && [...splitSources.values()].includes(partition);
}
