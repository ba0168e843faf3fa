// Applies committed entries to the state machine: in order, in batches, and never concurrently
// within a partition. An exception stops the replica (hazard 32 in docs/internals/hazards.md),
// because skipping an entry would make it diverge silently. Only an administrator may decide that
// (`skips`).
//
// The entries of each `Ready` become a queue of units of work (`ApplyUnit`): a batch of the
// application's entries, a single entry of the library's own, a restore, a snapshot and so on. A
// last unit, `done`, tells the Raft core that those entries are applied. An asynchronous unit
// delays the units after it. A pause is work that must see the state at exactly one index, such as
// a digest; it runs between two units.
//
// A restored cluster leaves gaps in its log indexes (`gaps.ts`). The state machine then knows an
// older entry by its original index, which differs from the index at which it is stored.

import { decode } from '../../../base/codec.ts';
import { serviceStepCodec } from '../../../ports/service-steps.ts';
import { decodeConfChange } from '../../../raft/conf-change.ts';
import { applyConfChange } from '../../../raft/raft.ts';
import { type Entry, type LogIndex, payloadOf, Role, type Snapshot } from '../../../raft/types.ts';
import {
  decodePayload,
  descriptorOf,
  isSystemType,
  originalEntries,
  originalIndex,
  storedIndex,
  storedName,
  systemTypes,
} from '../../shared/index.ts';
import { forgetOutcomes } from '../divergence/divergences.ts';
import { noteHeir } from '../divergence/heirs.ts';
import { exchangeNow } from '../divergence/outcome-exchange.ts';
import { compareAtCheckpoint, noteChanged } from '../divergence/schedule.ts';
import { failCallersOfRemoved } from '../failure.ts';
import { machineFailed } from '../machine-failed.ts';
import { endStoreTrouble } from '../machine-store/store-troubles.ts';
import { settleMembershipWaits } from '../membership/changes.ts';
import { noteVotersChanged } from '../membership/two-voters.ts';
import { replayCountMax } from '../memory/restore-limit.ts';
import { countBeforePause, runDuePause } from '../pauses.ts';
import { settleApplied, settleSkipped } from '../proposals/proposals.ts';
import { tryApplyStep } from '../ranges/steps.ts';
import { settleReads } from '../reads/reads.ts';
import { noteSwitch, reviewVersion } from '../service-versions/own-version.ts';
import { noteServiceChanged } from '../services/steps/due-timers.ts';
import { announcingSwitch } from '../services/steps/migration-cost.ts';
import { forgetPassedStop } from '../skips/stops.ts';
import { takeCheckpoint } from '../snapshots/bases.ts';
import {
  beginCheckpoint,
  countApplied,
  noteCheckpoint,
  wantCheckpoint,
} from '../snapshots/checkpoints.ts';
import { noteEntriesSkipped } from '../snapshots/dropped-entries.ts';
import { noteEarlierMembers } from '../snapshots/earlier-members.ts';
import { entryCounter, noteLogReplaced } from '../snapshots/log-limits.ts';
import { emptyMachine } from '../snapshots/range-machine.ts';
import { ignoresCheckpoint } from '../snapshots/restore-listener.ts';
import { restoreState } from '../snapshots/restoring.ts';
import { takeDueSnapshot } from '../snapshots/snapshots.ts';
import { endSnapshotHold } from '../snapshots/stored.ts';
import type { ApplyUnit } from '../state/apply.ts';
import { lastEntryOf } from '../state/apply.ts';
import type { Replicas } from '../state/context.ts';
import { wakeFeeds } from '../state/feed.ts';
import { hasReplica, isUnusable, type Partition } from '../state/partition.ts';
import { firstRangeState, noteRange } from '../state/ranges.ts';
import { markIfWorking, stepPartition } from '../turns.ts';
import { dropUnits, putBack, takeUnit, withBacklog } from '../units/queue.ts';
import { enterStage, resumeAfter } from '../units/stages.ts';
import { batchCount } from './batch-size.ts';
import { deliverPlain, deliverWithSessionTable } from './delivery.ts';
import { trimCache } from './tail-cache.ts';
import { skipUnit, usesStore } from './unusable-store.ts';

/**
 * Executes the queued units until the queue is empty, a unit is asynchronous, or the node's time
 * budget is spent. In the last case, the caller must call again after the budget's pause.
 */
