// Decides whether a shipper may continue the backup that it finds in its destination, or begin one
// there. The id of a cluster proves nothing: any cluster with the same members has the same id, and
// so has a copy of the disks. A backup that cannot be proved to be this cluster's counts as foreign
// (docs/internals/backups.md#ownership).
//
// The shipper is the node that writes the backup, a chain of numbered records whose newest is the
// head. The evidence is in `origin.memory`, on the nodes' disks: marks (the number and digest of
// the last record written to each destination) and the cuts (recovery points) not yet stored.

import { crc32 } from 'node:zlib';
import { KommanderError } from '../base/errors.ts';
import type { PartitionId } from '../ports/wal.ts';
import { type Entry, type LogIndex, payloadOf } from '../raft/types.ts';
import { timestampWallMs } from '../time/timestamp.ts';
import { type Chain, type Head, isBehind } from './chain.ts';
import { destinationError, foreignError } from './destination.ts';
import { lastCutSequence } from './format.ts';
import { matchesMark } from './marks.ts';
import type { Cut, Gathered, KeptCut } from './memory.ts';
import { RecordReader } from './record-reader.ts';

/** How many entries on each side of a stored log's end `timesAgreeAtEnd` checks. */
const searchedEntriesMax = 8;
/** The longest assumed commit delay: a cut may lack a write that was appended this much earlier. */
const commitMsMax = 1_000;

/**
 * A backup may begin in an empty destination only if the cluster has no backup yet, or has been
 * given a new destination.
 * @throws BACKUP_CORRUPT, NO_LEADER
 */
export function checkMayBegin({ origin, objects }: Chain, { places, isMajority }: Gathered): void {
  const { title } = objects;
  const { marks } = origin.memory.summary();
  const [currentMark] = marks;
  const destinationMark = marks.find(({ place }) => place === title);
  if (destinationMark !== undefined) throw destinationError(title, 'empty', destinationMark);
  // All running members must name the new destination. Otherwise each node with a directory of its
  // own would begin another backup when it becomes the shipper.
  if (currentMark !== undefined && [...places.values()].some((place) => place !== title))
    throw destinationError(title, 'empty', currentMark);
  if (isMajority) return;
  throw new KommanderError(
    `${title} is empty, and too few members have told whether this cluster has had a backup; a majority must run`,
    { code: 'NO_LEADER', details: { partitionId: 0 } },
  );
}

/**
 * Proves that the backup is this cluster's.
 *
 * @param cut was taken after `head` was read
 * @returns the last cut of the backup, if the cluster's memory still lists it as not yet stored
 * @throws WRONG_CLUSTER, BACKUP_CORRUPT, BACKUP_STORE_FAILED
 */
export async function checkOwnership(
  chain: Chain,
  head: Head,
  cut: Cut,
): Promise<KeptCut | undefined> {
  const { origin, objects, expected } = chain;
  const { title } = objects;
  const { marks } = origin.memory.summary();
  const destinationMark = marks.find(({ place }) => place === title);
  const foreignBackupError = foreignError(
    title,
    'is that of another cluster with the same members, was continued by a copy of this cluster, or is from before its data was deleted',
  );
  if (head.clusterId !== origin.clusterId)
    throw foreignError(title, `is that of cluster ${head.clusterId}`);
  if (isBehind(chain, cut)) throw foreignBackupError;
  if (destinationMark !== undefined && expected.sequenceMax < destinationMark.sequence)
    throw destinationError(title, 'shorter', destinationMark);
  if (marks.some((mark) => matchesMark(mark, head))) return undefined;
  if (destinationMark !== undefined && head.sequence <= destinationMark.sequence)
    throw foreignBackupError;
  // The record may be ours: its shipper may have stopped after writing it, before remembering it.
  const hasLayout = chain.map !== undefined;
  // It is ours if it adds no cut to an earlier record that has a mark.
  const hasMarkedCut = marks.some(
    ({ sequence, timeMs }) => sequence < head.sequence && timeMs === head.timeMs,
  );
  if (hasLayout && hasMarkedCut) return undefined;
  const rememberedCut = await keptLastCut(chain, head);
  if (rememberedCut !== undefined) return rememberedCut;
  if (hasLayout && (await isInLogs(chain, head, cut))) return undefined;
  throw foreignBackupError;
}

