// Brings the state machines of a starting node up to date with its store. Each partition is
// restored in two phases: `beginRestore` loads the snapshot at which its log begins (its base), and
// `endRestore` waits until the committed entries after it are applied.
//
// Partitions replay their entries one after the other, because they may depend on each other:
//
// - The target of a split may have no snapshot yet. Its base is then "borrowed": it gets its state
//   only when the source replays the split (`ranges/in-memory.ts`).
// - The target of a merge may need the source's final state before it is the source's turn. It then
//   has the source restored at once, through `restoreNow`.
//
// A node with very many partitions (`isCrowded`) loads small snapshots concurrently.

import { isKommanderError } from '../../../base/errors.ts';
import type { Timer } from '../../../ports/clock.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { shrink } from '../../../raft/raft.ts';
import type { SnapshotDescriptor } from '../../shared/index.ts';
import { isBorrowed, originalIndex } from '../../shared/index.ts';
import { deliverBelowBase } from '../apply/delivery.ts';
import { tryReplayIntoStore } from '../apply/store-replay.ts';
import { noteServedByPeer } from '../lag/lagging-replica.ts';
import { machineFailed, missingVersionOf } from '../machine-failed.ts';
import { diskFullAtStart, noteReplaying } from '../machine-store/store-troubles.ts';
import { isAtVersion, routedVersion } from '../range-versions.ts';
import { stopRetiredStores } from '../ranges/drop-replica.ts';
import { isCrowded, spaceHere } from '../replicas.ts';
import { adoptCheaperLog } from '../snapshots/cheaper-log.ts';
import { restoreBase } from '../snapshots/restoring.ts';
import { openSavedState, savedIndexOf, tellsSavedIndex } from '../snapshots/saved-index.ts';
import { openSnapshots } from '../snapshots/stored.ts';
import { forgetUntaken } from '../snapshots/untaken-entries.ts';
import type { Replicas } from '../state/context.ts';
import { isLocked, type Partition } from '../state/partition.ts';
import { isSwitching } from '../state/services/steps.ts';
import { markDirty } from '../turns.ts';
import { noteMachineAt } from '../units/queue.ts';
import { pauseApplying } from '../units/stages.ts';
import { unservedError } from './unserved.ts';

/** How many partitions read their first entries together. One by one, they would mostly wait. */
const readAheadCount = 64;

/** The restore of one partition. */
interface Restore {
  readonly partition: Partition;
  /** The state at which its log begins, as found at the start. */
  readonly base: SnapshotDescriptor | undefined;
  /** The phase that has begun last. */
  stage: 'waiting' | 'base' | 'entries';
  /** Set if its base is borrowed: lets it apply entries. */
  resumeApplying?: () => void;
}

/** Is called for each partition after its snapshot, and before its entries. */
type OnBase = (partition: Partition) => Promise<void>;

/** Restores every state machine from its snapshot and the committed entries after it. */
export async function restoreAll(replicas: Replicas, onBase: OnBase): Promise<void> {
  await openSnapshots(replicas);
  stopRetiredStores(replicas);
  const restores = new Map<Partition, Restore>();
  for (const partition of replicas.partitions.values())
    if (!unservedError(replicas, partition.id))
      restores.set(partition, { partition, base: partition.storage.durableBase, stage: 'waiting' });
  const all = [...restores.values()];
  for (const restore of all) if (isBorrowed(restore.base)) blockUntilBase(replicas, restore);
  replicas.node.isReplaying = true;
  replicas.ranges.restoreNow = async (source) => {
    const restore = restores.get(source);
    if (restore !== undefined) await advanceToEnd(replicas, restore, onBase);
    if (source.stopError !== undefined) throw source.stopError;
  };
  for (let at = 0; at < all.length; at += readAheadCount) {
    const group = all.slice(at, at + readAheadCount);
    const small = isCrowded(replicas) ? group.filter(isSmall) : [];
    if (isCrowded(replicas)) await Promise.all(group.map(({ partition }) => readAhead(partition)));
    const restoring = small.map((restore) => advanceToBase(replicas, restore, onBase));
    // All restores end before a failure is reported.
    await Promise.allSettled(restoring);
    await Promise.all(restoring);
    // Partitions apply their entries in order, since a split gives a later partition its state.
    for (const restore of group) await advanceToEnd(replicas, restore, onBase);
  }
  replicas.ranges.restoreNow = undefined;
  replicas.node.isReplaying = false;
}

