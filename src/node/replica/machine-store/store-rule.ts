// The rule by which a replica opens the machine's own store (`appliedIndex`), whether that is the
// database of a service or the store of a raw machine. The first row that fits decides:
//
//   the store                                           what happens
//   --------------------------------------------------  -------------------------------------------
//   is not empty, may have given ranges, has no log     refused
//   has the index at which it was refused before        refused
//   may have the state that a restore has replaced      `restore` (`uncertain-store.ts`)
//   is behind the base, which has a snapshot            `restore`
//   is behind the base, and the log has what it lacks   `replay`
//   is behind the base otherwise                        `rebuild` from a peer, or else refused
//   has an entry that a restore or recovery has lost    refused
//   is not ahead of this log's commit index             `keep`
//   is ahead of the log of a cluster's only node        refused
//   is ahead otherwise                                  `keep`, until `reviewStoreAhead` decides
//
// A refused store is never changed. One exception to these rows is a partition for which a recovery
// has named a store that may have lost entries. Its members must agree (`recovered-store.ts`).

import { KommanderError } from '../../../base/errors.ts';
import { ConfChangeKind, decodeConfChange } from '../../../raft/conf-change.ts';
import { termAt } from '../../../raft/log.ts';
import { EntryKind, type LogIndex, payloadOf, Role } from '../../../raft/types.ts';
import { ownReplicaId } from '../../peers/index.ts';
import { limitsIn, recoveredFrom, storedIndex, Wait } from '../../shared/index.ts';
import { hasRoom, settleReads, submitRead } from '../reads/reads.ts';
import type { Replicas } from '../state/context.ts';
import { storedPages } from '../state/log-pages.ts';
import type { Partition } from '../state/partition.ts';
import { scheduleTurn } from '../turns.ts';
import { pauseApplying } from '../units/stages.ts';
import { awaitAgreedStore, noteRecoveredStore } from './recovered-store.ts';
import { isRestoreDurable, isStoreUncertain, noteStore } from './uncertain-store.ts';

/** A store, and the log as it was before the store was asked. */
export interface FoundStore {
  readonly index: LogIndex;
  /** The last entry in the state of the log's base. */
  readonly neededIndex: LogIndex;
  readonly commitIndex: LogIndex;
  readonly lastIndex: LogIndex;
}

type Way = 'keep' | 'restore' | 'replay' | 'rebuild';

/** @throws APPLY_FAILED the store is refused */
export function judgeStore(replicas: Replicas, partition: Partition, found: FoundStore): Way {
  const { snapshots, gaps } = partition;
  const { recoveredStore } = snapshots;
  const gap = gaps.at(-1);
  if (recoveredStore === undefined || gap === undefined) return wayOf(replicas, partition, found);
  const { afterIndex: keptIndex, throughIndex } = gap;
  const hasLostEntries = found.index > keptIndex && found.index < throughIndex;
  const isOrdinary =
    !hasLostEntries || found.index <= found.neededIndex || isStoreUncertain(partition, found.index);
  const way = isOrdinary ? wayOf(replicas, partition, found) : 'keep';
  const index = Math.max(found.index, keptIndex);
  const hasState = way === 'keep' || way === 'replay';
  if (recoveredStore.status === 'agreed') {
    if (!hasState || index >= throughIndex || index === recoveredStore.index) return way;
    // The log cannot replay the lost entries.
    if (index < recoveredStore.index) return 'rebuild';
    throw storeAhead(partition, found.index);
  }
  if (!hasState) noteRecoveredStore(replicas, partition, { status: 'absent', index: 0 });
  else if (index < throughIndex)
    noteRecoveredStore(replicas, partition, { status: 'proposed', index });
  // The replay at a restart does not wait for the agreement, so the store may have new entries.
  if (snapshots.recoveredStore?.status === 'proposed')
    snapshots.storeAhead ??= { index: found.index, logIndex: throughIndex };
  return way;
}

function wayOf(replicas: Replicas, partition: Partition, found: FoundStore): Way {
  const { machine, snapshots, gaps, raft } = partition;
  const { index, neededIndex, commitIndex, lastIndex } = found;
  // The index of a store does not show which ranges it has given or taken; only the log did.
  if (index > 0 && lastIndex === 0 && machine?.restoreRange !== undefined)
    throw refuse(replicas, partition, index, storeWithoutLog(partition));
  if (snapshots.storeNote === refusalPrefix + index) throw storeAhead(partition, index);
  if (isRefusal(snapshots.storeNote)) noteStore(replicas, partition, '');
  if (isStoreUncertain(partition, index)) return 'restore';
  if (index === neededIndex || isRestoreDurable(partition, index)) return 'keep';
  if (index < neededIndex) {
    if (snapshots.latest !== undefined) return 'restore';
    return (storedIndex(gaps, index) ?? -1) >= raft.log.compactedIndex ? 'replay' : 'rebuild';
  }
  const logIndex = storedIndex(gaps, index) ?? recoveredIndex(replicas, partition, found);
  if (logIndex !== undefined && logIndex <= commitIndex) return 'keep';
  if (logIndex === undefined || (logIndex > lastIndex && isOnlyNode(replicas)))
    throw refuse(replicas, partition, index);
  snapshots.storeAhead = { index, logIndex };
  return 'keep';
}

/** For a store whose state a snapshot replaces: nothing remains to be decided. */
export function forgetStoreAhead({ snapshots }: Partition): void {
  snapshots.storeAhead = undefined;
}

/**
 * Decides on a store that was ahead of its log, as soon as the replica knows what the cluster has
 * committed. It is called in every turn until then, before the replica appends, sends or applies.
 * @throws APPLY_FAILED the store is refused
 */
