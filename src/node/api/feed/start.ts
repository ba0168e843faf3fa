// Finds the entry at which a feed begins, from its option `from`: an index, the first entry that is
// kept, a time, or the end of the log. Timestamps rise along a log, so a time is found by a binary
// search over the same pages that the feed reads.

import { isKommanderError } from '../../../base/errors.ts';
import { isRetired } from '../../../cluster/partition-map.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Entry, LogIndex } from '../../../raft/types.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import { retry, retryOn } from '../../peers/index.ts';
import {
  aheadEntriesMax,
  currentBounds,
  isFarAhead,
  type LogBounds,
  leadersBounds,
  otherHistory,
  partitionOf,
  storedFrom,
} from '../../replica/index.ts';
import type {
  FeedEnd,
  FeedEntry,
  FeedOptions,
  WaitLimits,
  WaitOptions,
} from '../../shared/index.ts';
import {
  badArgument,
  gapsOf,
  hasPayload,
  limitsOf,
  nowMs,
  originalIndex,
  payloadTimestamp,
  storedIndex,
} from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import { callTimeOf, timestampOfCall } from './call-time.ts';
import {
  type Cursor,
  checkPartition,
  isReached,
  newCursor,
  nextPage,
  searchMsMax,
} from './sources.ts';

/** Whether an entry comes before the start of a feed. It gets the index that the program knows. */
type IsEarly = (entry: Pick<FeedEntry, 'index' | 'timestamp'>) => boolean;

export interface FeedStart {
  /** The stored index from which the log is read. */
  readonly index: LogIndex;
  /** That entry may hold a batch that begins earlier, and a time may lie in the future. */
  readonly isEarly: IsEarly;
}

/** Election timeouts for one attempt to learn the bounds of a log. */
const attemptElections = 2;
const whenUnanswered = retryOn(
  'NO_LEADER',
  'NOT_LEADER',
  'NO_REPLICA',
  'PEER_UNAVAILABLE',
  'READ_TIMEOUT',
);

/** @throws as `entries` */
export async function findEnd(
  api: Api,
  partitionId: PartitionId,
  options: WaitOptions,
): Promise<FeedEnd> {
  const call = callTimeOf(api);
  // These entries are from before the call, even if a correction of the time makes them seem later.
  const committedIndex = api.replicas.partitions.get(partitionId)?.raft.log.commitIndex ?? 0;
  const cursor = newCursor(api, partitionId, options);
  // The answer may include writes that the caller has begun since the call.
  const bounds = await awaitBounds(api, cursor);
  const lastIndex = originalIndex(gapsOf(api.cluster.genesis.gaps, partitionId), bounds.lastIndex);
  const end = { lastIndex, timestamp: timestampOfCall(api, call) };
  const { index, earlyIndex } = await search(api, cursor, bounds, isUpTo(end));
  const knownIndex = Math.max(earlyIndex, committedIndex);
  // A replica that has just got a snapshot knows less of the dropped entries than its leader.
  const isUnsure = bounds.passedTimestamp > end.timestamp && index > knownIndex + 1;
  const kept = isUnsure ? await awaitBounds(api, cursor, leadersBounds) : bounds;
  // The search passes over entries that are gone. Unless those are known to be from before the
  // call, the feed begins before them, and so fails.
  const isKeptSinceCall = kept.passedTimestamp <= end.timestamp;
  const safeIndex = isKeptSinceCall ? kept.firstIndex : lowestIndex(api, partitionId);
  return { ...end, index: Math.min(index, Math.max(safeIndex, knownIndex + 1)) };
}

export function startAtEnd(end: FeedEnd): FeedStart {
  return { index: end.index, isEarly: isUpTo(end) };
}

function isUpTo(end: Omit<FeedEnd, 'index'>): IsEarly {
  return ({ index, timestamp }) => index <= end.lastIndex && timestamp <= end.timestamp;
}

/** @throws as `entries` */
export async function feedStart(
  api: Api,
  cursor: Cursor,
  from: Exclude<FeedOptions['from'], 'end' | undefined>,
): Promise<FeedStart> {
  if (from === 'first') return { index: await firstIndexOf(api, cursor), isEarly: () => false };
  if (from instanceof Date) {
    const timeMs = from.getTime();
    if (Number.isNaN(timeMs)) throw badArgument('from', from);
    const isEarly: IsEarly = ({ timestamp }) => timestampWallMs(timestamp) < timeMs;
    return search(api, cursor, await awaitBounds(api, cursor), isEarly);
  }
  const gaps = gapsOf(api.cluster.genesis.gaps, cursor.partitionId);
  if (!Number.isSafeInteger(from) || from < 1)
    throw badArgument(
      'from',
      `${String(from)}; expected an index from 1, 'first', 'end' or a Date`,
    );
  const index = gaps.length === 0 ? from : await storedStart(api, cursor, from);
  const floorIndex = originalIndex(gaps, index);
  return { index, isEarly: (entry) => entry.index < floorIndex };
}

/**
 * The stored index at which a feed begins in a log with gaps. `from` is refused if it follows a
 * lost entry, or lies far beyond the end of the log: it cannot come from this log.
 * @throws ENTRIES_COMPACTED its position is from another history
 */