/**
 * The source may replay a split long before it is the target's turn. So a partition with a borrowed
 * base must apply nothing until its own first phase has run.
 */
function blockUntilBase(replicas: Replicas, restore: Restore): void {
  const untilBaseRestored = (): Promise<void> =>
    new Promise((resolve) => (restore.resumeApplying = resolve));
  void pauseApplying(replicas, restore.partition, 'awaitingSplit', untilBaseRestored);
}

/** Runs the first phase, unless it has begun. */
async function advanceToBase(replicas: Replicas, restore: Restore, onBase: OnBase): Promise<void> {
  if (restore.stage !== 'waiting') return;
  restore.stage = 'base';
  const { partition } = restore;
  await beginRestore(replicas, restore).then(
    () => onBase(partition),
    (error: unknown) => stopForVersion(replicas, partition, error),
  );
  restore.resumeApplying?.();
}

/** Runs those of the two phases that have not begun. */
async function advanceToEnd(replicas: Replicas, restore: Restore, onBase: OnBase): Promise<void> {
  await advanceToBase(replicas, restore, onBase);
  if (restore.stage === 'entries') return;
  restore.stage = 'entries';
  const { partition } = restore;
  await endRestore(replicas, partition).catch((error: unknown) =>
    stopForVersion(replicas, partition, error),
  );
}

/**
 * A service version whose code this node lacks stops only its replica, and the targets of that
 * replica's splits, which have no state without it. Any other error ends the start.
 */
function stopForVersion(replicas: Replicas, partition: Partition, error: unknown): void {
  if (missingVersionOf(error) !== undefined) return replicas.loop.stopPartition(partition, error);
  const space = spaceHere(replicas, partition.id);
  const source = [...replicas.partitions.values()].find(
    ({ id, stopError }) =>
      missingVersionOf(stopError) !== undefined && spaceHere(replicas, id) === space,
  );
  if (source === undefined || !isBorrowed(partition.storage.durableBase)) throw error;
  const failure = machineFailed(partition, 'gets its state from a split', source.stopError);
  replicas.loop.stopPartition(partition, failure);
}

/** Snapshots up to this size are restored together. */
const smallSnapshotBytesMax = 65_536;

function isSmall({ partition: { id, machine }, base }: Restore): boolean {
  // State machines with stores of their own may share one connection.
  if (id === 0 || machine?.appliedIndex !== undefined) return false;
  return (base?.stored?.byteLength ?? Infinity) <= smallSnapshotBytesMax;
}

async function beginRestore(replicas: Replicas, { partition, base }: Restore): Promise<void> {
  replicas.events.emit('restoreStarted', { partitionId: partition.id });
  // A replayed split has just given this partition a state, and restores that state itself.
  const isSeeded = base === undefined && partition.storage.durableBase !== undefined;
  const tryReplay = (): Promise<boolean> => tryReplayIntoStore(replicas, partition);
  if (!isSeeded) await restoreBase(replicas, partition, partition.storage.durableBase, tryReplay);
  noteReplaying(replicas, partition);
  // Accounts for the entries that are kept below the base for followers that were down.
  adoptCheaperLog(replicas, partition);
  if (partition.id === 0 && replicas.checkpoints.untakenIndexes.has(0)) {
    // Programs need not expect this question.
    await pauseApplying(replicas, partition, 'openingStore', async () =>
      forgetUntaken(replicas, partition, await savedIndexOf(replicas, partition).catch(() => 0)),
    );
  }
  const isSaved = tellsSavedIndex(replicas, partition);
  // The base of a named log moves by itself, so a program that builds its state from the events
  // needs the entries below it too.
  const isRebuilt = partition.namedLog !== undefined && replicas.events.has('entryRestored');
  if (!isSaved && !isRebuilt) return;
  await pauseApplying(replicas, partition, 'openingStore', async () => {
    if (isSaved) await openSavedState(replicas, partition);
    else noteMachineAt(partition, originalIndex(partition.gaps, partition.raft.log.compactedIndex));
    await deliverBelowBase(replicas, partition);
  });
}

