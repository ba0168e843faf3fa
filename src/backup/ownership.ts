// Keeps a cluster from writing into another cluster's continuous backup. Decides whether the
// shipper (the node that writes the backup) may continue the backup that it finds in its
// destination, or begin one there. The id of a cluster proves nothing: any cluster with the same
// members has the same id, and so has a copy of the disks. A backup that cannot be proved to be
// this cluster's counts as foreign (docs/internals/backups.md#ownership).
//
// A backup is a chain of numbered records; the newest is the head. Records contain cuts: recovery
// points, with one log index per partition.
//
// The evidence is `origin.localState`: what the cluster (`origin`) persists
// about the backup on its nodes' own disks. It has a mark for each destination (the number and
// digest of the last record written there), and the cuts that are in no record yet.
//
// A destination is identified by one string, called `title` in a store and `place` in a mark.

import { crc32 } from 'node:zlib';
import { KommanderError } from '../base/errors.ts';
import type { PartitionId } from '../ports/wal.ts';
import { type Entry, type LogIndex, payloadOf } from '../raft/types.ts';
import { timestampWallMs } from '../time/timestamp.ts';
import { type Chain, type Head, isBehind } from './chain.ts';
import { checkMark, destinationError, foreignError } from './destination.ts';
import { lastCutSequence } from './format.ts';
import { matchesMark } from './marks.ts';
import type { Cut, Gathered, KeptCut, Mark } from './memory.ts';
import { unlessDamaged } from './objects.ts';
import { RecordReader } from './record-reader.ts';
import { missingObject } from './retention.ts';

/** How many entries on each side of a stored log's end `timesAgreeAtEnd` checks. */
const searchedEntriesMax = 8;
/** The longest assumed commit delay: a cut may lack a write that was appended this much earlier. */
const commitMsMax = 1_000;

/**
 * A backup may begin in an empty destination only if the cluster has no backup yet, or has been
 * given a new destination. `destinations` are those of the other running members.
 * @throws BACKUP_CORRUPT, NO_LEADER
 */
export function checkMayBegin(
  { origin, objects }: Chain,
  { destinations, isMajority }: Gathered,
): void {
  const { title } = objects;
  const { marks } = origin.localState.summary();
  const [currentMark] = marks;
  const destinationMark = marks.find(({ place }) => place === title);
  if (destinationMark !== undefined) throw destinationError(title, 'empty', destinationMark);
  // All running members must name the new destination. Otherwise each node with a directory of its
  // own would begin another backup when it becomes the shipper.
  if (currentMark !== undefined && [...destinations.values()].some((place) => place !== title))
    throw destinationError(title, 'empty', currentMark);
  if (isMajority) return;
  throw new KommanderError(
    `${title} is empty, and too few members have told whether this cluster has had a backup; a majority of them must answer`,
    { code: 'NO_LEADER', details: { partitionId: 0 } },
  );
}

/**
 * Throws unless the backup can be proved to be this cluster's. The proofs, in order: a mark matches
 * the head; the head adds no cut to a marked record; the cluster has persisted the head's last cut;
 * the cluster's logs agree with the stored ones.
 *
 * @param cut was taken after `head` was read
 * @returns the last cut of the backup, if `origin.localState` still lists it as not yet stored
 * @throws WRONG_CLUSTER, BACKUP_CORRUPT, BACKUP_STORE_FAILED
 */
