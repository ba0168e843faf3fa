// What a watch asks the key-value machine of a partition, on its own node or on another one:
// queries of format 3, and their answers. A watch follows the changes of keys, as in etcd. Keys
// move between partitions by their hashes, so a query names a range of key hashes (`Hashes`). The
// version of a change is normally the index of the log entry that has made it.

import {
  type Codec,
  choice,
  flag,
  list,
  optional,
  record,
  text,
  variant,
  versioned,
  whole,
} from '../../../base/codec.ts';
import type { Hashes } from '../../../index.ts';
import { entryChangesMax } from './extended-command.ts';

export const watchFormat = 3;
/** An answer (a page) ends with the log entry whose changes bring it to this size. */
export const pageBytes = 131_072;
/** About the memory of a change besides its key and value. */
const changeOverheadBytes = 256;
export const pageChangesMax: number = pageBytes / changeOverheadBytes;

/** A write that took effect. Those of one entry have the same version. */
export interface Change {
  readonly key: string;
  readonly version: number;
  /** Undefined: the key was deleted. */
  readonly value: Uint8Array | undefined;
  /** The key was deleted because its time or its lease had ended. */
  readonly isExpiry?: true;
}

/**
 * Asks for the changes of these hashes with versions above `after`; without it, only for the
 * present version.
 */
export interface ChangesQuery extends Hashes {
  readonly after: number | undefined;
}

export interface ChangesPage {
  /** The page answers only for the hashes below this one. It may have changes of other keys too. */
  readonly endHash: number;
  /** The page has all changes of those hashes up to this version, inclusive, ascending. */
  readonly through: number;
  readonly changes: readonly Change[];
  /** The replica has no later changes. */
  readonly isLast: boolean;
}

export type WatchQuery =
  | ({ readonly kind: 'changes' } & ChangesQuery)
  /** The last changes of the present keys, ascending by key. An empty answer is the end. */
  | { readonly kind: 'values'; readonly prefix: string; readonly after: string | undefined };

export const watchQueryCodec: Codec<WatchQuery> = versioned(
  watchFormat,
  variant<WatchQuery>({
    changes: { fromHash: whole, endHash: whole, after: optional(whole) },
    values: { prefix: text, after: optional(text) },
  }),
);

const changeKind = choice(['delete', 'put', 'expiry']);

const changeCodec: Codec<Change> = {
  write(writer, { key, version, value, isExpiry }) {
    writer.text(key);
    writer.varint(version);
    changeKind.write(writer, value ? 'put' : isExpiry ? 'expiry' : 'delete');
    if (value) writer.block(value);
  },
  read(reader) {
    const [key, version, kind] = [reader.text(), reader.varint(), changeKind.read(reader)];
    const change = { key, version, value: kind === 'put' ? reader.block() : undefined };
    return kind === 'expiry' ? { ...change, isExpiry: true } : change;
  },
};

export const changesCodec: Codec<readonly Change[]> = list(
  changeCodec,
  pageChangesMax + entryChangesMax,
);

/** Undefined means that the replica no longer has all the changes that were asked for. */
export const pageCodec: Codec<ChangesPage | undefined> = optional(
  record<ChangesPage>({ endHash: whole, through: whole, changes: changesCodec, isLast: flag }),
);

export function changeBytes({ key, value }: Change): number {
  return changeOverheadBytes + key.length + (value?.byteLength ?? 0);
}

/** The first changes that make one answer. */
export function firstPage(changes: readonly Change[]): readonly Change[] {
  let bytes = 0;
  const last = changes.findIndex((change) => {
    bytes += changeBytes(change);
    return bytes >= pageBytes;
  });
  return last < 0 ? changes : changes.slice(0, last + 1);
}