async function endRestore(replicas: Replicas, partition: Partition): Promise<void> {
  // The node opens, as it does when a leader tells it later that its program lacks the state.
  if (partition.stopError?.code === 'ENTRIES_COMPACTED') return;
  const { isRestored, lastApplied } = partition.applyState;
  if (isRestored && partition.stopError === undefined)
    replicas.events.emit('restoreFinished', { partitionId: partition.id, lastApplied });
  else await untilRestored(replicas, partition);
  if (!isCrowded(replicas)) return;
  partition.pages.clear();
  shrink(partition.raft);
}

function readAhead({ pages, raft: { log } }: Partition): Promise<void> {
  return pages.readAhead(log.appliedIndex + 1, Math.min(log.commitIndex + 1, log.tailFirstIndex));
}

/** Restores one partition at a time, which reads the store sequentially and limits the memory. */
function untilRestored(replicas: Replicas, partition: Partition): Promise<void> {
  // The replica has stopped while other partitions were being restored.
  if (partition.stopError !== undefined) return Promise.reject(reasonOf(partition.stopError));
  return new Promise((resolve, reject) => {
    const finished = ({ partitionId }: { readonly partitionId: PartitionId }): void => {
      if (partitionId === partition.id) settle(resolve);
    };
    const failed = (event: { readonly partitionId: PartitionId; readonly error: Error }): void => {
      if (event.partitionId === partition.id) settle(() => reject(reasonOf(event.error)));
    };
    const { clock, electionMs } = replicas.settings;
    let timer: Timer | undefined;
    // Once per election timeout, check whether the start can go on without waiting for this
    // replica. If so, `noteServedByPeer` makes local reads wait until the replay is complete.
    const checkBackgroundReplay = (): void => {
      timer = clock.setTimer(electionMs, () => {
        const { trouble } = partition;
        if (mayReplayInBackground(replicas, partition)) {
          noteServedByPeer(replicas, partition, partition.applyState.restoreThroughIndex);
          settle(resolve);
        } else if (trouble?.isPrecaution) settle(() => reject(diskFullAtStart(partition, trouble)));
        else checkBackgroundReplay();
      });
    };
    const settle = (end: () => void): void => {
      timer?.cancel();
      replicas.events.off('restoreFinished', finished);
      replicas.events.off('replicationError', failed);
      end();
    };
    replicas.events.on('restoreFinished', finished);
    replicas.events.on('replicationError', failed);
    if (partition.machine?.agenda !== undefined) checkBackgroundReplay();
    markDirty(replicas, partition);
  });
}

/**
 * Whether the start may continue while a replica applies a long version switch, or waits for a
 * lock or for the space of SQLite's checkpoint: the other partitions need this node, and a
 * supervisor that finds it unready would end the migration again and again. The replica then
 * catches up like one that lags. But splits and merges must be replayed in their order.
 */
function mayReplayInBackground(replicas: Replicas, partition: Partition): boolean {
  const { cluster, ranges, partitions } = replicas;
  const isWaiting = isLocked(partition) || partition.trouble?.isPrecaution === true;
  return (
    (isSwitching(replicas, partition) || isWaiting) &&
    isAtVersion(partition, routedVersion(replicas, partition.id)) &&
    cluster.map.changes.length + ranges.retiredPartitions.size === 0 &&
    ![...partitions.values()].some(({ storage }) => isBorrowed(storage.durableBase))
  );
}

/** The original error, which tells the caller of `openNode` more than REPLICA_STOPPED. */
function reasonOf(error: Error): Error {
  const isWrapped = isKommanderError(error, 'REPLICA_STOPPED');
  return isWrapped && isKommanderError(error.cause) ? error.cause : error;
}
