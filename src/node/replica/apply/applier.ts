// Applies committed entries to the state machine: in order, in batches, and never concurrently within a partition.
// The entries of each `Ready` become a list of units; an asynchronous state machine delays the units after it. An
// exception stops the replica (hazard 32), because skipping an entry would make it diverge silently.

import { decodeConfChange } from '../../../raft/conf-change.ts';
import { applyConfChange } from '../../../raft/raft.ts';
import type { StorageApply } from '../../../raft/ready.ts';
import {
  type Entry,
  EntryKind,
  type LogIndex,
  payloadOf,
  type Snapshot,
} from '../../../raft/types.ts';
import { noteVotersChanged } from '../../control/members/two-voters.ts';
import { applySystemEntry, proposeGenesis } from '../../control/system-machine.ts';
import type { Host } from '../../host.ts';
import { originalEntries, originalIndex } from '../../shared/formats/gaps.ts';
import { payloadType } from '../../shared/formats/payload.ts';
import { descriptorOf, storedName } from '../../shared/formats/snapshot-descriptor.ts';
import { isSystemType, systemTypes } from '../../shared/formats/system-types.ts';
import { compareAtCheckpoint, noteChanged } from '../comparison/schedule.ts';
import { settleMembershipWaits } from '../leadership/membership.ts';
import { failCallersOfRemoved } from '../loop/failure.ts';
import { replayCountMax } from '../memory/fitting.ts';
import { settleApplied, settleSkipped } from '../proposals/proposals.ts';
import { emptyMachine } from '../ranges/range-machine.ts';
import { tryApplyStep } from '../ranges/steps.ts';
import { releaseReads } from '../reads/reads.ts';
import { takeCheckpoint } from '../snapshots/bases.ts';
import { beginCheckpoint, countApplied, noteCheckpoint } from '../snapshots/checkpoints.ts';
import { restoreState } from '../snapshots/restoring.ts';
import { takeDueSnapshot } from '../snapshots/snapshots.ts';
import { releaseSnapshot } from '../snapshots/stored.ts';
import type { ApplyUnit } from '../state/apply.ts';
import { wakeFeeds } from '../state/feed.ts';
import { hasReplica, type Partition } from '../state/partition.ts';
import { firstRangeState } from '../state/ranges.ts';
import { markIfWorking, resumeApplying, stepPartition } from '../turns.ts';
import { deliverPlain, deliverWithLedger } from './delivery.ts';
import { countBeforePause, runDuePause } from './pauses.ts';
import { trimCache } from './tail-cache.ts';

/** Queues the committed entries of a `Ready`. */
export function enqueueApply(host: Host, partition: Partition, request: StorageApply): void {
  const { units } = partition.applying;
  const { entries, response } = request;
  let from = 0;
  for (let at = 0; at < entries.length; at++) {
    const special = specialUnit(entries[at] as Entry);
    if (special === undefined) continue;
    if (from < at) units.push({ kind: 'entries', entries: entries.slice(from, at) });
    units.push(special);
    from = at + 1;
  }
  if (from < entries.length)
    units.push({ kind: 'entries', entries: from === 0 ? entries : entries.slice(from) });
  units.push({ kind: 'done', response });
  host.backlog.entryCount += entries.length;
  host.toApply.add(partition);
}

function specialUnit(entry: Entry): ApplyUnit | undefined {
  if (entry.kind === EntryKind.confChange) return { kind: 'confChange', entry };
  if (entry.start === entry.end) return { kind: 'empty', entry };
  if (!isSystemType(entry)) return undefined;
  const type = payloadType(entry);
  return type === systemTypes.ledger ? undefined : { kind: 'system', entry, type };
}

