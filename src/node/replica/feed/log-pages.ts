// Serves the applied part of this node's logs in pages, to the feeds (the application's readers of
// the log) on this node and on peers. Nothing is kept for a feed between two pages.

import {
  block,
  type Codec,
  choice,
  list,
  optional,
  record,
  variant,
  whole,
} from '../../../base/codec.ts';
import { KommanderError } from '../../../base/errors.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { type Entry, EntryKind, LogEntry, type LogIndex, payloadOf } from '../../../raft/types.ts';
import { smallestFrameLimit, type Topic } from '../../peers/index.ts';
import { checkOpen, nowMs, waited, withPayload } from '../../shared/index.ts';
import { isFollowing } from '../lag/lagging-replica.ts';
import { rangeStepIn } from '../range-versions.ts';
import { entriesAfterSkips } from '../skip-gate.ts';
import type { Replicas } from '../state/context.ts';
import type { FeedState } from '../state/feed.ts';
import { within } from '../state/log-pages.ts';
import { isLogDropped, type Partition } from '../state/partition.ts';

export const feedLimits = {
  pageEntriesMax: 1_024,
  /** A larger entry is a page of its own. */
  pageBytesMax: 262_144,
  /** Election timeouts after which a waiting feed notices that its replica has lost the leader. */
  waitElections: 4,
  /** Election timeouts after the last request for which the log of a merged partition stays. */
  keptElections: 60,
} as const;

export interface PageRequest {
  readonly partitionId: PartitionId;
  readonly fromIndex: LogIndex;
  readonly waitMs: number;
}

export type PageAnswer =
  /** Consecutive from `fromIndex`; empty if none came in time. */
  | { readonly kind: 'page'; readonly entries: readonly Entry[] }
  /**
   * This node lacks the entry and does not expect it, or its disk does not answer. `firstIndex`:
   * where its log begins, if it has one.
   */
  | { readonly kind: 'missing'; readonly firstIndex: LogIndex | undefined };

interface Waiting {
  readonly signal: AbortSignal | undefined;
  /**
   * Whether to wait for as long as the replica follows a leader, which keeps idle feeds cheap.
   * False for a peer, which must get its answer in time.
   */
  readonly waitsIndefinitely: boolean;
}

const entryKind = choice([EntryKind.normal, EntryKind.confChange]);
const entryCodec: Codec<Entry> = {
  write(writer, entry) {
    writer.varint(entry.index);
    writer.varint(entry.term);
    entryKind.write(writer, entry.kind);
    block.write(writer, payloadOf(entry));
  },
  read(reader) {
    const [index, term, kind] = [reader.varint(), reader.varint(), entryKind.read(reader)];
    const bytes = block.read(reader);
    return new LogEntry(index, term, kind, bytes, 0, bytes.byteLength);
  },
};

export const pageTopic: Topic<PageRequest, PageAnswer, Replicas> = {
  name: 'entries',
  request: record<PageRequest>({ partitionId: whole, fromIndex: whole, waitMs: whole }),
  response: variant<PageAnswer>({
    page: { entries: list(entryCodec, feedLimits.pageEntriesMax) },
    missing: { firstIndex: optional(whole) },
  }),
  isReadOnly: true,
  async answer(replicas, request, from) {
    const waiting = { signal: undefined, waitsIndefinitely: false };
    const answer = await servePage(replicas, request, waiting);
    if (answer.kind !== 'page') return answer;
    // The smallest frames take less than a page. Half is left for the indexes and terms.
    const bytesMax = smallestFrameLimit(replicas.peers, [from]).frameBytesMax / 2;
    return { kind: 'page', entries: within(answer.entries, bytesMax) };
  },
};

/** @throws QUEUE_FULL, ABORTED, NODE_CLOSED, WAL_CORRUPT */
export async function servePage(
  replicas: Replicas,
  { partitionId, fromIndex, waitMs }: PageRequest,
  waiting: Waiting,
): Promise<PageAnswer> {
  checkOpen(replicas);
  const partition = partitionWithLog(replicas, partitionId);
  if (partition === undefined) return { kind: 'missing', firstIndex: undefined };
  const { log } = partition.raft;
  const missing = { kind: 'missing', firstIndex: log.compactedIndex + 1 } as const;
  if (fromIndex <= log.compactedIndex) return missing;
  if (fromIndex > partition.applyState.lastApplied) {
    if (partition.stopError !== undefined || !isFollowing(replicas, partition)) return missing;
    await untilApplied(replicas, partition, { ...waiting, waitMs });
  }
  const { overdueCount } = feedingOf(replicas, partition);
  const isStored = fromIndex < log.tailFirstIndex;
  if (isStored && overdueCount > 0) return missing;
  const limits = { waitMs: replicas.settings.electionMs, signal: waiting.signal };
  const entries = await (isStored
    ? storedPage(replicas, partition, fromIndex, limits)
    : appliedEntries(replicas, partition, fromIndex));
  return entries === undefined ? missing : { kind: 'page', entries };
}

/**
 * Reads applied entries from a disk that may hang; undefined if the entries have not come after
 * `waitMs`.
 * @throws ABORTED, WAL_CORRUPT
 */