export function runApplier(replicas: Replicas, partition: Partition): void {
  const { applyState } = partition;
  while (applyState.stage === 'ready' && partition.stopError === undefined) {
    if (replicas.node.isDrained || replicas.turns.budget.pause !== undefined) return;
    let work = applyState.pauses === undefined ? undefined : runDuePause(partition);
    const stage = work === undefined ? 'applying' : 'paused';
    if (work === undefined) {
      const unit = takeUnit(partition);
      if (unit === undefined) return;
      work = executeOrSkip(replicas, partition, unit);
    }
    if (work === undefined) continue;
    enterStage(applyState, stage);
    void resumeAfter(replicas, partition, work);
  }
}

/**
 * Executes a unit, or skips it because there is no state to work on. That has two causes:
 *
 * - This node has deleted the replica's state (`isEmptied`), and no snapshot has replaced it yet.
 * - The machine's own store, such as an SQLite database, is unusable, or turns out to be during the
 *   unit. The skipped entries stay in the log.
 */
function executeOrSkip(
  replicas: Replicas,
  partition: Partition,
  queuedUnit: ApplyUnit,
): Promise<void> | undefined {
  if (partition.keyRange.applied.isEmptied && needsState(queuedUnit))
    return passOver(partition, queuedUnit);
  const unit: ApplyUnit =
    queuedUnit.kind === 'entries'
      ? { kind: 'entries', entries: nextBatch(replicas, partition, queuedUnit) }
      : queuedUnit;
  const mayBeUnusable =
    partition.machine?.recallsResults === true ||
    partition.trouble !== undefined ||
    replicas.edits.marks.size > 0;
  if (!mayBeUnusable || !usesStore(unit)) return execute(replicas, partition, unit);
  const skipIfUnusable = (error?: unknown): undefined => {
    if (!isUnusable(partition) || partition.stopError !== undefined) throw error;
    const index = skipUnit(replicas, partition, unit);
    if (index !== undefined) noteApplied(replicas, partition, index);
  };
  if (isUnusable(partition)) return skipIfUnusable();
  try {
    return execute(replicas, partition, unit)?.catch(skipIfUnusable);
  } catch (error) {
    return skipIfUnusable(error);
  }
}

function execute(
  replicas: Replicas,
  partition: Partition,
  unit: ApplyUnit,
): Promise<void> | undefined {
  switch (unit.kind) {
    case 'entries':
      return applyEntries(replicas, partition, unit.entries);
    case 'empty':
      finish(replicas, partition, [unit.entry], undefined);
      replicas.owner.onTermBegun(partition);
      return undefined;
    case 'confChange':
      applyMembership(replicas, partition, unit.entry);
      return undefined;
    case 'system':
      return applySystem(replicas, partition, unit);
    case 'restore':
      return restoreApplied(replicas, partition, unit.snapshot);
    case 'snapshot':
      return takeDueSnapshot(replicas, partition, unit.reason);
    case 'emptyMachine':
      return emptyMachine(replicas, partition);
    case 'done':
      stepPartition(replicas, partition, unit.response);
      trimCache(partition, replicas.partitions.size);
      markIfWorking(replicas, partition);
      return undefined;
  }
}

/**
 * Chooses the entries for one call of the state machine. Entries beyond the call's time budget,
 * beyond the index of a pause (`../pauses.ts`), or beyond what fits into memory during a start, go
 * back to the front of the queue.
 */
function nextBatch(
  replicas: Replicas,
  partition: Partition,
  unit: { readonly entries: readonly Entry[]; readonly from?: number },
): readonly Entry[] {
  const { applyState } = partition;
  const isTimed = partition.machine !== undefined || replicas.events.hasEntryListeners;
  const countMax = isTimed ? applyState.countMax : Number.POSITIVE_INFINITY;
  let { entries, from = 0 } = unit;
  // If the batch has room, add the entries of the units that are queued behind this one.
  if (applyState.units.length > 1 && entries.length - from < countMax) {
    entries = withBacklog(partition, from === 0 ? entries : entries.slice(from));
    from = 0;
  }
  const fitsInOneBatch = from === 0 && entries.length <= countMax;
  if (fitsInOneBatch && applyState.pauses === undefined && !replicas.node.isReplaying)
    return entries;
  const batch = entries.slice(from, from + batchCount(entries, from, countMax));
  const fitCount = replicas.node.isReplaying ? replayCountMax(replicas, partition) : batch.length;
  batch.length = Math.min(fitCount, countBeforePause(applyState, batch));
  if (from + batch.length < entries.length) putBack(partition, entries, from + batch.length);
  return batch;
}

function needsState({ kind }: ApplyUnit): boolean {
  return kind !== 'restore' && kind !== 'emptyMachine' && kind !== 'done';
}