/**
 * The record's last cut, if the cluster remembers it. That is a proof: a cut is remembered before
 * it is written, and no other cluster has the same timestamp and indexes.
 */
async function keptLastCut({ origin, objects }: Chain, head: Head): Promise<KeptCut | undefined> {
  const sequence = lastCutSequence(head);
  if (sequence === 0) return undefined;
  const { cuts, tails } =
    sequence === head.sequence ? head : await new RecordReader(objects).get(sequence);
  const last = cuts.at(-1);
  return origin.memory
    .cuts()
    .find(
      ({ timestamp, indexes }) =>
        timestamp === last?.timestamp &&
        tails.every(({ partitionId }, at) => indexes.get(partitionId) === last.indexes[at]),
    );
}

/**
 * The proof for a backup that no running node remembers, such as one of an earlier release: the
 * logs of this cluster still reach back to where the stored ones end, and agree with them.
 */
async function isInLogs(chain: Chain, head: Head, cut: Cut): Promise<boolean> {
  const tails = new Map(head.tails.map((tail) => [tail.partitionId, tail]));
  /**
   * The stored logs whose end does not identify the cluster: they end with a base (a full copy), or
   * with an empty entry. For these, only the times of nearby entries can be compared.
   */
  const inconclusiveEnds: LogEnd[] = [];
  let hasMatchingWrite = false;
  for (const { partitionId, index: baseIndex, timestamp } of head.bases) {
    const lastIndex = cut.indexes.get(partitionId);
    if (lastIndex === undefined) continue;
    const tail = tails.get(partitionId);
    const entry = tail && (await entryAt(chain, partitionId, tail.index));
    if (tail && (entry === undefined || crc32(payloadOf(entry)) !== tail.checksum)) return false;
    // A payload contains a timestamp, so no other cluster has the same one.
    if (entry !== undefined && payloadOf(entry).byteLength > 0) hasMatchingWrite = true;
    else {
      const storedMs = Math.max(head.timeMs, timestampWallMs(timestamp));
      inconclusiveEnds.push({ partitionId, index: tail?.index ?? baseIndex, lastIndex, storedMs });
    }
  }
  if (!hasMatchingWrite && chain.origin.isForeignName(head.layout)) return false;
  const sinceMs = hasMatchingWrite ? 0 : head.timeMs - commitMsMax;
  for (const end of inconclusiveEnds)
    if (!(await timesAgreeAtEnd(chain, end, sinceMs))) return false;
  return true;
}

interface LogEnd {
  readonly partitionId: PartitionId;
  /** The last entry that the store has, and the last one that the cluster has. */
  readonly index: LogIndex;
  readonly lastIndex: LogIndex;
  /** No entry that the store has is later than this time. */
  readonly storedMs: number;
}

/**
 * Whether the times of the cluster's entries agree with this end of a stored log: no write just up
 * to it is later than `storedMs`, and no write just after it is earlier than `sinceMs`.
 */
async function timesAgreeAtEnd(chain: Chain, end: LogEnd, sinceMs: number): Promise<boolean> {
  const { partitionId, index, lastIndex, storedMs } = end;
  const timeOf = (entry: Entry): number | undefined => {
    const timestamp = chain.origin.timestampOf(entry);
    return timestamp === undefined ? undefined : timestampWallMs(timestamp);
  };
  for (let at = index; at > Math.max(0, index - searchedEntriesMax); at--) {
    const entry = await entryAt(chain, partitionId, at);
    if (entry === undefined) break;
    if ((timeOf(entry) ?? 0) > storedMs) return false;
  }
  for (let at = index + 1; at <= Math.min(lastIndex, index + searchedEntriesMax); at++) {
    const entry = await entryAt(chain, partitionId, at);
    if (entry === undefined || (timeOf(entry) ?? Infinity) < sinceMs) return false;
  }
  return true;
}

/** Undefined if no node has this committed entry any more. */
async function entryAt(
  { origin, objects }: Chain,
  partitionId: PartitionId,
  index: LogIndex,
): Promise<Entry | undefined> {
  const range = { partitionId, afterIndex: index - 1, throughIndex: index };
  for await (const [entry] of origin.entries(range, objects.signal)) return entry;
  return undefined;
}
