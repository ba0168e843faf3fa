// Applies the limits of a named log to one replica: counts its entries, and says how far they may
// be dropped. `named-logs.ts` decides when that is done.

import { must } from '../../../base/assert.ts';
import type { RetentionLimits } from '../../../cluster/named-logs.ts';
import type { Entry, LogIndex } from '../../../raft/types.ts';
import {
  effectsOf,
  originalIndex,
  payloadDataStart,
  payloadTimestamp,
  retryElectionTimeouts,
  type SessionEntry,
  storedIndex,
} from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import {
  firstMarks,
  type NamedLogState,
  newLogMarks,
  newNamedLogState,
} from '../state/named-logs.ts';
import type { Partition } from '../state/partition.ts';
import { addEntry, cutMarks, markAt, markStepsOf, passedIndex } from './log-marks.ts';

/** Called when the partition of a named log has been opened. */
export function openNamedLog(replicas: Replicas, partition: Partition): void {
  const { gaps, storage, raft } = partition;
  // A base without marks is where its log begins.
  const marks = storage.durableBase?.marks ?? firstMarks(originalIndex(gaps, storage.baseIndex));
  const isNew = originalIndex(gaps, raft.log.lastIndex) === 0;
  partition.namedLog = newNamedLogState(marks, isNew ? 0 : tickForHolds(replicas));
  noteCompacted(partition);
  replicas.wal._allowLastingLogs?.();
}

/** Holds are not stored, so their owners need until this tick to take them on a new process. */
export function tickForHolds({ node, settings }: Replicas): number {
  return node.tickCount + retryElectionTimeouts * settings.electionTicks;
}

/** Called when a leader's snapshot at `index` has replaced the log. */
export function noteLogReplaced({ namedLog, gaps }: Partition, index: LogIndex): void {
  if (namedLog !== undefined) namedLog.marks = newLogMarks(firstMarks(originalIndex(gaps, index)));
}

export function noteCompacted({ namedLog, gaps, raft }: Partition): void {
  if (namedLog !== undefined)
    cutMarks(namedLog.marks, originalIndex(gaps, raft.log.compactedIndex));
}

/** Takes a committed entry with its original index, and what it holds if it is a session entry. */
type EntryCounter = (entry: Entry, content?: SessionEntry) => void;

/** Counts the application's entries as they are applied; undefined unless the log is named. */
export function entryCounter(replicas: Replicas, partition: Partition): EntryCounter | undefined {
  if (partition.namedLog === undefined) return undefined;
  const { marks } = partition.namedLog;
  const steps = markStepsOf(limitsOfLog(replicas, partition));
  return (entry, content) => {
    const bytes = dataBytesOf(entry, content);
    if (bytes > 0) addEntry(marks, steps, entry.index, bytes, payloadTimestamp(entry));
  };
}

/** Empty data counts as one byte, or such entries would never pass a limit. */
function dataBytesOf(entry: Entry, content: SessionEntry | undefined): number {
  if (content === undefined) return entry.end - payloadDataStart(entry) || 1;
  let bytes = 0;
  for (const { data } of effectsOf(content)) bytes += data.byteLength || 1;
  return bytes;
}

/**
 * The last mark up to `indexMax` before which every entry has passed a limit, as a stored index.
 */
export function droppableIndex(
  replicas: Replicas,
  partition: Partition,
  indexMax: LogIndex,
): LogIndex {
  const { gaps } = partition;
  const { marks } = stateOf(partition);
  const passed = passedIndex(marks, limitsOfLog(replicas, partition), trustedTimeMs(replicas));
  const { index } = markAt(marks, Math.min(passed, originalIndex(gaps, indexMax)));
  return Math.min(indexMax, must(storedIndex(gaps, index), 'a mark is in no gap'));
}

/** About the size of the entries between two stored indexes. */
export function bytesBetween(
  partition: Partition,
  afterIndex: LogIndex,
  throughIndex: LogIndex,
): number {
  const bytesAt = (index: LogIndex): number =>
    markAt(stateOf(partition).marks, originalIndex(partition.gaps, index)).bytes;
  return Math.max(0, bytesAt(throughIndex) - bytesAt(afterIndex));
}

/** About the size of the entries that have passed a limit, and are still there. */
export function bytesBeyondLimits(replicas: Replicas, partition: Partition): number {
  const passed = droppableIndex(replicas, partition, partition.applyState.lastApplied);
  return bytesBetween(partition, partition.raft.log.compactedIndex, passed);
}

/** A log that has left the map is deleted as a whole, and a read-only copy must never change. */
function limitsOfLog({ cluster }: Replicas, { id }: Partition): RetentionLimits {
  return cluster.genesis.isReadOnly ? {} : (cluster.map.entries.get(id)?.log?.keep ?? {});
}

/** A host may start with a clock that is years ahead, so a peer must have agreed with it. */
function trustedTimeMs({ time, peers }: Replicas): number | undefined {
  const isTrusted = time.start === undefined || peers.replicaIds.size === 1;
  return isTrusted ? time.steadyClock.wallMs() : undefined;
}

function stateOf({ namedLog }: Partition): NamedLogState {
  return must(namedLog, 'the partition is a named log');
}
