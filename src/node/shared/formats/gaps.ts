// A gap is a range of log indexes that a restored or recovered cluster skips, so that no index ever
// means two entries. Raft and the stores need consecutive indexes, so the entries from before a gap
// are stored directly below the first new entry. The application still sees them under their
// original indexes (docs/internals/storage.md#the-gap).
//
// For example, if the old log ended at 100 and the gap is 101 … 1000, the old entries 1 … 100 are
// stored at 901 … 1000. New entries begin at 1001, and their stored and original indexes are equal.

import { createHash } from 'node:crypto';
import { type Codec, list, record, whole } from '../../../base/codec.ts';
import { invalidOption } from '../../../base/errors.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { type Entry, LogEntry, type LogIndex } from '../../../raft/types.ts';

/** No entry has an original index in `afterIndex + 1 … throughIndex`. */
export interface Gap {
  readonly afterIndex: LogIndex;
  readonly throughIndex: LogIndex;
}

/** The gaps of one partition, ascending. A cluster that began empty has none. */
export type Gaps = readonly Gap[];

export const noGaps: Gaps = [];

/**
 * More entries than a partition can have lost. The built-in recipes recognise a gap by this length.
 */
const gapLengthMin = 2 ** 40;
/**
 * A gap's length varies by up to this much, so that two clusters that are restored from the same
 * data are unlikely to use the same indexes.
 */
const spreadEnd = 2 ** 44;
/** No gap ends above this index, which takes about 500 restores of restored clusters. */
const gapEndMax = 2 ** 52;
/** Each gap takes at least `gapLengthMin` of the indexes up to `gapEndMax`. */
export const gapsMax: number = gapEndMax / gapLengthMin;

export const gapsCodec: Codec<Gaps> = list(
  record<Gap>({ afterIndex: whole, throughIndex: whole }),
  gapsMax,
);

/**
 * The index after which all partitions of a new cluster continue.
 *
 * @param lastIndexes the last indexes of the old logs
 * @param seed a time in milliseconds (a later time gives a higher index), or a string that all
 * first members know
 * @throws INVALID_OPTION too few indexes are left
 */
export function gapEndAfter(lastIndexes: readonly LogIndex[], seed: number | string): LogIndex {
  const spread =
    typeof seed === 'number'
      ? Math.floor(seed * 1_000)
      : createHash('sha256').update(seed).digest().readUIntBE(0, 6);
  const lastIndex = lastIndexes.reduce((a, b) => Math.max(a, b), 0);
  const index = lastIndex + gapLengthMin + (Math.abs(spread) % spreadEnd);
  if (index <= gapEndMax) return index;
  throw invalidOption(
    'from',
    `has reached log index ${lastIndex}, which leaves too few for another cluster; copy the data with a program`,
  );
}

/** @throws INVALID_OPTION */
export function checkAttempt(attempt: number): void {
  if (!Number.isSafeInteger(attempt) || attempt < 1)
    throw invalidOption('attempt', 'must be a whole number, 1 or more');
}

/**
 * Adds the gap that results from moving the log's last entry from `lastIndex` to `throughIndex`.
 */
export function withGap(
  gaps: Gaps,
  { lastIndex, throughIndex }: { readonly lastIndex: LogIndex; readonly throughIndex: LogIndex },
): Gaps {
  const afterIndex = originalIndex(gaps, lastIndex);
  return [...gaps.filter((gap) => gap.afterIndex < afterIndex), { afterIndex, throughIndex }];
}

/** Maps an index of the stored log to the index under which the application knows that entry. */
export function originalIndex(gaps: Gaps, index: LogIndex): LogIndex {
  let original = index;
  for (let at = gaps.length - 1; at >= 0; at--) {
    const { afterIndex, throughIndex } = gaps[at] as Gap;
    if (original > throughIndex) break;
    original -= throughIndex - afterIndex;
  }
  return original;
}

/**
 * The inverse of `originalIndex`; undefined within a gap. The last index of a gap stands for the
 * entry before the gap.
 */
export function storedIndex(gaps: Gaps, original: LogIndex): LogIndex | undefined {
  let index = original;
  for (const { afterIndex, throughIndex } of gaps) {
    if (original <= afterIndex) index += throughIndex - afterIndex;
    else if (original < throughIndex) return undefined;
  }
  return index;
}

/** The entry under its original index. */
export function originalEntry(gaps: Gaps, entry: Entry): Entry {
  return movedEntry(entry, originalIndex(gaps, entry.index));
}

/** Consecutive entries under their original indexes. They are copied only if a gap follows. */
export function originalEntries(gaps: Gaps, entries: readonly Entry[]): readonly Entry[] {
  const isBeforeLastGap =
    gaps.length > 0 && (entries[0]?.index ?? 0) <= (gaps.at(-1) as Gap).throughIndex;
  return isBeforeLastGap ? entries.map((entry) => originalEntry(gaps, entry)) : entries;
}

export function movedEntry(entry: Entry, index: LogIndex): Entry {
  const { term, kind, bytes, start, end } = entry;
  return index === entry.index ? entry : new LogEntry(index, term, kind, bytes, start, end);
}

/**
 * The gaps by partition. Invariant: a table that is not empty has partition 0, whose last gap ends
 * where the cluster's own entries begin.
 */
export type GapTable = ReadonlyMap<PartitionId, Gaps>;

/** A partition that was created later may reuse a lost partition's id, so it has a gap too. */
export function gapsOf(table: GapTable | undefined, partitionId: PartitionId): Gaps {
  const throughIndex = table?.get(0)?.at(-1)?.throughIndex;
  if (throughIndex === undefined) return noGaps;
  return table?.get(partitionId) ?? [{ afterIndex: 0, throughIndex }];
}