/** Executes the queued units until the queue is empty or a unit is asynchronous. */
export function runApplier(host: Host, partition: Partition): void {
  while (!partition.applying.isBusy && partition.stopped === undefined && !host.isDrained) {
    let waiting = runDuePause(partition);
    if (waiting === undefined) {
      const unit = partition.applying.units.shift();
      if (unit === undefined) return;
      waiting = execute(host, partition, unit);
    }
    if (waiting === undefined) continue;
    partition.applying.isBusy = true;
    waiting.then(
      () => resumeApplying(host, partition),
      (error: unknown) => {
        partition.applying.isBusy = false;
        host.loop.stopPartition(partition, error);
      },
    );
  }
}

function execute(host: Host, partition: Partition, unit: ApplyUnit): Promise<void> | undefined {
  if (partition.ranging.applied.isReleased && needsState(unit)) return undefined;
  switch (unit.kind) {
    case 'entries':
      return applyEntries(host, partition, nextBatch(host, partition, unit.entries));
    case 'empty':
      finish(host, partition, [unit.entry], undefined);
      proposeGenesis(host, partition);
      return undefined;
    case 'confChange':
      applyMembership(host, partition, unit.entry);
      return undefined;
    case 'system':
      return applySystem(host, partition, unit);
    case 'restore':
      return restoreApplied(host, partition, unit.snapshot);
    case 'snapshot':
      return takeDueSnapshot(host, partition, unit.why);
    case 'release':
      return emptyMachine(host, partition);
    case 'done':
      stepPartition(host, partition, unit.response);
      trimCache(host, partition);
      markIfWorking(host, partition);
      return undefined;
  }
}

/** What is applied in one call. Entries beyond a pause, or beyond what a start has room for, go back to the front of the queue. */
function nextBatch(host: Host, partition: Partition, first: readonly Entry[]): readonly Entry[] {
  const { applying } = partition;
  const entries = withBacklog(partition, first);
  const countMax = host.isReplaying ? replayCountMax(host, partition) : entries.length;
  const count = Math.min(countMax, countBeforePause(applying, entries));
  if (count === entries.length) return entries;
  applying.units.unshift({ kind: 'entries', entries: entries.slice(count) });
  return entries.slice(0, count);
}

/** Takes the entries that are queued behind `first` too, so that an asynchronous machine catches up with one call. */
function withBacklog(
  { applying: { units } }: Partition,
  first: readonly Entry[],
): readonly Entry[] {
  if (units[0]?.kind !== 'done' || units[1]?.kind !== 'entries') return first;
  const entries = [...first];
  let keptCount = 0;
  let seenCount = 0;
  for (const unit of units) {
    if (unit.kind === 'done') units[keptCount++] = unit;
    else if (unit.kind === 'entries') for (const entry of unit.entries) entries.push(entry);
    else break;
    seenCount += 1;
  }
  units.splice(keptCount, seenCount - keptCount);
  return entries;
}

function needsState({ kind }: ApplyUnit): boolean {
  return kind !== 'restore' && kind !== 'release' && kind !== 'done';
}

function applyEntries(
  host: Host,
  partition: Partition,
  committedEntries: readonly Entry[],
): Promise<void> | undefined {
  const hasLedger = committedEntries.some(isSystemType);
  const entries = hasLedger
    ? committedEntries
    : skipAlreadyApplied(host, partition, committedEntries);
  const deliver = hasLedger ? deliverWithLedger : deliverPlain;
  const original = originalEntries(partition.gaps, entries);
  return deliver(host, partition, original, (results) => finish(host, partition, entries, results));
}

/** Skips the entries that a machine with its own store already has. */
function skipAlreadyApplied(
  host: Host,
  partition: Partition,
  entries: readonly Entry[],
): readonly Entry[] {
  const { machineIndex } = partition.applying;
  const [first] = entries;
  if (first === undefined || originalIndex(partition.gaps, first.index) > machineIndex)
    return entries;
  const newer = entries.filter(({ index }) => originalIndex(partition.gaps, index) > machineIndex);
  finish(host, partition, entries.slice(0, entries.length - newer.length), undefined);
  return newer;
}

