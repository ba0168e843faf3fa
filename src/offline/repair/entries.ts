// Streams the items of a damaged store for its repair, and replaces damaged entries with those of
// the peers. A run is a block of consecutive entries. Fetched entries must match the stored ones:
// the indexes and terms must continue, and the last entry before the damage must be the same.

import type { PartitionId } from '../../ports/wal.ts';
import {
  type Entry,
  type HardState,
  type LogIndex,
  payloadOf,
  type Term,
} from '../../raft/types.ts';
import type { StoreItem } from '../../wal/closed/store-reader.ts';
import { fetchEntries, type LogPeer } from './peers.ts';
import { type IndexRange, type PartitionNeed, repairRefusal } from './plan.ts';

/** The repair of one partition. */
export interface PartitionRepair {
  /** The damaged ranges of indexes, and the replica's own hard state and commit index. */
  readonly need: PartitionNeed;
  readonly peer: LogPeer;
  /**
   * Set if the damage reaches beyond the replica's own commit index. Everything after that index is
   * then replaced with the peer's committed entries, and the log ends here.
   */
  readonly committed: { readonly index: LogIndex; readonly term: Term } | undefined;
}

interface OngoingRepair extends PartitionRepair {
  /** Ranges that are not replaced yet. */
  ranges: readonly IndexRange[];
  compactedIndex: LogIndex;
  /** The last entry so far. */
  last: Entry | undefined;
}

/**
 * @throws REPAIR_REFUSED   the entries of the peer do not match the stored ones
 * @throws TRANSPORT_FAILED the peer no longer answers
 */
export async function* repairedItems(
  items: AsyncIterable<StoreItem>,
  repairs: readonly PartitionRepair[],
): AsyncGenerator<StoreItem> {
  const unfinishedRepairs = new Map<PartitionId, OngoingRepair>();
  for (const repair of repairs) {
    const { partitionId, ranges } = repair.need;
    unfinishedRepairs.set(partitionId, { ...repair, ranges, compactedIndex: 0, last: undefined });
  }
  let current: OngoingRepair | undefined;
  for await (const item of items) {
    const ongoing = 'partitionId' in item ? unfinishedRepairs.get(item.partitionId) : undefined;
    if (item.kind === 'damage') continue;
    if (item.kind === 'run' && current !== undefined && ongoing !== current) {
      yield* finishPartition(current);
      unfinishedRepairs.delete(current.need.partitionId);
      current = undefined;
    }
    if (ongoing === undefined) yield item;
    else if (item.kind === 'run') {
      current = ongoing;
      yield* replaceDamagedRanges(ongoing, item.entries);
    } else if (item.kind === 'hardState') yield { ...item, hardState: hardStateAfter(ongoing) };
    else {
      if (item.kind === 'compaction') ongoing.compactedIndex = item.mark.index;
      yield item;
    }
  }
  for (const ongoing of unfinishedRepairs.values()) yield* finishPartition(ongoing);
}

/**
 * The hard state after the repair. If the term rises, the replica has not voted in the new term.
 */
export function hardStateAfter({ need, committed }: PartitionRepair): HardState {
  const { hardState } = need;
  if (committed === undefined) return hardState;
  const commitIndex = Math.max(hardState.commitIndex, committed.index);
  if (committed.term <= hardState.term) return { ...hardState, commitIndex };
  return { term: committed.term, votedFor: undefined, commitIndex };
}

async function* replaceDamagedRanges(
  ongoing: OngoingRepair,
  entries: readonly Entry[],
): AsyncGenerator<StoreItem> {
  const { need, committed } = ongoing;
  let kept: Entry[] = [];
  let skipThrough = ongoing.last?.index ?? 0;
  for (const entry of entries) {
    if (committed !== undefined && entry.index > need.commitIndex) break;
    const [range] = ongoing.ranges;
    if (range !== undefined && range.from <= entry.index) {
      yield* checkedRun(ongoing, kept);
      kept = [];
      yield* fetchedRuns(ongoing, range);
      ongoing.ranges = ongoing.ranges.slice(1);
      skipThrough = range.last;
    }
    if (entry.index > skipThrough) kept.push(entry);
  }
  yield* checkedRun(ongoing, kept);
}

/**
 * Finishes a partition: fetches its remaining damaged ranges, and the committed entries after them.
 */
async function* finishPartition(ongoing: OngoingRepair): AsyncGenerator<StoreItem> {
  for (const range of ongoing.ranges) yield* fetchedRuns(ongoing, range);
  const from = Math.max(ongoing.last?.index ?? 0, ongoing.compactedIndex) + 1;
  const last = ongoing.committed?.index ?? 0;
  if (from <= last) yield* fetchedRuns(ongoing, { from, last });
}

async function* fetchedRuns(ongoing: OngoingRepair, range: IndexRange): AsyncGenerator<StoreItem> {
  const { need, peer, last } = ongoing;
  const { partitionId } = need;
  // Starts one entry earlier: if two logs have the same entry, they are the same up to it (§5.3).
  const peerFirst = (peer.partitions.get(partitionId)?.compactedIndex ?? 0) + 1;
  const hasOverlap = last !== undefined && last.index === range.from - 1 && last.index >= peerFirst;
  const from = hasOverlap ? last.index : range.from;
  let isFirst = hasOverlap;
  for await (const entries of fetchEntries(peer, partitionId, { ...range, from })) {
    const [first, ...others] = entries;
    if (isFirst && (first === undefined || last === undefined || !isSame(first, last)))
      throw repairRefusal(
        `${peer.nodeId} has another entry ${range.from - 1} in partition ${partitionId} than this store, although both are committed`,
      );
    yield* checkedRun(ongoing, isFirst ? others : entries);
    isFirst = false;
  }
}

function* checkedRun(ongoing: OngoingRepair, entries: readonly Entry[]): Generator<StoreItem> {
  const { partitionId } = ongoing.need;
  for (const entry of entries) {
    const { last } = ongoing;
    const joins = last === undefined || (entry.index === last.index + 1 && entry.term >= last.term);
    if (!joins)
      throw repairRefusal(
        `entry ${entry.index} of term ${entry.term} does not join entry ${last.index} of term ${last.term} in partition ${partitionId}`,
      );
    ongoing.last = entry;
  }
  if (entries.length > 0) yield { kind: 'run', partitionId, entries, byteLength: 0 };
}

function isSame(one: Entry, other: Entry): boolean {
  const isSamePosition =
    one.index === other.index && one.term === other.term && one.kind === other.kind;
  return isSamePosition && Buffer.compare(payloadOf(one), payloadOf(other)) === 0;
}
