// Recovers a cluster in memory from the disks of another one, with the code that
// `kommander recover` uses.

import assert from 'node:assert/strict';
import { prepareRecovery, type Recovery } from '../../src/offline/recovery/recovery.ts';
import type { OldStore } from '../../src/offline/recovery/survivors.ts';
import type { StoreItem } from '../../src/ports/store-items.ts';
import type { Wal } from '../../src/ports/wal.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { copyStore } from '../../src/wal/closed/store-copy.ts';
import { surveyStore } from '../../src/wal/closed/store-survey.ts';
import { type Counters, counters } from './counter-cluster.ts';
import type { NodeCluster } from './node-cluster.ts';

/** Counters that are split and merged in memory. */
export function copyingCounters(): Counters {
  const machine = counters();
  return {
    ...machine,
    copyRange(range, source) {
      for (const [key, count] of (source as Counters).counts)
        if (range.has(key)) machine.counts.set(key, count);
    },
  };
}

/** Cuts the power of all nodes. @param nodeIds the survivors, one letter each */
export async function storesOf(cluster: NodeCluster, nodeIds: string): Promise<OldStore[]> {
  await Promise.all(cluster.nodeIds.map((nodeId) => cluster.crash(nodeId)));
  return Promise.all(
    nodeIds.split('').map((id) => storeIn(cluster.seat(id).disk.attach(systemClock), id)),
  );
}

/** Opens the store of a node that does not run, reads its logs, and closes it. */
export async function storeIn(wal: Wal, nodeId: string): Promise<OldStore> {
  const { meta, partitions } = await wal.open();
  const items = [...meta].map(([name, value]): StoreItem => ({ kind: 'metadata', name, value }));
  for (const {
    partitionId,
    hardState,
    base,
    compactedIndex: index,
    compactedTerm: term,
    lastIndex,
  } of partitions) {
    items.push(
      { kind: 'hardState', partitionId, hardState },
      { kind: 'base', partitionId, base },
      { kind: 'compaction', partitionId, mark: { index, term } },
    );
    if (index === lastIndex) continue;
    const range = { partitionId, fromIndex: index + 1, endIndex: lastIndex + 1, bytesMax: 2 ** 30 };
    for (const entry of await wal.read(range))
      items.push({ kind: 'run', partitionId, entries: [entry], byteLength: 0 });
  }
  await wal.close();
  return {
    path: nodeId,
    snapshots: wal.snapshots,
    async *items(only) {
      yield* items.filter(
        (item) => !('partitionId' in item) || (only ?? item.partitionId) === item.partitionId,
      );
    },
  };
}

/** Fills the disks of these members of `fresh`, and starts them. */
export async function recoverInto(
  fresh: NodeCluster,
  stores: readonly OldStore[],
  nodeIds: readonly string[] = fresh.nodeIds,
): Promise<Recovery> {
  const members = Object.fromEntries(
    nodeIds.map((nodeId) => [nodeId, fresh.seat(nodeId).endpoint]),
  );
  const recovery = await prepareRecovery(stores, members);
  assert.deepEqual((await surveyStore(recovery.logs())).damages, []);
  for (const nodeId of nodeIds) {
    const wal = fresh.seat(nodeId).disk.attach(systemClock);
    await wal.open();
    await recovery.writeSnapshots(wal.snapshots);
    await copyStore(recovery.items({ nodeId, contentHash: 'test' }), wal);
    await wal.close();
  }
  const partitions = recovery.partitions.length - 1;
  await fresh.drive(
    Promise.all(nodeIds.map((nodeId) => fresh.begin(nodeId, { members, partitions }))),
  );
  return recovery;
}
