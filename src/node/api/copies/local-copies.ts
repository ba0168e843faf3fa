// Makes a copy of a local replica for a backup that this node or a peer takes: a snapshot of its
// state, or its log if the state machine takes no snapshots. A "held" copy is pinned against
// deletion and compaction until it is freed. A state is written to this node's disk first, so a
// slow receiver blocks neither the state machine nor the application of entries.
//
// The backup later adds the log entries from the copy up to its "cut", the committed index that it
// has chosen for each partition. A copy is wanted for one version of the partition's key range
// (`rangeVersion`). A split or merge changes that version, and the request then fails with
// PARTITION_MOVED.

import { must } from '../../../base/assert.ts';
import { isKommanderError, KommanderError, withoutEffect } from '../../../base/errors.ts';
import { encodeRuns } from '../../../ports/run.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { termAt } from '../../../raft/log.ts';
import type { LogIndex, Snapshot } from '../../../raft/types.ts';
import { backOff } from '../../peers/index.ts';
import type { Partition } from '../../replica/index.ts';
import {
  checkNotDiverged,
  codeSinceIndex,
  damageOf,
  endSnapshotHold,
  entriesAfterSkips,
  firstRangeState,
  holdLog,
  isAtVersion,
  isDamaged,
  lacksMachine,
  openStored,
  partitionMoved,
  partitionOf,
  readHere,
  submitSnapshotWait,
} from '../../replica/index.ts';
import type { LogHold, NamedSnapshot, ReadResult, WaitLimits } from '../../shared/index.ts';
import {
  checkOpen,
  decodeDescriptor,
  limitsOf,
  machinePart,
  originalIndex,
  partOf,
  pieceBytesMax,
  storedData,
  waited,
} from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { CopyPiece, HeldCopy } from '../state/copies.ts';
import { closedDatabaseOf } from './closed-database.ts';

/** The node and the signal of the backup for which a function works. */
export interface BackupWork {
  readonly api: Api;
  readonly signal: AbortSignal | undefined;
  /**
   * The backup is a continuous one. It holds its copies only after the cut is taken, so the cut may
   * be taken while a split or merge pauses its ranges.
   */
  readonly isContinuous?: boolean;
}

/** A partition with the keys that it has in one version of the map. */
export interface VersionedRange {
  readonly partitionId: PartitionId;
  readonly rangeVersion: number;
}

export interface WantedCopy extends VersionedRange {
  /** The copy must include this entry. */
  readonly index: LogIndex;
  /** The log's entries after the copied state are held too. */
  readonly holdsLog?: boolean;
  /** The state of a merge's sealed source is wanted, which only a rebuild has a use for. */
  readonly isSealed?: boolean;
}

export type CopyPosition = Pick<WantedCopy, 'partitionId' | 'index'>;

/** The limits of one read or call. */
export function backupCallLimits({ api, signal }: BackupWork): WaitLimits {
  return { ...limitsOf(api, {}), signal };
}

/**
 * Waits until this node's replica has applied everything acknowledged so far.
 * @throws PARTITION_BUSY the replica may have diverged (`isInDoubt`); and as a read
 */
export async function catchUpLocally(
  work: BackupWork,
  { partitionId, rangeVersion }: VersionedRange,
): Promise<ReadResult> {
  const { api } = work;
  checkOpen(api);
  const partition = partitionOf(api.replicas, partitionId);
  // A sleeping partition is read locally, because a linearizable read could wake it. The entries up
  // to a later cut will be added, so a copy need not be the latest.
  const isAsleep = partition.quiescence.sleep !== undefined;
  const consistency = isAsleep ? 'local' : 'linearizable';
  const read = { ...backupCallLimits(work), consistency, mayForward: true } as const;
  const position = await readHere(api.replicas, partition, read, rangeVersion);
  // `outcomes` exists once a typed machine has applied a command; replicas compare these.
  if (partition.outcomes !== undefined)
    await checkNotDiverged(api.replicas, partition, [api.settings.nodeId]);
  return position;
}

function isCopiedAsLog({ machine }: Partition): boolean {
  return machine?.snapshot === undefined;
}

/**
 * @throws PARTITION_MOVED, UNKNOWN_PARTITION the replica no longer has the requested range or index
 */
