// What the tests of continuous backups share: their settings, stores that fail or are exchanged,
// and what a restore gives.

import type { TestContext } from 'node:test';
import type { BackupOptions, BackupStatus, NodeOptions } from '../../src/index.ts';
import { restoreBackup } from '../../src/offline/backup/restore.ts';
import type { BackupStore } from '../../src/ports/backup-store.ts';
import type { Clock } from '../../src/ports/clock.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { membersOf, textsOf } from './backups.ts';
import { type Counters, counters, keys } from './counter-cluster.ts';
import { type Hazard, type MemoryStore, memoryStore } from './memory-store.ts';
import { type NodeCluster, type NodeClusterOptions, nodeCluster } from './node-cluster.ts';

/** With long ticks, because these tests let many seconds pass. */
export function settingsFor(
  to: BackupStore,
  more: Partial<BackupOptions> = {},
): Partial<NodeOptions> {
  return { tickMs: 100, electionTicks: 5, backup: { to, ...more } };
}

/** Changes limits until the end of the test. */
export function lower(t: TestContext, limits: object, small: object): void {
  const usual = { ...limits };
  Object.assign(limits, small);
  t.after(() => Object.assign(limits, usual));
}

/** A store whose calls fail while `isAway`. */
export function fickleStore(): MemoryStore & { isAway: boolean } {
  const hazard: Hazard = () => {
    if (store.isAway) throw new Error('connection refused');
  };
  const store = { ...memoryStore(hazard), isAway: false };
  return store;
}

/** A place whose calls go to whichever store is mounted there. */
export function mountPoint(mounted: MemoryStore): BackupStore & { mounted: MemoryStore } {
  const place: BackupStore & { mounted: MemoryStore } = {
    mounted,
    putIfAbsent: (...given) => place.mounted.putIfAbsent(...given),
    get: (...given) => place.mounted.get(...given),
    list: (...given) => place.mounted.list(...given),
    delete: (...given) => place.mounted.delete(...given),
  };
  return place;
}

/** The cluster's time of day. */
export function dateOf({ time }: { readonly time: Clock }): Date {
  return new Date(time.wallMs());
}

/** A single node that is restored to a time, or else to the newest recovery point. */
export async function restoredAt(
  { objects }: MemoryStore,
  at: Date | undefined,
  options: NodeClusterOptions = {},
): Promise<NodeCluster> {
  const fresh = nodeCluster({ seed: 2, nodes: 1, ...options });
  const wal = fresh.seat('a').disk.attach(systemClock);
  const from = memoryStore(undefined, objects);
  const members = membersOf(fresh);
  const { partitions } = await restoreBackup({ from, at, wal, nodeId: 'a', members });
  await fresh.open('a', { partitions });
  return fresh;
}

/** What partition 1 has after a restore. */
export async function textsAt(store: MemoryStore, at?: Date): Promise<readonly string[]> {
  await using fresh = await restoredAt(store, at);
  return textsOf(fresh, 'a');
}

/** The counts that the keys have after a restore. */
export async function countsAt(store: MemoryStore, at: Date): Promise<number[]> {
  const machines: Counters[] = [];
  const machine = (_: string, id: number): Counters => (machines[id] ??= counters());
  await using fresh = await restoredAt(store, at, { machine });
  return keys.map((key) => machines[fresh.node('a').partitionOf(key)]?.counts.get(key) ?? 0);
}

/** What a node says of the backup. */
export function backupOf(cluster: NodeCluster, nodeId = 'a'): BackupStatus | undefined {
  return cluster.node(nodeId).status().backup;
}

/** The summary and the evidence of a node's finding about the backup; empty if it has none. */
export async function findingAt(cluster: NodeCluster, nodeId = 'a'): Promise<string> {
  const { findings } = await cluster.drive(cluster.node(nodeId).explain());
  const finding = findings.find(({ cause }) => cause === 'backup-behind');
  return finding === undefined ? '' : [finding.summary, ...finding.evidence].join('\n');
}
