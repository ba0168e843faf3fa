// Finds the hashes whose keys a replica's state has. The partition map alone does not tell: a
// replica applies a split or merge before the map names the new owner, or long after.

import { type Hashes, keyRange } from '../../../cluster/hash-ranges.ts';
import { entriesAfterHandover } from '../../../cluster/map-commands.ts';
import { changeOf } from '../../../cluster/partition-map.ts';
import type { KeyRange } from '../../../ports/state-machine.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';

/**
 * `range` is undefined if the partition has no keys. The result is undefined while the state is
 * changing its range, or has another range than this node's map knows of.
 */
export function ownRangeOf(
  { cluster: { map } }: Replicas,
  { id, keyRange: { applied, isChanging } }: Partition,
): { readonly range: KeyRange | undefined } | undefined {
  const owning = (hashes: Hashes | undefined) => ({
    range: hashes && keyRange(hashes, map.keyRouting),
  });
  const [entry, change] = [map.entries.get(id), changeOf(map, id)];
  if (entry === undefined || isChanging) return undefined;
  if (change?.version !== applied.version)
    return entry.rangeVersion === applied.version ? owning(entry.range) : undefined;
  // The source of a merge keeps its rows.
  if (change.kind === 'merge' && change.sourceId === id) return owning(change.range);
  if (change.phase === 'settling') return owning(entry.range);
  return owning(entriesAfterHandover(map, change).find((it) => it.partitionId === id)?.range);
}
