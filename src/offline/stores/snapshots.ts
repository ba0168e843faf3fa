// Checks the snapshots that belong to the bases (the positions at which the stored logs begin) of a
// closed store. A node reads a snapshot only when it needs it; the tools read all of them
// completely. Nothing is written.

import { isKommanderError } from '../../base/errors.ts';
import type { LogBase, PartitionId } from '../../ports/wal.ts';
import { snapshotFileOf, snapshotProblem } from '../../wal/closed/snapshot-copy.ts';
import type { StoreDamage, StoreItem } from '../../wal/closed/store-reader.ts';
import { type BaseFacts, describeBase } from '../inspection.ts';

/** The bases of partitions. They describe the state, but do not contain it. */
export type StoredBases = Map<PartitionId, LogBase>;

/** Passes the items on and collects their bases in `bases`. */
export async function* withBasesNoted(
  items: AsyncIterable<StoreItem>,
  bases: StoredBases,
): AsyncGenerator<StoreItem> {
  for await (const item of items) {
    if (item.kind === 'base') {
      const { partitionId, base } = item;
      // The item may be a view of a larger buffer.
      bases.set(partitionId, { ...base, data: base.data?.slice() });
    }
    yield item;
  }
}

/**
 * What the readable bases of the store in `path` say, and the damaged places of bases and
 * snapshots.
 *
 * @throws WAL_FAILED one cannot be read
 * @throws WAL_VERSION a base has a newer version
 */
export async function checkedBases(
  path: string,
  bases: StoredBases,
): Promise<{
  readonly states: ReadonlyMap<PartitionId, BaseFacts>;
  readonly damages: StoreDamage[];
}> {
  const states = new Map<PartitionId, BaseFacts>();
  const damages: StoreDamage[] = [];
  for (const [partitionId, base] of bases) {
    const { index } = base;
    const place = { partitionId, index, lastIndex: index };
    try {
      const state = describeBase(partitionId, base);
      states.set(partitionId, state);
      const { snapshot } = state;
      if (snapshot === undefined) continue;
      const problem = await snapshotProblem(path, snapshot);
      if (problem === undefined) continue;
      const file = snapshotFileOf(snapshot.name);
      damages.push({ ...place, file, what: `the snapshot: ${problem}`, lost: 'state' });
    } catch (error) {
      if (!isKommanderError(error, 'WAL_CORRUPT')) throw error;
      damages.push({ ...place, file: undefined, what: error.message, lost: 'state' });
    }
  }
  return { states, damages };
}
