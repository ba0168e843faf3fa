// Persists the hash space of each partition that is in the log store but not in the stored
// partition map (`replica/ranges/spaces.ts`).
//
// Each state machine has its own numbered range of key hashes, its hash space. So a partition's
// space says which machine it belongs to.

import { type Codec, decode, encode, list, record, whole } from '../../../base/codec.ts';
import { partitionIdMax } from '../../../cluster/hash-ranges.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { decodeMetadata, metaKeys } from './meta.ts';

type Row = Readonly<Record<'partitionId' | 'space', number>>;

export const spacesCodec: Codec<readonly Row[]> = list(
  record<Row>({ partitionId: whole, space: whole }),
  partitionIdMax,
);

export function encodeSpaces(spaces: ReadonlyMap<PartitionId, number>): Uint8Array {
  return encode(
    spacesCodec,
    Array.from(spaces, ([partitionId, space]) => ({ partitionId, space })),
  );
}

/** @throws WAL_CORRUPT */
export function storedSpaces(meta: ReadonlyMap<string, Uint8Array>): Map<PartitionId, number> {
  const bytes = meta.get(metaKeys.spaces);
  const rows = bytes && decodeMetadata('the hash spaces', () => decode(spacesCodec, bytes));
  return new Map(rows?.map(({ partitionId, space }) => [partitionId, space]));
}
