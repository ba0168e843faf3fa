// The queue of a partition's applier: its units of work are committed entries, and the tasks
// between them, such as taking or restoring a snapshot. The entries of each `Ready` of the Raft
// core are followed by a unit `done`, which tells the core that they are applied.

import { assert } from '../../../base/assert.ts';
import type { StorageApply } from '../../../raft/ready.ts';
import type { Entry, LogIndex } from '../../../raft/types.ts';
import { EntryKind } from '../../../raft/types.ts';
import { isSessionEntry, isSystemType, payloadType } from '../../shared/index.ts';
import { entriesAfterSkips } from '../skip-gate.ts';
import type { ApplyUnit } from '../state/apply.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';

/** Queues the committed entries of a `Ready`. */
export function enqueueApply(
  replicas: Replicas,
  partition: Partition,
  request: StorageApply,
): void {
  const { units } = partition.applyState;
  const { response } = request;
  const hasSkips = replicas.skips.byPartition.size > 0;
  const entries = hasSkips
    ? entriesAfterSkips(replicas, partition, request.entries)
    : request.entries;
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
  enqueueUnit(replicas, partition, { kind: 'done', response });
}

/** The unit of an entry of the library's own; undefined for an entry of the application. */
export function specialUnit(entry: Entry): ApplyUnit | undefined {
  if (entry.kind === EntryKind.confChange) return { kind: 'confChange', entry };
  if (entry.start === entry.end) return { kind: 'empty', entry };
  if (!isSystemType(entry) || isSessionEntry(entry)) return undefined;
  return { kind: 'system', entry, type: payloadType(entry) };
}

/**
 * Queues a unit behind everything that already waits to be applied. The caller must schedule a turn
 * of the main loop.
 */
export function enqueueUnit(replicas: Replicas, partition: Partition, unit: ApplyUnit): void {
  partition.applyState.units.push(unit);
  replicas.turns.toApply.add(partition);
}

/** Queues a unit directly behind the running one. */
export function enqueueNext({ applyState }: Partition, unit: ApplyUnit): void {
  assert(applyState.stage === 'applying', 'only a running unit chooses the next one');
  applyState.units.unshift(unit);
}

export function takeUnit({ applyState }: Partition): ApplyUnit | undefined {
  return applyState.units.shift();
}

/** Returns the rest of a unit that was taken, from the position `from` on, to the front. */
export function putBack({ applyState }: Partition, entries: readonly Entry[], from: number): void {
  applyState.units.unshift({ kind: 'entries', entries, from });
}

export function dropUnits({ applyState }: Partition): void {
  applyState.units.length = 0;
}

/**
 * Returns `firstEntries` together with the ordinary entries that are queued directly behind them,
 * so that an asynchronous machine catches up with one call. Those entries leave the queue, and the
 * `done` units between them stay.
 */
export function withBacklog(
  { applyState: { units } }: Partition,
  firstEntries: readonly Entry[],
): readonly Entry[] {
  if (units[0]?.kind !== 'done' || units[1]?.kind !== 'entries') return firstEntries;
  const entries = [...firstEntries];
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

/**
 * Notes the index that the state machine has reached by entries, a snapshot, a split or a merge, or
 * has found in its own store. It is the index as the application knows it, which in a restored
 * cluster may differ from that in the stored log (`gaps.ts`).
 */
export function noteMachineAt({ applyState }: Partition, index: LogIndex): void {
  applyState.machineIndex = index;
}