export async function storedPage(
  replicas: Replicas,
  partition: Partition,
  fromIndex: LogIndex,
  { waitMs, signal }: { readonly waitMs: number; readonly signal: AbortSignal | undefined },
): Promise<readonly Entry[] | undefined> {
  const feeding = feedingOf(replicas, partition);
  return await waited({ deadlineMs: Number.POSITIVE_INFINITY, signal }, (wait) => {
    let isOverdue = false;
    const giveUp = (): void => {
      isOverdue = true;
      feeding.overdueCount += 1;
      wait.succeed(undefined);
    };
    const timer = replicas.settings.clock.setTimer(waitMs, giveUp);
    // The end of the replica or the node must end the wait too.
    const check = (): void => {
      if (partition.stopError !== undefined || replicas.node.state !== 'running')
        wait.succeed(undefined);
    };
    feeding.wakeCallbacks.add(check);
    appliedEntries(replicas, partition, fromIndex)
      .finally(() => {
        timer.cancel();
        feeding.wakeCallbacks.delete(check);
        if (isOverdue) feeding.overdueCount -= 1;
      })
      .then(
        (entries) => wait.succeed(entries),
        (error: unknown) => wait.fail(error as Error),
      );
  });
}

/** The partition, if this node has a log of it. */
export function partitionWithLog(
  replicas: Replicas,
  partitionId: PartitionId,
): Partition | undefined {
  const partition =
    replicas.partitions.get(partitionId) ??
    [...replicas.ranges.retiredPartitions].find(
      (each) => each.id === partitionId && !isLogDropped(each),
    );
  if (partition === undefined || partition.keyRange.applied.isEmptied) return undefined;
  const { log, progress, id } = partition.raft;
  return log.lastIndex > 0 || progress.has(id) ? partition : undefined;
}

/**
 * Resolves when the replica applies an entry or stops, or after `waitMs`.
 * @throws QUEUE_FULL, ABORTED
 */
export async function untilApplied(
  replicas: Replicas,
  partition: Partition,
  { waitMs, signal, waitsIndefinitely }: Waiting & { readonly waitMs: number },
): Promise<void> {
  const { clock, queuedEntriesMax } = replicas.settings;
  const { wakeCallbacks } = feedingOf(replicas, partition);
  if (wakeCallbacks.size >= queuedEntriesMax) {
    throw new KommanderError(
      `${queuedEntriesMax} feeds wait for partition ${partition.id}, the maximum; end some first`,
      { code: 'QUEUE_FULL', details: { partitionId: partition.id, queuedEntriesMax } },
    );
  }
  let wake = (): void => {};
  const check = (): void => {
    if (waitsIndefinitely && isFollowing(replicas, partition))
      timer = clock.setTimer(waitMs, check);
    else wake();
  };
  let timer = clock.setTimer(waitMs, check);
  try {
    await waited<void>({ deadlineMs: Number.POSITIVE_INFINITY, signal }, (wait) => {
      wake = () => wait.succeed();
      wakeCallbacks.add(wake);
    });
  } finally {
    wakeCallbacks.delete(wake);
    timer.cancel();
  }
}

/**
 * Returns the partition's feed state, and notes that a feed reads the partition now. `overdueCount`
 * counts the disk reads that have timed out and still hang.
 */
function feedingOf(replicas: Replicas, partition: Partition): FeedState {
  partition.feedState ??= { wakeCallbacks: new Set(), keptUntilMs: 0, overdueCount: 0 };
  partition.feedState.keptUntilMs =
    nowMs(replicas) + feedLimits.keptElections * replicas.settings.electionMs;
  return partition.feedState;
}

/**
 * A feed ends at a seal (the entry that freezes the source of a merge). It must not end at the seal
 * of an aborted merge, so such a seal is shown as an empty entry.
 */
function shownEntries(
  replicas: Replicas,
  partition: Partition,
  entries: readonly Entry[],
): readonly Entry[] {
  const { version, sealedFor } = partition.keyRange.applied;
  return entriesAfterSkips(replicas, partition, entries).map((entry) => {
    const step = rangeStepIn(entry);
    const isAbortedSeal =
      step?.kind === 'seal' && (sealedFor === undefined || step.version < version);
    return isAbortedSeal ? withPayload(entry, undefined) : entry;
  });
}

/** The page is empty if its first entry is not applied yet, or has left the log meanwhile. */
async function appliedEntries(
  replicas: Replicas,
  partition: Partition,
  fromIndex: LogIndex,
): Promise<readonly Entry[]> {
  const { id: partitionId, applyState } = partition;
  const { log } = partition.raft;
  const { pageEntriesMax, pageBytesMax: bytesMax } = feedLimits;
  const pageEnd = Math.min(applyState.lastApplied + 1, fromIndex + pageEntriesMax);
  const isGone = (): boolean =>
    fromIndex <= log.compactedIndex || partitionWithLog(replicas, partitionId) === undefined;
  if (fromIndex >= pageEnd || isGone()) return [];
  const { tail, tailFirstIndex } = log;
  if (fromIndex >= tailFirstIndex) {
    const entries = tail.slice(fromIndex - tailFirstIndex, pageEnd - tailFirstIndex);
    return shownEntries(replicas, partition, within(entries, bytesMax));
  }
  try {
    const endIndex = Math.min(pageEnd, tailFirstIndex);
    const entries = await replicas.wal.read({ partitionId, fromIndex, endIndex, bytesMax });
    return shownEntries(replicas, partition, entries);
  } catch (error) {
    if (isGone()) return [];
    throw error;
  }
}