export async function checkOwnership(
  chain: Chain,
  head: Head,
  cut: Cut,
): Promise<KeptCut | undefined> {
  const { origin, objects, expectation } = chain;
  const { title } = objects;
  const { marks } = origin.localState.summary();
  const destinationMark = marks.find(({ place }) => place === title);
  const foreignBackupError = foreignError(
    title,
    'is that of another cluster with the same members, was continued by a copy of this cluster, or is from before its data was deleted',
  );
  if (head.clusterId !== origin.clusterId)
    throw foreignError(title, `is that of cluster ${head.clusterId}`);
  if (isBehind(chain, cut)) throw foreignBackupError;
  if (destinationMark !== undefined && expectation.sequenceMax < destinationMark.sequence)
    throw destinationError(title, 'shorter', destinationMark);
  if (marks.some((mark) => matchesMark(mark, head))) return undefined;
  if (destinationMark !== undefined && head.sequence <= destinationMark.sequence)
    throw foreignBackupError;
  await checkNotStray(chain, head, destinationMark);
  // No mark matches the head, but it may still be ours: its shipper may have stopped between
  // writing the record and persisting the mark. Two of the remaining proofs need the partition map,
  // which is undefined if it could not be read from the backup.
  const hasPartitionMap = chain.map !== undefined;
  // `timeMs` is the time of the last cut up to a record. If it is the same for the head and for an
  // earlier record that we have marked, the head still ends with our cut, so it is ours.
  const hasMarkedCut = marks.some(
    ({ sequence, timeMs }) => sequence < head.sequence && timeMs === head.timeMs,
  );
  if (hasPartitionMap && hasMarkedCut) return undefined;
  const persistedCut = await keptLastCut(chain, head);
  if (persistedCut !== undefined) return persistedCut;
  if (hasPartitionMap && (await isInLogs(chain, head, { cut, mark: destinationMark })))
    return undefined;
  throw foreignBackupError;
}

/**
 * A record that was under way when the destination was exchanged lies in the wrong one. It is ours,
 * but what it needs is not there, and neither are our records before it. The mark may lag by any
 * number of records, so its own record may be merged or expired even in the right destination.
 */
async function checkNotStray(chain: Chain, head: Head, mark: Mark | undefined): Promise<void> {
  const { objects } = chain;
  const sequence = head.sequence - 1;
  if (sequence === 0 || (await missingObject(objects, head)) === undefined) return;
  const previous = await unlessDamaged(new RecordReader(objects).get(sequence));
  // No other backup has a layout of this name.
  if (mark?.sequence !== sequence && previous?.layout === head.layout) return;
  if (mark !== undefined) await checkMark(objects, mark);
  else if (previous === undefined && chain.map === undefined)
    throw destinationError(objects.title, 'unknown', { place: objects.title, sequence });
}

/**
 * The backup's last cut, if `origin.localState` has it. That is a proof: a cut is persisted there
 * before it is written to the backup, and no other cluster has the same timestamp and indexes.
 */
async function keptLastCut({ origin, objects }: Chain, head: Head): Promise<KeptCut | undefined> {
  const sequence = lastCutSequence(head);
  if (sequence === 0) return undefined;
  const { cuts, tails } =
    sequence === head.sequence ? head : await new RecordReader(objects).get(sequence);
  const last = cuts.at(-1);
  return origin.localState
    .cuts()
    .find(
      ({ timestamp, indexes }) =>
        timestamp === last?.timestamp &&
        tails.every(({ partitionId }, at) => indexes.get(partitionId) === last.indexes[at]),
    );
}

/**
 * The proof for a backup of which no running node has a mark or cut, such as one from before
 * marks: the logs of this cluster still reach back to where the stored ones end, and agree with
 * them.
 */
async function isInLogs(
  chain: Chain,
  head: Head,
  { cut, mark }: { readonly cut: Cut; readonly mark: Mark | undefined },
): Promise<boolean> {
  // A partition is stored as a base (a full copy) and a tail (the log entries after that copy).
  const tails = new Map(head.tails.map((tail) => [tail.partitionId, tail]));
  /**
   * The stored logs whose end does not identify the cluster: they end with the base, or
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
  // `head.layout` names the stored object with the partition map. The name reveals which data
  // directory wrote it, and a foreign one is a directory that this cluster does not know.
  if (!hasMatchingWrite && chain.origin.isForeignName(head.layout)) return false;
  if (!hasMatchingWrite && mark !== undefined) {
    // Times alone do not outweigh another record under the marked number. And if all partitions of
    // the backup were merged away, that record is the only evidence.
    const marked = await unlessDamaged(new RecordReader(chain.objects).get(mark.sequence));
    if (marked === undefined ? inconclusiveEnds.length === 0 : !matchesMark(mark, marked))
      return false;
  }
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