/**
 * A vote request can tell an emptied replica that the end of its log is committed. Those entries
 * count as applied, or the replica would seem to be behind for ever.
 */
function passOver({ applyState }: Partition, unit: ApplyUnit): undefined {
  applyState.lastApplied = lastEntryOf(unit)?.index ?? applyState.lastApplied;
}

function applyEntries(
  replicas: Replicas,
  partition: Partition,
  committedEntries: readonly Entry[],
): Promise<void> | undefined {
  const hasSessionEntries = committedEntries.some(isSystemType);
  // Session entries are counted when they are decoded.
  const count = hasSessionEntries ? undefined : entryCounter(replicas, partition);
  if (count !== undefined)
    for (const entry of originalEntries(partition.gaps, committedEntries)) count(entry);
  const entries = hasSessionEntries
    ? committedEntries
    : skipAlreadyApplied(replicas, partition, committedEntries);
  const deliver = hasSessionEntries ? deliverWithSessionTable : deliverPlain;
  const original = partition.gaps.length > 0 ? originalEntries(partition.gaps, entries) : entries;
  return deliver(replicas, partition, original, (results) =>
    finish(replicas, partition, entries, results),
  );
}

/**
 * Skips the entries that a machine with its own store already has. The machine knows entries by
 * their original indexes, which can differ from the stored ones in a restored cluster (`gaps.ts`).
 */
function skipAlreadyApplied(
  replicas: Replicas,
  partition: Partition,
  entries: readonly Entry[],
): readonly Entry[] {
  const { machineIndex } = partition.applyState;
  const [first] = entries;
  if (first === undefined || originalIndex(partition.gaps, first.index) > machineIndex)
    return entries;
  const newer = entries.filter(({ index }) => originalIndex(partition.gaps, index) > machineIndex);
  finish(replicas, partition, entries.slice(0, entries.length - newer.length), undefined);
  return newer;
}

function applyMembership(replicas: Replicas, partition: Partition, entry: Entry): void {
  const change = decodeConfChange(payloadOf(entry));
  const hadReplica = hasReplica(partition);
  const former = partition.raft.confState;
  const confState = applyConfChange(partition.raft, change, entry.index);
  noteEarlierMembers(partition, entry.index, former);
  finish(replicas, partition, [entry], undefined);
  if (hadReplica && !hasReplica(partition)) failCallersOfRemoved(replicas, partition);
  noteVotersChanged(replicas);
  replicas.events.emit('membershipChanged', { partitionId: partition.id, confState });
}

function applySystem(
  replicas: Replicas,
  partition: Partition,
  unit: { readonly entry: Entry; readonly type: string },
): Promise<void> | undefined {
  const { entry, type } = unit;
  if (type === systemTypes.range) {
    // The entry is a step of a split or merge. It is not applied if the node stops meanwhile. The
    // step may change the machine's version, so `reviewVersion` asks the machine for that again.
    return tryApplyStep(replicas, partition, entry).then((isApplied) => {
      reviewVersion(replicas, partition);
      if (!isApplied) return dropUnits(partition);
      finish(replicas, partition, [entry], undefined);
      noteHeir(replicas, entry);
      // The source of a merge is soon dropped, and with it the outcomes that show a divergence.
      void exchangeNow(replicas);
    });
  }
  if (type === systemTypes.service) return applyServiceStep(replicas, partition, entry);
  if (type !== systemTypes.checkpoint) {
    finish(replicas, partition, [entry], [replicas.owner.applySystemEntry(partition, entry, type)]);
    return undefined;
  }
  if (ignoresCheckpoint(replicas, partition, entry)) {
    finish(replicas, partition, [entry], undefined);
    return undefined;
  }
  beginCheckpoint(replicas, partition);
  const finished = (): void => {
    finish(replicas, partition, [entry], undefined);
    noteCheckpoint(replicas, partition, entry.index);
    compareAtCheckpoint(replicas, partition, entry.index);
  };
  const waiting = takeCheckpoint(replicas, partition, entry);
  if (waiting === undefined) {
    finished();
    return undefined;
  }
  return waiting.then(() => {
    if (replicas.node.state !== 'closed') finished();
  });
}

/**
 * Applies an entry that the leader has appended for a service, for example to `fire` its timers, or
 * to `switch` it to a later version, which migrates the state. If a switch will take long, the
 * peers are told first.
 *
 * @throws APPLY_FAILED
 */
