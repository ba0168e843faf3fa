// Joins the source of a merge to its target on this node. The source's final state is a snapshot on this node's disk: a log
// takes the entry of a merge only then (`screening.ts`), and the snapshot is kept while a restart could need it.

import { must } from '../../base/assert.ts';
import type { RangeStep } from '../../cluster/map-format.ts';
import type { LogIndex } from '../../raft/types.ts';
import type { Host } from '../host.ts';
import { mergeLedger } from '../ledger/replica.ts';
import type { Partition } from '../partition.ts';
import { machinePart, partOf } from '../snapshots/snapshot-descriptor.ts';
import { storedData } from '../snapshots/snapshot-stream.ts';
import { wantSnapshotFrom } from '../snapshots/snapshots.ts';
import { damagedBase, holdSnapshot, releaseSnapshot } from '../snapshots/stored-snapshots.ts';
import { sealedSource, storedVersion } from './fence.ts';
import { replaceRange } from './range-machine.ts';

/** @throws APPLY_FAILED, WAL_CORRUPT */
export async function takeSource(
  host: Host,
  target: Partition,
  {
    step,
    index,
  }: { readonly step: Extract<RangeStep, { readonly kind: 'merge' }>; readonly index: LogIndex },
): Promise<void> {
  const source = must(
    sealedSource(host, step),
    'Invariant: a log has a merge only beside its source',
  );
  const { name, ...metadata } = must(
    source.storage.durableBase?.stored,
    'a sealed state is a snapshot',
  );
  const part = must(
    partOf(source.storage.durableBase, machinePart),
    'a sealed state has that of its machine',
  );
  holdSnapshot(source, name);
  try {
    await mergeLedger(host, { source, target }, index);
    if (target.applying.machineIndex >= index) return;
    const reader = await host.wal.snapshots.open(name, metadata);
    const data = storedData(reader, part);
    const [outcome] = await Promise.allSettled([replaceRange(host, target, { ...step, data })]);
    await reader.close();
    // The machine may have wrapped or swallowed an error of the disk.
    if (data.failure !== undefined) throw data.failure;
    if (outcome.status === 'rejected') throw outcome.reason;
  } catch (error) {
    throw damagedBase(source.id, source.storage.baseIndex, error);
  } finally {
    releaseSnapshot(host, source, name);
  }
}

/** The target on this node that may still read this source's state, now or after a restart. */
export function dependentTarget(host: Host, source: Partition): Partition | undefined {
  const { sealedFor, version = 0 } = source.storage.durableBase?.range ?? {};
  const target = sealedFor === undefined ? undefined : host.partitions.get(sealedFor);
  if (target === undefined || target.raft.log.lastIndex === 0) return undefined;
  if (target.storage.durableBase?.range?.isReleased === true) return undefined;
  const reached = Math.min(storedVersion(target), target.ranging.applied.version);
  return reached < version ? target : undefined;
}

/** Takes the snapshots again that a merge waits for, if the disk has refused them. Called once per election timeout. */
export function repeatMergeSnapshots(host: Host): void {
  const merges = host.map.changes.filter(({ kind }) => kind === 'merge');
  const partitions = [
    ...merges
      .flatMap(({ sourceId, targetId }) => [sourceId, targetId])
      .map((id) => host.partitions.get(id)),
    ...[...host.mapWork.retired].map((source) => dependentTarget(host, source)),
  ];
  for (const partition of partitions) {
    if (partition !== undefined && storedVersion(partition) < partition.ranging.applied.version)
      wantSnapshotFrom(host, partition, partition.ranging.sinceIndex);
  }
}
