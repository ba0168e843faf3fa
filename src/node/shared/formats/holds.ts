// The stored form of the other members' option `holdGeneration`, as they last reported it
// (`peers/releases.ts`). A hold keeps the cluster from using the features of later releases.

import {
  type Codec,
  decode,
  encode,
  list,
  record,
  text,
  versioned,
  whole,
} from '../../../base/codec.ts';
import { memberCountMax } from '../../../base/node-limits.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { decodeMetadata, metaKeys } from './meta.ts';

interface Row {
  readonly nodeId: NodeId;
  readonly generation: number;
}

export const holdsCodec: Codec<readonly Row[]> = versioned(
  1,
  list(record<Row>({ nodeId: text, generation: whole }), memberCountMax),
);

export function encodeHolds(holds: ReadonlyMap<NodeId, number>): Uint8Array {
  return encode(
    holdsCodec,
    Array.from(holds, ([nodeId, generation]) => ({ nodeId, generation })),
  );
}

/** @throws WAL_CORRUPT */
export function storedHolds(meta: ReadonlyMap<string, Uint8Array>): Map<NodeId, number> {
  const bytes = meta.get(metaKeys.holds);
  const rows = bytes && decodeMetadata('the holds of the members', () => decode(holdsCodec, bytes));
  return new Map(rows?.map(({ nodeId, generation }) => [nodeId, generation]));
}
