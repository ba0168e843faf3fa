// Keeps a replay from changing the past. The node notes the hash of each command's outcome in a
// file. When a later process applies the same entry, its machine is told that hash, and stops
// before another outcome reaches a store or a caller
// (docs/internals/state-machines.md#replays-under-other-code).

import type { CommittedEntry } from '../../../ports/state-machine.ts';
import type { StoredPartition } from '../../../ports/wal.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import { nowMs, OutcomeFiles } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import { hasReplica, type Partition } from '../state/partition.ts';
import { hasherOf, replayHashAt } from './outcome-history.ts';

export const replayCheckLimits = {
  /**
   * The outcomes are written before their callers are answered, as long as that takes at most this
   * share of the time. Otherwise they wait, so a killed node may lack the last ones.
   */
  timeShare: 0.005,
  /** The share while no command is applied, so that the files of many partitions catch up. */
  idleTimeShare: 0.1,
  /** The unused time that is saved up for a burst of writes. */
  savedMsMax: 20,
  /** While the log waits for the disk this long, a write might block the event loop. */
  diskMsMax: 50,
  /** The outcomes that may wait, for all partitions together. Further ones are not noted. */
  pendingCountMax: 262_144,
  /** The files that stay open until the next tick. Thousands would use up the descriptors. */
  openCountMax: 8,
};

/** The ticks between two searches for files that are no longer needed. */
const sweepTicks = 64;

/** Finds the files of earlier processes. Called before the partitions are opened. */
export function loadReplayCheck({ replayCheck, settings }: Replicas): void {
  if (settings.evidenceDirectory === undefined) return;
  for (const [id, files] of OutcomeFiles.find(settings.evidenceDirectory))
    replayCheck.files.set(id, files);
}

/**
 * After a crash, the stored commit index lacks the last entries, which would then be compared only
 * after the start. The only member commits its whole log anyway, so it can replay them at once.
 */
export function withNotedCommit(replicas: Replicas, stored: StoredPartition): StoredPartition {
  const { partitionId, hardState, lastIndex } = stored;
  const notedIndex = replicas.replayCheck.files.get(partitionId)?.earlierIndex ?? 0;
  const commitIndex = Math.min(notedIndex, lastIndex);
  if (replicas.cluster.roster.members.length > 1 || commitIndex <= hardState.commitIndex)
    return stored;
  return { ...stored, hardState: { ...hardState, commitIndex } };
}

/** Tells the machine what an earlier process has noted of the entries that it gets next. */
export function expectOutcomes(
  replicas: Replicas,
  partition: Partition,
  entries: readonly CommittedEntry[],
): void {
  const hasher = hasherOf(partition);
  if (hasher === undefined) return;
  hasher.expected = undefined;
  const files = replicas.replayCheck.files.get(partition.id);
  if (files === undefined || (entries[0]?.index ?? 0) > files.earlierIndex) return;
  const acceptedMs = acceptedMsOf(replicas, partition);
  const expected = new Map<LogIndex, number>();
  for (const { index, timestamp } of entries) {
    const hash = files.earlierHashOf(index, timestamp);
    if (hash !== undefined && timestampWallMs(timestamp) > acceptedMs) expected.set(index, hash);
  }
  hasher.expected = expected;
}

/**
 * The time up to which commands may have new outcomes. A replay is meant to correct a replica that
 * may have diverged, and to leave out an entry that an administrator has skipped.
 */
function acceptedMsOf({ settings, skips }: Replicas, { id, outcomes, storage }: Partition): number {
  const baseIndex = storage.durableBase?.machineIndex ?? 0;
  const isSkipping = skips.byPartition.get(id)?.entries.some(({ index }) => index > baseIndex);
  if (isSkipping || outcomes?.suspectedDivergence !== undefined) return Infinity;
  return Date.parse(settings.acceptOutcomesUntil ?? '') || -Infinity;
}

