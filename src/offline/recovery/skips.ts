// A recovery from a lost quorum reads a surviving node's log as that node has applied it: without
// the entries that an operator has decided to skip. The new cluster then needs no such decisions.

import { gapsOf } from '../../node/shared/formats/gaps.ts';
import { decodeGenesis } from '../../node/shared/formats/genesis-record.ts';
import { metaKeys } from '../../node/shared/formats/meta.ts';
import { storedSkips, withoutSkipped } from '../../node/shared/formats/skips.ts';
import type { StoreItem } from '../../ports/store-items.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { metadataIn } from '../skip-entry.ts';

type Items = (only?: PartitionId) => AsyncIterable<StoreItem>;

/** @throws WAL_CORRUPT */
export async function itemsWithoutSkipped(items: Items): Promise<Items> {
  const meta = await metadataIn(items(0));
  const skips = Map.groupBy(storedSkips(meta).skips, ({ partitionId }) => partitionId);
  const genesis = meta.get(metaKeys.genesis);
  if (skips.size === 0 || genesis === undefined) return items;
  const { gaps } = decodeGenesis(genesis);
  return async function* (only) {
    for await (const item of items(only)) {
      if (item.kind !== 'run') yield item;
      else {
        const { partitionId: id, entries } = item;
        yield { ...item, entries: withoutSkipped(skips.get(id), gapsOf(gaps, id), entries) };
      }
    }
  };
}