export function reviewStoreAhead(replicas: Replicas, partition: Partition): void {
  const { snapshots, raft, reads } = partition;
  if (snapshots.storeAhead === undefined) return;
  const { index, logIndex } = snapshots.storeAhead;
  const { recoveredStore } = snapshots;
  if (recoveredStore?.status === 'proposed') {
    if (replicas.node.isReplaying || partition.applyState.stage !== 'ready') return;
    const agreement = (): Promise<void> =>
      awaitAgreedStore(replicas, partition, recoveredStore.index);
    return void pauseApplying(replicas, partition, 'openingStore', agreement);
  }
  const isCommitted = wasCommitted(replicas, partition, logIndex);
  if (isCommitted === false) throw refuse(replicas, partition, index);
  if (isCommitted) {
    snapshots.storeAhead = undefined;
    settleReads(partition);
    return;
  }
  const isAsking = reads.queued.length > 0 || reads.rounds.some((each) => each.index === undefined);
  if (raft.leader === undefined || isAsking || !hasRoom(replicas, partition)) return;
  // Only the index of this read matters. If it fails, a later turn asks again.
  const ignore = (): void => {};
  const limits = limitsIn(replicas, askingElectionsMax * replicas.settings.electionMs);
  submitRead(replicas, partition, new Wait(ignore, ignore, limits));
}

export function isRefusal(storeNote: string): boolean {
  return storeNote.startsWith(refusalPrefix);
}

const refusalPrefix = 'refused ';
const askingElectionsMax = 60;

/** Whether the entry was committed when the store was opened; undefined while that is unknown. */
function wasCommitted(
  replicas: Replicas,
  { raft, reads }: Partition,
  logIndex: LogIndex,
): boolean | undefined {
  const { log, currentTerm } = raft;
  // This start has formed the cluster. A node that has lost its disk gets a new id before a term.
  const isNew = replicas.node.incarnation === 1 && replicas.cluster.genesis.origin === undefined;
  if (isNew && currentTerm > 0 && isFirstMember(replicas)) return false;
  // A leader has all entries that were committed before its term (§5.4.1).
  if (raft.role === Role.leader)
    return logIndex <= log.lastIndex && termAt(log, logIndex) !== currentTerm;
  for (const { context, index } of reads.rounds)
    if (context !== undefined && index !== undefined) return logIndex <= index;
  return logIndex <= log.commitIndex || undefined;
}

/**
 * For an index in a gap (`gaps.ts`). After the gap, a recovery writes an empty entry for each entry
 * that it has left out, and the store that its plan names may have passed those. So an index that
 * lies n entries into the gap counts as the nth entry after it.
 */
function recoveredIndex(
  replicas: Replicas,
  { gaps }: Partition,
  { index, lastIndex }: FoundStore,
): LogIndex | undefined {
  const gap = gaps.at(-1);
  if (gap === undefined || recoveredFrom(replicas.cluster.genesis) === undefined) return undefined;
  const logIndex = index - gap.afterIndex + gap.throughIndex;
  const hasRecoveredLog = isFirstMember(replicas) && lastIndex > 0;
  return hasRecoveredLog && logIndex > lastIndex ? undefined : logIndex;
}

export function isFirstMember({ peers, cluster }: Replicas): boolean {
  return ownReplicaId(peers) <= cluster.genesis.record.members.length;
}

function isOnlyNode({ cluster, settings }: Replicas): boolean {
  return cluster.roster.members.every(({ nodeId }) => nodeId === settings.nodeId);
}

/** The refusal is stored, because the log may have passed the store's index by the next start. */
function refuse(
  replicas: Replicas,
  partition: Partition,
  index: LogIndex,
  error = storeAhead(partition, index),
): KommanderError {
  noteStore(replicas, partition, refusalPrefix + index);
  if (!replicas.node.isReplaying) scheduleTurn(replicas);
  return error;
}

function storeAhead({ id: partitionId, gaps }: Partition, index: LogIndex): KommanderError {
  const reason =
    gaps.length > 0
      ? 'which the restored or recovered log does not have. Give it an empty store, or the one that the recovery plan names'
      : 'which this cluster had not committed: the store belongs to another partition or cluster, or the log was deleted. Start the node with the data directory that belongs to this store, or move the store aside and start it with an empty store';
  return new KommanderError(
    `the store of the state machine of partition ${partitionId} ends at entry ${index}, ${reason}`,
    { code: 'APPLY_FAILED', details: { partitionId, index } },
  );
}

function storeWithoutLog({ id: partitionId }: Partition): KommanderError {
  return new KommanderError(
    `the log of partition ${partitionId} is empty, but the store of its state machine is not. If the data directory was emptied, delete that store too and restart the node`,
    { code: 'APPLY_FAILED', details: { partitionId } },
  );
}

/**
 * At the start, a replica knows the members of its log's base. This finds the first entry after the
 * base that gives another replica a vote, and so makes a rebuild possible.
 */
export async function findOtherVoter(
  { wal, settings }: Replicas,
  { id: partitionId, raft }: Partition,
): Promise<LogIndex | undefined> {
  const [fromIndex, endIndex] = [raft.log.appliedIndex + 1, raft.log.lastIndex + 1];
  const range = { partitionId, fromIndex, endIndex, bytesMax: settings.appendBytesMax };
  for await (const entries of storedPages(wal, range))
    for (const entry of entries.filter(({ kind }) => kind === EntryKind.confChange))
      for (const { kind, replica } of decodeConfChange(payloadOf(entry)).changes)
        if (kind === ConfChangeKind.addVoter && replica !== raft.id) return entry.index;
  return undefined;
}