/** Notes the outcomes of the entries that the machine has just applied. */
export function keepOutcomes(
  replicas: Replicas,
  partition: Partition,
  entries: readonly CommittedEntry[],
): void {
  const { replayCheck, node, settings } = replicas;
  // The code of the workflows comes with the library.
  if (settings.evidenceDirectory === undefined || partition.versionState?.facts._comesWithRelease)
    return;
  const { hashes = [], expected } = hasherOf(partition) ?? {};
  if (hashes.length === 0 || expected?.size === hashes.length / 3) return;
  // The start may yet be refused, and the former code must not meet the outcomes of this one.
  const untilMs = node.isReplaying ? acceptedMsOf(replicas, partition) : Infinity;
  const records = replayCheck.pending.get(partition.id) ?? [];
  let entryAt = 0;
  for (let at = 0; at < hashes.length; at += 3) {
    const index = hashes[at] as LogIndex;
    while ((entries[entryAt] as CommittedEntry).index < index) entryAt += 1;
    const { timestamp } = entries[entryAt] as CommittedEntry;
    if (untilMs < Infinity && timestampWallMs(timestamp) > untilMs) break;
    if (replayCheck.pendingCount >= replayCheckLimits.pendingCountMax) break;
    // A store that is rebuilt gets entries a second time.
    if (index <= (records[records.length - 3] ?? 0)) continue;
    records.push(index, timestamp | 0, replayHashAt(hashes, at));
    replayCheck.pendingCount += 1;
  }
  if (records.length > 0) replayCheck.pending.set(partition.id, records);
  replayCheck.isIdle = false;
  writeOutcomes(replicas);
}

/** Writes what waits, the oldest first. @param isClosing the time that it takes does not matter */
function writeOutcomes(replicas: Replicas, isClosing = false): void {
  const { replayCheck, settings, writer, node } = replicas;
  const { pending, files, open, isIdle } = replayCheck;
  if (pending.size === 0 || settings.evidenceDirectory === undefined) return;
  const { timeShare, idleTimeShare, savedMsMax, diskMsMax } = replayCheckLimits;
  let timeMs = nowMs(replicas);
  if (timeMs - (writer.busySinceMs ?? timeMs) > diskMsMax) return;
  for (const [id, records] of pending) {
    if (timeMs < replayCheck.notBeforeMs && !isClosing) return;
    const own = files.get(id) ?? new OutcomeFiles(settings.evidenceDirectory, id);
    files.set(id, own);
    own.write(records);
    if (node.state === 'running' && open.size < replayCheckLimits.openCountMax) open.add(own);
    else if (!open.has(own)) own.close();
    pending.delete(id);
    replayCheck.pendingCount -= records.length / 3;
    const beganMs = timeMs;
    timeMs = nowMs(replicas);
    // One pause of the process must not keep the outcomes waiting for minutes.
    const spentMs = Math.min(timeMs - beganMs, savedMsMax / 4);
    const savedSinceMs = Math.max(replayCheck.notBeforeMs, timeMs - savedMsMax / timeShare);
    replayCheck.notBeforeMs = savedSinceMs + spentMs / (isIdle ? idleTimeShare : timeShare);
  }
}

/** As `writeOutcomes`, and leaves no file open. */
export function flushOutcomes(replicas: Replicas, isClosing = false): void {
  const { open } = replicas.replayCheck;
  writeOutcomes(replicas, isClosing);
  for (const files of open) files.close();
  open.clear();
}

export function tickReplayCheck(replicas: Replicas): void {
  const { replayCheck, partitions, node } = replicas;
  flushOutcomes(replicas);
  replayCheck.isIdle = true;
  if (node.tickCount % sweepTicks !== 0) return;
  for (const [id, files] of replayCheck.files) {
    const partition = partitions.get(id);
    const isGone = !partition || (!hasReplica(partition) && partition.keyRange.applied.isEmptied);
    files.removeThrough(isGone ? Infinity : (partition.storage.durableBase?.machineIndex ?? 0));
    if (isGone) replayCheck.files.delete(id);
  }
}
