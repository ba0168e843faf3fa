// How the tools (`kommander wal …`) read a closed store: without writing to its directory, and
// continuing past any damage. Every durable engine has a reader beside its `open`, which
// refuses a damaged store as a whole. From a store with one wrong byte, `open` returns nothing,
// while the reader returns nearly everything.

import { ByteReader } from '../../base/bytes.ts';
import { isKommanderError } from '../../base/errors.ts';
import { readRunHeader, runHeaderBytes } from '../../ports/run.ts';
import type { StoreDamage, StoreItem } from '../../ports/store-items.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import { decodeOrThrowCorrupt, unlessMalformed } from '../engine/damage.ts';

export type { StoreDamage, StoreItem };

export interface StoreReader {
  /**
   * Everything in the store, checked. The records of a partition come before its runs (contiguous
   * entries of one term, encoded), which ascend. Damage is reported at the position where it
   * occurs.
   *
   * @param only limits records and runs to this partition; metadata and damaged places of the store
   *   are still included
   * @throws WAL_FAILED the store cannot be read at all
   */
  items(only?: PartitionId): AsyncIterable<StoreItem>;
  close(): Promise<void>;
}

/** Damage that may have affected anything. */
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
 * The item that reports damage. `extent` narrows down what is affected; by default, anything may
 * be.
 */
export function damageItem(
  what: string,
  extent: Partial<StoreDamage> = {},
): Extract<StoreItem, { readonly kind: 'damage' }> {
  return { kind: 'damage', damage: { ...wholeDamage(what, undefined), ...extent } };
}

/** The item that `decode` returns, or the damage of the record with the name `record`. */
export function recordItem<Item>(
  record: string,
  extent: Partial<StoreDamage>,
  decode: () => Item,
): Item | StoreItem {
  try {
    return decodeOrThrowCorrupt({}, decode);
  } catch (error) {
    if (!isKommanderError(error, 'WAL_CORRUPT')) throw error;
    return damageItem(`the ${record} is damaged: ${error.message}`, extent);
  }
}

/**
 * The damage of a run with a wrong checksum. If its header and the lengths of its records are
 * consistent, the damage is inside a payload, and the number of entries can be trusted.
 */
export function damagedRun(run: {
  readonly partitionId: PartitionId;
  readonly firstIndex: LogIndex;
  readonly bytes: Uint8Array;
  readonly file: string | undefined;
  readonly what: string;
}): ReturnType<typeof damageItem> {
  const { partitionId, firstIndex, bytes, file, what } = run;
  const lastIndex = unlessMalformed(() => lastIndexOf(bytes, firstIndex));
  return damageItem(what, { partitionId, index: firstIndex, lastIndex, file, lost: 'entries' });
}

function lastIndexOf(bytes: Uint8Array, firstIndex: LogIndex): LogIndex | undefined {
  const header = readRunHeader(bytes);
  if (header.firstIndex !== firstIndex || header.totalBytes !== bytes.byteLength) return undefined;
  const reader = new ByteReader(bytes, runHeaderBytes);
  for (let count = 0; count < header.entryCount; count++) {
    reader.skip(1);
    reader.skip(reader.varint());
  }
  return reader.remaining === 0 ? firstIndex + header.entryCount - 1 : undefined;
}