function applyServiceStep(
  replicas: Replicas,
  partition: Partition,
  entry: Entry,
): Promise<void> | undefined {
  if (partition.machine?.agenda === undefined)
    throw machineFailed(partition, 'is not the service of defineMachine that has written its log');
  const entries = skipAlreadyApplied(replicas, partition, [entry]);
  const step = decode(serviceStepCodec, decodePayload(entry).data);
  const apply = (): Promise<void> | undefined =>
    deliverPlain(replicas, partition, originalEntries(partition.gaps, entries), () => {
      if (step.kind !== 'fire') reviewVersion(replicas, partition);
      if (step.kind === 'switch') {
        noteSwitch(partition, entry.index);
        // After this checkpoint, no restart needs the code of the earlier version.
        wantCheckpoint(replicas, partition);
      }
      finish(replicas, partition, entries, undefined);
    });
  if (step.kind !== 'switch') return apply();
  return announcingSwitch(replicas, { partition, version: step.version }, apply);
}

/**
 * Replaces the state by a snapshot that was pinned with `holdSnapshot`, and unpins it. Only a unit
 * or a pause of the applier may call this.
 */
export async function restoreApplied(
  replicas: Replicas,
  partition: Partition,
  snapshot: Snapshot,
): Promise<void> {
  const { applyState, keyRange } = partition;
  const { index, confState, data } = snapshot;
  // The snapshot has no results, so callers who wait for an entry in it get "outcome unknown".
  settleSkipped(partition, index);
  // An older snapshot, or a merge, may still be reading the state that this one replaces.
  await partition.snapshots.pendingSnapshot;
  if (keyRange.mergeCopy !== undefined) await keyRange.mergeCopy;
  const { stage } = applyState;
  enterStage(applyState, 'restoring');
  endStoreTrouble(replicas, partition);
  // The first state of a split's target may have been in doubt before it arrived.
  if (applyState.lastApplied > 0) forgetOutcomes(replicas, partition);
  // A running query notices the restore by this new object.
  noteRange(keyRange, { ...(descriptorOf(data)?.range ?? firstRangeState) }, index);
  noteLogReplaced(partition, index);
  noteEntriesSkipped(replicas, partition, snapshot);
  await restoreState(replicas, partition, snapshot);
  enterStage(applyState, stage);
  endSnapshotHold(replicas, partition, storedName(data));
  // Fail such callers once more: during the restore, an earlier leader may have answered that it
  // had appended a forwarded write at an index that the snapshot covers.
  settleSkipped(partition, index);
  noteApplied(replicas, partition, index);
  noteCheckpoint(replicas, partition, index);
  noteVotersChanged(replicas);
  replicas.events.emit('membershipChanged', { partitionId: partition.id, confState });
}

const noSkips: readonly never[] = [];

/** Called when entries are applied: gives their callers the results, and advances `lastApplied`. */
function finish(
  replicas: Replicas,
  partition: Partition,
  entries: readonly Entry[],
  results: readonly unknown[] | undefined,
): void {
  const last = entries.at(-1);
  if (last === undefined) return;
  countApplied(replicas, partition, entries);
  replicas.meters.appliedEntries += entries.length;
  // An entry that an administrator has skipped was replaced by an empty one. Its caller must not
  // see that as a success.
  for (const skip of replicas.skips.byPartition.get(partition.id)?.entries ?? noSkips) {
    if (last.start === last.end && storedIndex(partition.gaps, skip.index) === last.index)
      settleSkipped(partition, last.index, 'an operator has skipped an entry of this write');
  }
  if (partition.proposals.pending.length > 0) settleApplied(replicas, partition, entries, results);
  noteApplied(replicas, partition, last.index);
}

function noteApplied(replicas: Replicas, partition: Partition, index: LogIndex): void {
  const { applyState } = partition;
  applyState.lastApplied = Math.max(applyState.lastApplied, index);
  noteChanged(replicas, partition);
  if (partition.raft.role === Role.leader) noteServiceChanged(replicas, partition);
  // Most entries concern none of the following parts.
  if (replicas.skips.failedEntries.size > 0) forgetPassedStop(replicas, partition);
  if (partition.reads.rounds.length > 0) settleReads(partition);
  if (partition.feedState !== undefined) wakeFeeds(partition);
  if (partition.membership.waits.length > 0) settleMembershipWaits(replicas, partition);
  if (applyState.isRestored || applyState.lastApplied < applyState.restoreThroughIndex) return;
  applyState.isRestored = true;
  // The replay after a restart is complete. The entries that were read from disk for it are no
  // longer needed; an idle partition should use little memory.
  partition.pages.clear();
  replicas.events.emit('restoreFinished', {
    partitionId: partition.id,
    lastApplied: applyState.lastApplied,
  });
}
