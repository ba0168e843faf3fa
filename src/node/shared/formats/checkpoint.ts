// The data of a checkpoint entry (docs/internals/stored-formats.md). Its first format has only the
// index.

import { ByteReader, writeUint53 } from '../../../base/bytes.ts';
import type { LogIndex } from '../../../raft/types.ts';

/** In the order of their codes. */
const makers = ['program', 'library'] as const;
const indexBytes = 8;

export interface Checkpoint {
  /** The index up to which every member had stored the log. */
  readonly storedIndex: LogIndex;
  /**
   * `program`: a call has made it; `library`: it is automatic. Undefined if the leader has not
   * said, or has said something that this release does not know.
   */
  readonly maker: (typeof makers)[number] | undefined;
}

export function checkpointData({ storedIndex, maker }: Checkpoint): Uint8Array {
  const bytes = new Uint8Array(maker === undefined ? indexBytes : indexBytes + 1);
  writeUint53(bytes, 0, storedIndex);
  if (maker !== undefined) bytes[indexBytes] = makers.indexOf(maker);
  return bytes;
}

/** @throws MalformedBytesError */
export function checkpointOf(data: Uint8Array): Checkpoint {
  const storedIndex = data.byteLength === 0 ? 0 : new ByteReader(data).uint53();
  const code = data[indexBytes];
  return { storedIndex, maker: code === undefined ? undefined : makers[code] };
}
