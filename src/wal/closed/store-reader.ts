// How the tools (`kommander wal …`) read a closed store: without writing to its directory, and continuing after each
// damaged place. Every durable engine has a reader beside its `open`, which refuses a damaged store as a whole. With
// one wrong byte in it, `open` gives a node nothing, and the reader nearly everything.

import { ByteReader, MalformedBytesError } from '../../base/bytes.ts';
import { readRunHeader, runHeaderBytes } from '../../ports/run.ts';
import type { StoreDamage, StoreItem } from '../../ports/store-items.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';

export type { StoreDamage, StoreItem };

export interface StoreReader {
  /**
   * Everything in the store, checked. The records of a partition come before its runs, which ascend. A damaged place
   * comes at its place in this order.
   *
   * @param only limits records and runs to this partition; metadata and damaged places of the store are still included
   * @throws WAL_FAILED the store cannot be read at all
   */
  items(only?: PartitionId): AsyncIterable<StoreItem>;
  close(): Promise<void>;
}

/** A damaged place that may have affected anything. */
export function wholeDamage(what: string, file: string | undefined): StoreDamage {
  return {
    partitionId: undefined,
    index: undefined,
    lastIndex: undefined,
    file,
    what,
    lost: 'anything',
  };
}

/**
 * The damage of a run with a wrong checksum. If its header and the lengths of its records are consistent, the damage is
 * inside a payload, and the number of entries can be trusted.
 */
export function damagedRun(run: {
  readonly partitionId: PartitionId;
  readonly firstIndex: LogIndex;
  readonly bytes: Uint8Array;
  readonly file: string | undefined;
  readonly what: string;
}): StoreDamage {
  const { partitionId, firstIndex, bytes, file, what } = run;
  const lastIndex = lastIndexOf(bytes, firstIndex);
  return { partitionId, index: firstIndex, lastIndex, file, what, lost: 'entries' };
}

function lastIndexOf(bytes: Uint8Array, firstIndex: LogIndex): LogIndex | undefined {
  try {
    const header = readRunHeader(bytes);
    if (header.firstIndex !== firstIndex || header.totalBytes !== bytes.byteLength)
      return undefined;
    const reader = new ByteReader(bytes, runHeaderBytes);
    for (let count = 0; count < header.entryCount; count++) {
      reader.skip(1);
      reader.skip(reader.varint());
    }
    return reader.remaining === 0 ? firstIndex + header.entryCount - 1 : undefined;
  } catch (error) {
    if (error instanceof MalformedBytesError) return undefined;
    throw error;
  }
}