export async function holdLocalCopy(work: BackupWork, wanted: WantedCopy): Promise<HeldCopy> {
  const partition = partitionOf(work.api.replicas, wanted.partitionId);
  if (lacksMachine(work.api.replicas, partition.id)) return storedCopy(work.api, partition, wanted);
  if (isCopiedAsLog(partition)) return holdEntries(work, partition, wanted);
  if (wanted.holdsLog !== true) return holdState(work, partition, wanted);
  const hold = holdLogAfter(work.api, partition, partition.applyState.lastApplied);
  try {
    const copy = await holdState(work, partition, wanted);
    const free = (): void => {
      hold.release();
      copy.free();
    };
    return { ...copy, free };
  } catch (error) {
    hold.release();
    throw error;
  }
}

/** Holds what the log has after a stored index. @throws TOO_MANY_HOLDS */
export function holdLogAfter(
  api: Api,
  partition: Partition,
  index: LogIndex,
  owner = 'backup',
): LogHold {
  const afterIndex = Math.max(index, partition.raft.log.compactedIndex);
  // Holds use the indexes that callers see, without the index gaps that a restore has left.
  const fromIndex = originalIndex(partition.gaps, afterIndex) + 1;
  return holdLog(api.replicas, partition, { fromIndex, owner });
}

function checkCanCopy(
  api: Api,
  partition: Partition,
  { rangeVersion, index, isSealed }: WantedCopy,
): void {
  if (partition.stopError !== undefined) throw withoutEffect(partition.stopError);
  checkOpen(api);
  if (isDamaged(partition)) throw damageOf(partition);
  const hasRange = isSealed
    ? partition.keyRange.applied.version === rangeVersion
    : isAtVersion(partition, rangeVersion);
  // After a restart, the replica may have applied less than it has told a peer.
  if (!hasRange || partition.applyState.lastApplied < index) throw partitionMoved(partition.id);
}

async function holdState(
  { api, signal }: BackupWork,
  partition: Partition,
  wanted: WantedCopy,
): Promise<HeldCopy> {
  // There is no deadline, because the time for a snapshot depends on the size of the state.
  const limits = { deadlineMs: Number.POSITIVE_INFINITY, signal };
  // Only one backup can wait for a partition's snapshot, so let another node's backup finish first.
  for (let attempt = 0; partition.snapshots.wait?.wait.isSettled === false; attempt++)
    await backOff(api.peers, limits, attempt);
  checkCanCopy(api, partition, wanted);
  const { index, term, data } = await waited<Snapshot>(limits, (wait) =>
    submitSnapshotWait(api.replicas, partition, { wait, index: earliestIndex(partition, wanted) }),
  );
  const { stored, clock, machineIndex, parts, range = firstRangeState } = decodeDescriptor(data);
  const snapshot = must(stored, 'the snapshot of a state machine is stored');
  const free = (): void => {
    // After the node has closed, the next start removes the snapshot.
    if (api.node.state !== 'closed') endSnapshotHold(api.replicas, partition, snapshot.name);
  };
  if (range.version !== wanted.rangeVersion) {
    free();
    throw partitionMoved(partition.id);
  }
  return {
    facts: { kind: 'state', index, term, timestamp: clock, machineIndex, parts },
    chunks: (start) => statePieces(api, partition, snapshot, start),
    free,
  };
}

/**
 * The lowest index that the snapshot may have, which decides whether an existing one will do. It
 * must be from after the last split or merge and the last change of the service's code, and the
 * log must still have all entries after it.
 */
function earliestIndex(partition: Partition, { index, holdsLog }: WantedCopy): LogIndex {
  const { applyState, keyRange, raft } = partition;
  if (holdsLog === true) return applyState.lastApplied;
  const changedIndex = Math.max(keyRange.sinceIndex, codeSinceIndex(partition));
  return Math.max(index, changedIndex, raft.log.compactedIndex);
}

/**
 * The version of a service's state at an applied index; 0 if it has none.
 * @throws PARTITION_MOVED the replica may have had another version there than it has now
 */
export async function localServiceVersion(
  api: Api,
  { partitionId, index }: CopyPosition,
): Promise<number> {
  const partition = partitionOf(api.replicas, partitionId);
  // The machine itself is asked, because `versionState` lags behind a machine in another thread.
  // Such a machine rejects the call if it is not a service.
  const agenda = await Promise.resolve(partition.machine?.agenda?.()).catch((error: unknown) => {
    if (partition.versionState !== undefined) throw error;
  });
  if (agenda === undefined) return 0;
  const { versionState, raft } = partition;
  if (index < Math.max(versionState?.switchIndex ?? 0, raft.log.compactedIndex))
    throw partitionMoved(partitionId);
  return agenda.version;
}

