// Lists keys over all partitions, wherever they are.

import { decode, encode } from '../../../base/codec.ts';
import type { KommanderNode, PartitionId, ReadOptions } from '../../../index.ts';
import { visitRanges } from './key-partitions.ts';
import {
  answeredKeysMax,
  type KeySelection,
  keysCodec,
  type ListedKey,
  requestCodec,
} from './requests.ts';

type FoundKey = ListedKey & { readonly partitionId: PartitionId };

interface Listing {
  readonly node: Pick<KommanderNode, 'partitionMap' | 'query'>;
  readonly selection: Omit<KeySelection, 'before'>;
  readonly read: ReadOptions & { readonly signal: AbortSignal };
  found: FoundKey[];
  /** Enough keys were found before this key, so later keys are not needed. */
  upperBound: string | undefined;
}

/** The selected keys, ascending. @throws PARTITION_MOVED, and as a read */
export async function listAllKeys(
  node: Listing['node'],
  selection: Listing['selection'],
  read: Listing['read'],
): Promise<readonly FoundKey[]> {
  const listing: Listing = { node, selection, read, found: [], upperBound: undefined };
  await visitRanges(node, read.signal, (partitionId) => addKeys(listing, partitionId));
  keepFirst(listing);
  return listing.found;
}

async function addKeys(listing: Listing, partitionId: PartitionId): Promise<void> {
  const { node, selection, read } = listing;
  let { after } = selection;
  for (let limit = selection.limit; limit > 0; limit -= answeredKeysMax) {
    const { upperBound: before } = listing;
    const request = encode(requestCodec, { kind: 'keys', ...selection, after, before, limit });
    const { answer } = await node.query(partitionId, request, read);
    const keys = decode(keysCodec, answer);
    for (const key of keys) listing.found.push({ ...key, partitionId });
    if (listing.found.length >= 2 * selection.limit) keepFirst(listing);
    if (keys.length < answeredKeysMax) return;
    after = keys.at(-1)?.key;
  }
}

/** Of a key that was found twice, the later answer counts. */
function keepFirst(listing: Listing): void {
  const { limit } = listing.selection;
  const distinct = [...new Map(listing.found.map((each) => [each.key, each])).values()];
  listing.found = distinct.sort((one, other) => (one.key < other.key ? -1 : 1)).slice(0, limit);
  listing.upperBound = listing.found[limit - 1]?.key;
}