function applyMembership(host: Host, partition: Partition, entry: Entry): void {
  const change = decodeConfChange(payloadOf(entry));
  const hadReplica = hasReplica(partition);
  const confState = applyConfChange(partition.raft, change, entry.index);
  finish(host, partition, [entry], undefined);
  if (hadReplica && !hasReplica(partition)) failCallersOfRemoved(host, partition);
  noteVotersChanged(host);
  host.events.emit('membershipChanged', { partitionId: partition.id, confState });
}

function applySystem(
  host: Host,
  partition: Partition,
  unit: { readonly entry: Entry; readonly type: string },
): Promise<void> | undefined {
  const { entry, type } = unit;
  if (type === systemTypes.range) {
    return tryApplyStep(host, partition, entry).then((isApplied) => {
      if (isApplied) finish(host, partition, [entry], undefined);
      else partition.applying.units.length = 0;
    });
  }
  if (type !== systemTypes.checkpoint) {
    finish(host, partition, [entry], [applySystemEntry(host, partition, entry, type)]);
    return undefined;
  }
  beginCheckpoint(host, partition);
  const finished = (): void => {
    finish(host, partition, [entry], undefined);
    noteCheckpoint(host, partition, entry.index);
    compareAtCheckpoint(host, partition, entry.index);
  };
  const waiting = takeCheckpoint(host, partition, entry);
  if (waiting === undefined) {
    finished();
    return undefined;
  }
  return waiting.then(() => {
    if (host.state !== 'closed') finished();
  });
}

/** Replaces the state by a held snapshot, and releases that. Only for a unit or a pause of the applier. */
export async function restoreApplied(
  host: Host,
  partition: Partition,
  snapshot: Snapshot,
): Promise<void> {
  settleSkipped(partition, snapshot.index);
  // An older snapshot, or a merge, may still be reading the state that this one replaces.
  await partition.snapshots.taking;
  if (partition.ranging.copying !== undefined) await partition.ranging.copying;
  // Stays set on failure: a half-restored state must not be read.
  partition.applying.isRestoring = true;
  partition.ranging.applied = descriptorOf(snapshot.data)?.range ?? firstRangeState;
  partition.ranging.sinceIndex = snapshot.index;
  await restoreState(host, partition, snapshot);
  partition.applying.isRestoring = false;
  releaseSnapshot(host, partition, storedName(snapshot.data));
  // Late answers from an earlier leader may have reported indexes below the snapshot in the meantime.
  settleSkipped(partition, snapshot.index);
  noteApplied(host, partition, snapshot.index);
  noteCheckpoint(host, partition, snapshot.index);
  noteVotersChanged(host);
  host.events.emit('membershipChanged', {
    partitionId: partition.id,
    confState: snapshot.confState,
  });
}

function finish(
  host: Host,
  partition: Partition,
  entries: readonly Entry[],
  results: readonly unknown[] | undefined,
): void {
  const last = entries.at(-1);
  if (last === undefined) return;
  countApplied(host, partition, entries);
  host.meters.appliedEntries += entries.length;
  settleApplied(partition, entries, results);
  noteApplied(host, partition, last.index);
}

function noteApplied(host: Host, partition: Partition, index: LogIndex): void {
  partition.applying.lastApplied = Math.max(partition.applying.lastApplied, index);
  noteChanged(host, partition);
  releaseReads(partition);
  wakeFeeds(partition);
  settleMembershipWaits(host, partition);
  if (
    partition.applying.isRestored ||
    partition.applying.lastApplied < partition.applying.restoreThroughIndex
  )
    return;
  partition.applying.isRestored = true;
  // The pages read for the restart are no longer needed; an idle partition should use little memory.
  partition.pages.clear();
  host.events.emit('restoreFinished', {
    partitionId: partition.id,
    lastApplied: partition.applying.lastApplied,
  });
}
