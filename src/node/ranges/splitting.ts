// Makes the new partition of a split out of this replica's own state. The state of the range becomes a snapshot, and the new
// replica installs it as if a leader had sent it. Its log continues from the index and term of the split.

import { keyRange } from '../../cluster/hash-ranges.ts';
import type { RangeStep } from '../../cluster/map-format.ts';
import { isRetired } from '../../cluster/partition-map.ts';
import { isMember } from '../../raft/membership.ts';
import { seedLog } from '../../raft/raft.ts';
import { type Entry, emptyConfState } from '../../raft/types.ts';
import { type Host, isLeading, nowMs, retryAtMs } from '../host.ts';
import { ledgerAfterSplit, ledgerBytes } from '../ledger/replica.ts';
import { addPartition, backOff } from '../map/adoption.ts';
import { hasReplica, type Partition } from '../partition.ts';
import { encodeDescriptor } from '../snapshots/snapshot-descriptor.ts';
import {
  closeStateStream,
  openStateStream,
  type StateStream,
  StateStreamError,
} from '../snapshots/snapshot-stream.ts';
import { type WrittenSnapshot, writeState } from '../snapshots/snapshot-writing.ts';
import { isHostStopped } from '../snapshots/snapshots.ts';
import { isStoreFailure, sweepSnapshots } from '../snapshots/stored-snapshots.ts';
import { enqueueCommit } from '../storage/storage-queue.ts';
import { guard, markDirty } from '../turns.ts';
import { campaignEagerly } from './first-leader.ts';
import { machineFailed } from './range-machine.ts';
import { firstRangeState } from './state.ts';

interface Split {
  readonly entry: Entry;
  readonly step: Extract<RangeStep, { readonly kind: 'split' }>;
}

/** Resolves when the source may forget the range: the target's state is durable here, or is not needed here. */
export async function seedTarget(host: Host, source: Partition, split: Split): Promise<void> {
  const {
    entry: { index, term },
    step: { targetId, version, voters, learners },
  } = split;
  const confState = { ...emptyConfState, voters, learners };
  // A replica that was added later passes the splits of the past.
  if (isHostStopped(host) || !isMember(confState, source.raft.id) || isRetired(host.map, targetId))
    return;
  const target = host.partitions.get(targetId) ?? addPartition(host, targetId);
  if (target.storage.durableBase !== undefined) return;
  const written = await storeRange(host, { source, target }, split);
  if (isHostStopped(host)) return;
  if (written !== undefined) {
    const data = encodeDescriptor({
      ...written,
      clock: host.hybridClock.now(),
      machineIndex: index,
      range: { ...firstRangeState, version },
    });
    target.snapshots.names.add(written.stored.name);
    // The target's leader may have sent a snapshot in the meantime: this one is then ignored, and removed.
    guard(host, target, () => seedLog(target.raft, { index, term, confState, data }));
    sweepSnapshots(host, target);
  }
  if (isRetired(host.map, targetId)) return;
  // The turn queues the target's base, so the write below is not durable before it.
  markDirty(host, target);
  host.loop.runTurn();
  if (target.stopped !== undefined && target.storage.baseIndex === 0) throw target.stopped;
  await enqueueCommit(host, source);
  if (isLeading(host, source)) campaignEagerly(host, target);
}

function isBlank({ raft }: Partition): boolean {
  return raft.log.lastIndex === 0;
}

/** The replica on this node that has yet to make `partition` by a split, if there is one. */
export function awaitedParent(host: Host, partition: Partition): Partition | undefined {
  const origin = isBlank(partition) ? host.map.entries.get(partition.id)?.origin : undefined;
  if (origin?.kind !== 'split') return undefined;
  const parent = host.partitions.get(origin.parentId);
  if (parent === undefined || parent.stopped !== undefined || !hasReplica(parent)) return undefined;
  return parent.ranging.applied.version < origin.version ? parent : undefined;
}

/** Tries until the disk takes it, because the log cannot continue before. @returns undefined if it is no longer needed */
async function storeRange(
  host: Host,
  { source, target }: { readonly source: Partition; readonly target: Partition },
  { entry, step }: Split,
): Promise<WrittenSnapshot | undefined> {
  const name = `p${target.id}-i${entry.index}-t${entry.term}-split`;
  const isOver = (): boolean =>
    isHostStopped(host) || target.stopped !== undefined || !isBlank(target);
  const ledger = ledgerBytes(ledgerAfterSplit(source, 'target', { entry, step }));
  while (!isOver()) {
    let stream: StateStream | undefined;
    try {
      const range = keyRange(step.range, host.map.keyRouting);
      stream = await openStateStream(await source.machine?.snapshotRange?.(range));
      return await writeState(host, { ledger, stream }, { name, isOver });
    } catch (error) {
      const cause = error instanceof StateStreamError ? error.cause : error;
      if (stream === undefined || cause !== error)
        throw machineFailed(source, 'failed in snapshotRange()', cause);
      // A node that is being opened tells its caller.
      if (!isStoreFailure(error) || host.state === 'forming') throw error;
      const fields = { partitionId: target.id, index: entry.index, error };
      host.observe({ level: 'error', name: 'snapshot-not-stored', fields });
    } finally {
      if (stream !== undefined) await closeStateStream(stream);
    }
    const limits = { deadlineMs: retryAtMs(host), signal: undefined };
    while (!isOver() && nowMs(host) < limits.deadlineMs)
      await backOff(host, limits, Number.POSITIVE_INFINITY);
  }
  return undefined;
}
