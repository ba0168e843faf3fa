// The option `savedIndex`, by which a program without a state machine tells how far it has saved
// its own state. That state and the entries that the node then delivers must together be every
// committed entry. A replica that cannot keep this rule stops, and leaves its log as it is.
//
// As for a machine with its own store, `machineIndex` is the last entry that the program has. Only
// the answer at the start sets it: a later one may describe a file that the program has not loaded.
// `bases.ts` keeps the base of the log at or below the later answers.

import { assert } from '../../../base/assert.ts';
import { KommanderError } from '../../../base/errors.ts';
import { messageOf } from '../../../base/thrown.ts';
import { matches } from '../../../raft/log.ts';
import type { LogIndex, Snapshot } from '../../../raft/types.ts';
import { originalIndex, storedIndex, Wait } from '../../shared/index.ts';
import { stopPartition } from '../failure.ts';
import { submitRead } from '../reads/reads.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { noteMachineAt } from '../units/queue.ts';
import { forgetMissedEntries } from './missed-entries.ts';
import { forgetUntaken } from './untaken-entries.ts';

export function tellsSavedIndex({ settings }: Replicas, { machine }: Partition): boolean {
  return settings.savedIndex !== undefined && machine === undefined;
}

/** Asks the program. @throws APPLY_FAILED */
export async function savedIndexOf({ settings }: Replicas, { id }: Partition): Promise<LogIndex> {
  try {
    const index: unknown = await settings.savedIndex?.(id);
    if (typeof index === 'number' && Number.isSafeInteger(index) && index >= 0) return index;
    throw new TypeError(
      `it returned ${String(index)} (${typeof index}) instead of the index of an entry, or 0 if nothing is saved`,
    );
  } catch (cause) {
    throw new KommanderError(`savedIndex failed for partition ${id}: ${messageOf(cause)}`, {
      code: 'APPLY_FAILED',
      details: { partitionId: id },
      cause,
    });
  }
}

/** The same as an index of the stored log. Without an answer it is 0, which loses nothing. */
export async function savedStoredIndex(
  replicas: Replicas,
  partition: Partition,
): Promise<LogIndex> {
  const answer = await savedIndexOf(replicas, partition).catch((error: unknown) => {
    const fields = { partitionId: partition.id, reason: messageOf(error) };
    replicas.observe({ level: 'warn', name: 'checkpoint-failed', fields });
    return 0;
  });
  return storedIndex(partition.gaps, answer) ?? 0;
}

/**
 * Learns with which state the program begins, before any entry is delivered.
 * @throws APPLY_FAILED, ENTRIES_COMPACTED
 */
export async function openSavedState(replicas: Replicas, partition: Partition): Promise<void> {
  const { gaps, applyState } = partition;
  assert(applyState.stage === 'openingStore', 'nothing is delivered before the index is known');
  const savedIndex = await savedIndexOf(replicas, partition);
  const { compactedIndex, commitIndex } = partition.raft.log;
  if (storedIndex(gaps, savedIndex) === undefined) throw foreignState(partition, savedIndex);
  noteMachineAt(partition, savedIndex);
  if (lacksEntry(partition, compactedIndex)) throw stateMissing(partition, compactedIndex);
  forgetMissedEntries(replicas, partition, savedIndex);
  forgetUntaken(replicas, partition, savedIndex);
  if (savedIndex <= originalIndex(gaps, commitIndex)) return;
  // A state may be ahead of this node's log, but not of the cluster's. The read fails only if the
  // replica ends, and nothing is left to check then.
  const check = (): void => checkSavedIsCommitted(replicas, partition);
  const limits = { deadlineMs: Infinity, signal: undefined };
  submitRead(replicas, partition, new Wait(check, () => {}, limits));
}

/**
 * Called when the replica has applied all that was committed before it opened. A state that is
 * still ahead belongs to another log, and would hide this log's next entries.
 */
function checkSavedIsCommitted(replicas: Replicas, partition: Partition): void {
  const { machineIndex, lastApplied } = partition.applyState;
  if (machineIndex > originalIndex(partition.gaps, lastApplied))
    stopPartition(replicas, partition, foreignState(partition, machineIndex));
}

/**
 * Whether a leader's snapshot, which has no state, may replace the log. If it would skip entries,
 * the replica stops before it has acknowledged anything, so no leader gives it a vote.
 */
export function admitsSnapshot(
  replicas: Replicas,
  partition: Partition,
  snapshot: Snapshot,
): boolean {
  if (!tellsSavedIndex(replicas, partition)) return true;
  // The leader announces it again.
  if (partition.applyState.stage === 'openingStore') return false;
  const { log } = partition.raft;
  const keepsLog = snapshot.index <= log.commitIndex || matches(log, snapshot);
  if (keepsLog || !lacksEntry(partition, snapshot.index)) return true;
  stopPartition(replicas, partition, stateMissing(partition, snapshot.index));
  return false;
}

function lacksEntry({ gaps, applyState }: Partition, index: LogIndex): boolean {
  return applyState.machineIndex < originalIndex(gaps, index);
}

function stateMissing({ id, gaps, applyState }: Partition, baseIndex: LogIndex): KommanderError {
  const { machineIndex } = applyState;
  const neededIndex = originalIndex(gaps, baseIndex);
  return new KommanderError(
    `the program's state of partition ${id} ends at entry ${machineIndex}, but the log begins after entry ${neededIndex}. Stop this node, copy a state that was saved at entry ${neededIndex} or later from another node or a backup, and start it again with the same data directory. If no node has saved that far, first write an entry to this partition through another node`,
    {
      code: 'ENTRIES_COMPACTED',
      details: { partitionId: id, fromIndex: machineIndex + 1, firstIndex: neededIndex + 1 },
      // The writes that wait on this replica get this error too.
      mayHaveCommitted: true,
    },
  );
}

function foreignState({ id }: Partition, index: LogIndex): KommanderError {
  return new KommanderError(
    `savedIndex returned ${index} for partition ${id}, but its log has no such entry: the saved state belongs to another partition or cluster, or the log was deleted or restored from an earlier backup. Keep that state, and start the node with the data directory that belongs to it, or with a state of this log`,
    { code: 'APPLY_FAILED', details: { partitionId: id, index } },
  );
}
