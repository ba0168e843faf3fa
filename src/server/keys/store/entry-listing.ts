// Lists one page of a range of keys, in key order and optionally with their values. An entry here
// is a listed key, not a log entry. Keys are spread over the partitions by hash, so the page is
// merged from the answers of all partitions.
//
// If each partition were asked for a full page, an export would read every value once for each
// partition. So each is first asked only for its share, such as a quarter of the page if there are
// four. Only a partition that turns out to have more keys for the page is asked again. Its second
// answer replaces the first, so what a page has of one partition is from one moment.

import { decode, encode } from '../../../base/codec.ts';
import type { KommanderNode, PartitionId, ReadOptions } from '../../../index.ts';
import { keyMapOf, movesMax, tooManyMovesError, visitRanges } from './key-partitions.ts';
import {
  answeredEntries,
  type EntriesAnswer,
  type EntrySelection,
  entriesCodec,
  entryBytes,
  type KeySelection,
  type ListedEntry,
  type ListedKey,
  requestCodec,
} from './requests.ts';
import type { FoundValue } from './stored-value.ts';

/** A partition is asked for a little more than its share, because hashing spreads keys unevenly. */
const shareFactor = 1.25;
const spareCount = 8;
const spareBytes = 2_048;

export type FoundEntry = ListedEntry & { readonly partitionId: PartitionId };

export interface EntryPage {
  readonly entries: readonly FoundEntry[];
  /** Whether the range has later keys. */
  readonly truncated: boolean;
}

interface Listing {
  readonly node: Pick<KommanderNode, 'partitionMap' | 'query' | 'leaderOf'>;
  readonly selection: Omit<EntrySelection, 'bytesMax'>;
  readonly read: ReadOptions & { readonly signal: AbortSignal };
}

/** Computes one partition's answer, in its state machine. */
export function entriesIn(
  state: {
    list(selection: KeySelection): readonly ListedKey[];
    get(key: string): FoundValue | undefined;
  },
  selection: EntrySelection,
): EntriesAnswer {
  const limit = Math.min(selection.limit, answeredEntries.countMax);
  const entries: ListedEntry[] = [];
  let remainingBytes = Math.min(selection.bytesMax, answeredEntries.bytesMax);
  for (const listed of state.list({ ...selection, limit: limit + 1 })) {
    const entry = selection.hasValues ? { ...listed, ...state.get(listed.key) } : listed;
    remainingBytes -= entryBytes(entry);
    if (remainingBytes < 0 || entries.length === limit) return { entries, next: listed.key };
    entries.push(entry);
  }
  return { entries, next: undefined };
}

/** @throws PARTITION_MOVED, and as a read */
export async function listEntries(
  node: Listing['node'],
  selection: Listing['selection'],
  read: Listing['read'],
): Promise<EntryPage> {
  const rangeVersions = (): string =>
    keyMapOf(node)
      .partitions.map(
        ({ partitionId, range, rangeVersion }) => range && [partitionId, rangeVersion],
      )
      .join(' ');
  for (let attempt = 1; ; attempt++) {
    const rangeVersionsAtStart = rangeVersions();
    const [outcome] = await Promise.allSettled([fillPage({ node, selection, read })]);
    if (rangeVersions() === rangeVersionsAtStart) {
      if (outcome.status === 'rejected') throw outcome.reason;
      return outcome.value;
    }
    if (attempt === movesMax) throw tooManyMovesError(0);
  }
}

/** The caller must discard the page if a partition was split or merged meanwhile. */
async function fillPage(listing: Listing): Promise<EntryPage> {
  const { node, selection, read } = listing;
  const share = shareFactor / keyMapOf(node).partitions.filter(({ range }) => range).length;
  const shareBounds = {
    limit: Math.min(selection.limit, Math.ceil(share * selection.limit) + spareCount),
    bytesMax: Math.min(
      answeredEntries.bytesMax,
      Math.ceil(share * answeredEntries.bytesMax) + spareBytes,
    ),
  };
  let entries: FoundEntry[] = [];
  /** The partitions that have given only a share, with the first key that they have left out. */
  const nextKeys = new Map<PartitionId, string>();
  await visitRanges(node, read.signal, async (partitionId) => {
    const answer = await queryEntries(listing, partitionId, shareBounds);
    for (const entry of answer.entries) entries.push({ ...entry, partitionId });
    if (answer.next !== undefined) nextKeys.set(partitionId, answer.next);
  });
  /**
   * The page's exclusive upper bound: the lowest key that is known not to fit. The loop asks a
   * partition again, for a full page, while one has left out a key below this bound.
   */
  let end: string | undefined;
  for (;;) {
    entries.sort(byKey);
    const count = fittingCount(entries, selection.limit, end);
    end = lowest(end, entries[count]?.key);
    entries.length = count;
    const [[partitionId, next] = []] = [...nextKeys].sort(([, a], [, b]) => (a < b ? -1 : 1));
    if (partitionId === undefined || lowest(end, next) === end) break;
    nextKeys.delete(partitionId);
    const fullBounds = { before: end ?? selection.before, bytesMax: answeredEntries.bytesMax };
    const answer = await queryEntries(listing, partitionId, fullBounds);
    end = lowest(end, answer.next);
    entries = entries.filter((each) => each.partitionId !== partitionId);
    for (const entry of answer.entries) entries.push({ ...entry, partitionId });
  }
  // Deletes between two answers may have emptied the page, which then has no key to continue after.
  if (entries.length === 0 && end !== undefined)
    return await fillPage({ ...listing, selection: { ...selection, from: end } });
  return { entries, truncated: end !== undefined };
}

function fittingCount(entries: readonly FoundEntry[], limit: number, end?: string): number {
  let bytes = 0;
  const count = entries.findIndex((entry, at) => {
    bytes += entryBytes(entry);
    return (
      at === limit || bytes > answeredEntries.bytesMax || (end !== undefined && entry.key >= end)
    );
  });
  return count < 0 ? entries.length : count;
}

async function queryEntries(
  { node, selection, read }: Listing,
  partitionId: PartitionId,
  bounds: Partial<EntrySelection> & Pick<EntrySelection, 'bytesMax'>,
): Promise<EntriesAnswer> {
  const request = encode(requestCodec, { kind: 'entries', ...selection, ...bounds });
  return decode(entriesCodec, (await node.query(partitionId, request, read)).answer);
}

function byKey(one: ListedEntry, other: ListedEntry): number {
  return one.key < other.key ? -1 : 1;
}

/** Undefined stands for the end of all keys. */
function lowest(one: string | undefined, other: string | undefined): string | undefined {
  return one === undefined || (other !== undefined && other < one) ? other : one;
}