async function storedStart(api: Api, cursor: Cursor, from: LogIndex): Promise<LogIndex> {
  const { partitionId, options } = cursor;
  checkPartition(api, partitionId);
  const partition = api.replicas.partitions.get(partitionId);
  const log = { gaps: gapsOf(api.cluster.genesis.gaps, partitionId), raft: partition?.raft };
  const index = storedFrom(log, from);
  if (index === undefined) throw otherHistory(partitionId, from);
  if (!isFarAhead(log, index) || isRetired(api.cluster.map, partitionId)) return index;
  // This node may only be behind, or have no log of the partition, in which case it asks its peers.
  const probe = { partitionId, options, nextIndex: index - aheadEntriesMax, peer: undefined };
  if (await isReached(api, probe)) return index;
  throw otherHistory(partitionId, from);
}

/**
 * A named log is read from where a current replica keeps it, because what lies before is about to
 * be dropped. Any other log, and one without a leader, is read from the longest copy.
 */
async function firstIndexOf(api: Api, cursor: Cursor): Promise<LogIndex> {
  const { partitionId, options } = cursor;
  if (!isNamed(api, partitionId)) return lowestIndex(api, partitionId);
  try {
    const { signal, deadlineMs } = attemptLimits(api, limitsOf(api, options, searchMsMax));
    return (await boundsWithin(api, partitionId, { signal, deadlineMs })).firstIndex;
  } catch (error) {
    if (!isKommanderError(error) || !whenUnanswered.mayRetry(error, false)) throw error;
    return lowestIndex(api, partitionId);
  }
}

function isNamed({ cluster }: Api, partitionId: PartitionId): boolean {
  return cluster.map.entries.get(partitionId)?.log !== undefined;
}

function lowestIndex({ cluster }: Api, partitionId: PartitionId): LogIndex {
  return (storedIndex(gapsOf(cluster.genesis.gaps, partitionId), 0) ?? 0) + 1;
}

function awaitBounds(
  api: Api,
  { partitionId, options }: Cursor,
  ask = currentBounds,
): Promise<LogBounds> {
  return boundsWithin(api, partitionId, limitsOf(api, options, searchMsMax), ask);
}

function boundsWithin(
  api: Api,
  partitionId: PartitionId,
  limits: WaitLimits,
  ask = currentBounds,
): Promise<LogBounds> {
  return retry(api.peers, limits, whenUnanswered, () => {
    checkPartition(api, partitionId);
    const partition = partitionOf(api.replicas, partitionId);
    return ask(api.replicas, partition, attemptLimits(api, limits));
  });
}

function attemptLimits(api: Api, { deadlineMs, signal }: WaitLimits): WaitLimits {
  const attemptEndMs = nowMs(api) + attemptElections * api.settings.electionMs;
  return { deadlineMs: Math.min(deadlineMs, attemptEndMs), signal };
}

/**
 * The first entry that is not early, or the one after the end. Each step halves the range.
 * `earlyIndex` is the last early entry that was read, or 0.
 */
async function search(
  api: Api,
  cursor: Cursor,
  bounds: LogBounds,
  isEarly: IsEarly,
): Promise<FeedStart & { readonly earlyIndex: LogIndex }> {
  const { partitionId } = cursor;
  const gaps = gapsOf(api.cluster.genesis.gaps, partitionId);
  const isEarlyEntry = (entry: Entry): boolean =>
    isEarly({ index: originalIndex(gaps, entry.index), timestamp: payloadTimestamp(entry) });
  let low = isNamed(api, partitionId) ? bounds.firstIndex : lowestIndex(api, partitionId);
  let high = bounds.lastIndex + 1;
  let earlyIndex = 0;
  // Most feeds begin near the end.
  for (let middle = high - 1; low < high; middle = low + Math.floor((high - low) / 2)) {
    const { entries, keptIndex } = await stampedEntries(api, cursor, middle, high);
    const lastEarly = entries.findLast(isEarlyEntry);
    earlyIndex = lastEarly?.index ?? earlyIndex;
    low = Math.max(low, keptIndex, earlyIndex + 1);
    if (lastEarly === undefined && keptIndex === 0) high = middle;
    else if (lastEarly !== entries.at(-1)) high = low;
  }
  return { index: low, isEarly, earlyIndex };
}

/**
 * The next entries before `endIndex` that have timestamps. If the log begins only after
 * `fromIndex`, there are none, and `keptIndex` says where; otherwise it is 0.
 */
async function stampedEntries(
  api: Api,
  cursor: Cursor,
  fromIndex: LogIndex,
  endIndex: LogIndex,
): Promise<{ readonly entries: readonly Entry[]; readonly keptIndex: LogIndex }> {
  for (cursor.nextIndex = fromIndex; cursor.nextIndex < endIndex;) {
    const page = await pageOrKeptIndex(api, cursor);
    if (typeof page === 'number') return { entries: [], keptIndex: page };
    const entries = page.filter((entry) => entry.index < endIndex && hasPayload(entry));
    if (entries.length > 0) return { entries, keptIndex: 0 };
    cursor.nextIndex += page.length;
  }
  return { entries: [], keptIndex: 0 };
}

/** As `nextPage`, but if the log begins after the cursor, the stored index of its first entry. */
export async function pageOrKeptIndex(
  api: Api,
  cursor: Cursor,
): Promise<readonly Entry[] | LogIndex> {
  try {
    return await nextPage(api, cursor);
  } catch (error) {
    if (!isKommanderError(error, 'ENTRIES_COMPACTED')) throw error;
    const { firstIndex } = error.details;
    const gaps = gapsOf(api.cluster.genesis.gaps, cursor.partitionId);
    const before = firstIndex === undefined ? undefined : storedIndex(gaps, firstIndex - 1);
    if (before === undefined || before < cursor.nextIndex) throw error;
    return before + 1;
  }
}