async function* statePieces(
  api: Api,
  partition: Partition,
  stored: NamedSnapshot,
  offset: number,
): AsyncGenerator<CopyPiece> {
  const reader = await openStored(api.replicas, partition, stored);
  try {
    let end = offset;
    for await (const bytes of storedData(reader, {
      offset,
      byteLength: stored.byteLength - offset,
    })) {
      end += bytes.byteLength;
      yield { bytes, end };
    }
  } finally {
    await reader.close();
  }
}

async function holdEntries(
  work: BackupWork,
  partition: Partition,
  wanted: WantedCopy,
): Promise<HeldCopy> {
  const { api } = work;
  const { raft, applyState } = partition;
  // A snapshot from the leader has replaced the log but is not restored yet: wait for the state
  // machine.
  while (applyState.lastApplied < raft.log.compactedIndex) await catchUpLocally(work, wanted);
  checkCanCopy(api, partition, wanted);
  const hold = holdLogAfter(api, partition, raft.log.compactedIndex);
  return { ...logCopy(api, partition, applyState.lastApplied), free: () => hold.release() };
}

/**
 * The copy of a replica that lacks its machine, and so can take no snapshot: the state from which
 * it would restart. That may be earlier than `wanted.index`. It cannot change, so needs no hold.
 */
function storedCopy(api: Api, partition: Partition, wanted: WantedCopy): HeldCopy {
  const { durableBase: base, baseIndex: index } = partition.storage;
  const { log } = partition.raft;
  if (!isAtVersion(partition, wanted.rangeVersion))
    throw notCopiedError(partition.id, 'only its machine can finish its last split or merge');
  if (base === undefined) return { ...logCopy(api, partition, log.commitIndex), free() {} };
  const { stored, clock: timestamp, machineIndex } = base;
  const hasState = partOf(base, machinePart) !== undefined;
  const database = hasState ? undefined : closedDatabaseOf(api, partition.id);
  if (!hasState && database === undefined)
    throw notCopiedError(
      partition.id,
      'its state is in the store of a machine that this node lacks',
    );
  const parts = base.parts.concat(
    database ? { name: machinePart, byteLength: database.byteLength } : [],
  );
  const term = must(termAt(log, index), 'the log knows the term of its base');
  const storedBytes = stored?.byteLength ?? 0;
  return {
    facts: { kind: 'state', index, term, timestamp, machineIndex, parts },
    async *chunks(start) {
      if (stored && start < storedBytes) yield* statePieces(api, partition, stored, start);
      let end = Math.max(start, storedBytes);
      for await (const bytes of database?.bytesFrom(end - storedBytes) ?? []) {
        end += bytes.byteLength;
        yield { bytes, end };
      }
    },
    free() {},
  };
}

function logCopy(api: Api, partition: Partition, index: LogIndex): Omit<HeldCopy, 'free'> {
  const { id: partitionId, raft } = partition;
  const { compactedIndex: baseIndex, compactedTerm: baseTerm } = raft.log;
  const term = must(termAt(raft.log, index), 'the log knows the term of an applied entry');
  return {
    facts: { kind: 'log', index, term, timestamp: api.time.hybridClock.now(), baseIndex, baseTerm },
    async *chunks(start) {
      for (let end = start; baseIndex + end < index;) {
        if (!api.replicas.partitions.has(partitionId) || raft.log.compactedIndex > baseIndex)
          throw notCopiedError(partitionId, 'its log was removed or replaced meanwhile');
        const range = { partitionId, fromIndex: baseIndex + end + 1, endIndex: index + 1 };
        const entries = await api.replicas.wal.read({ ...range, bytesMax: pieceBytesMax });
        end += entries.length;
        yield {
          bytes: Buffer.concat([
            ...encodeRuns(entriesAfterSkips(api.replicas, partition, entries)),
          ]),
          end,
        };
      }
    },
  };
}

export function isPartitionGoneError(error: unknown): boolean {
  return isKommanderError(error, 'PARTITION_MOVED') || isKommanderError(error, 'UNKNOWN_PARTITION');
}

export function notCopiedError(partitionId: PartitionId, reason: string): KommanderError {
  return new KommanderError(
    `the backup could not copy partition ${partitionId}: ${reason}; make the backup again`,
    {
      code: 'PARTITION_BUSY',
      details: { partitionId, reason },
    },
  );
}
