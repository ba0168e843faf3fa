// Checks the logs, the stores and the backup of release 0.10.0 for a machine whose stores the nodes
// open and delete. It counts the writes of each key. The node `c` has missed a merge, and a store
// of `b` lacks the last entries.

import assert from 'node:assert/strict';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { restoreBackup, type SnapshotData, type StateMachine } from '../../../src/index.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { until } from '../../support/until.ts';
import { openerOf, patient } from './openings.ts';

interface Store {
  readonly index: number;
  readonly counts: Record<string, number>;
}

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);
const keys = Array.from({ length: 24 }, (_, at) => `key-${at}`);

/** Each store ends with every entry once, and that of the merged partition is deleted. */
export async function assertManagedStoresWhole(t: TestContext, directory: string): Promise<void> {
  const open = openerOf(t, directory, twoHoursLaterMs);
  const assertGoesOn = async (cluster: string, nodeIds: string[], storedCount: number) => {
    const members = Object.fromEntries(nodeIds.map((id) => [id, `${cluster}-${id}:1`]));
    const options = { members, partitions: 2, stateMachine: countingMachine };
    const nodes = await Promise.all(
      nodeIds.map((nodeId) => open(`${cluster}-${nodeId}`, { nodeId, ...options })),
    );
    await Promise.all(nodes.map((node) => node.waitForReady(patient)));
    const once = { retry: true, ...patient };
    await Promise.all(keys.map(async (key) => nodes[0]?.route(key).replicate('count', key, once)));
    for (const node of nodes)
      for (const key of keys) {
        const { answer } = await node.route(key).query(Buffer.from(key), patient);
        assert.deepEqual([...answer], [storedCount + 1], `${key} at ${node.nodeId}`);
      }
  };
  const wal = durableWal({ path: join(directory, 'owned-x') });
  const members = { x: 'owned-x:1' };
  await restoreBackup({ from: join(directory, 'single'), wal, nodeId: 'x', members });
  await Promise.all([
    assertGoesOn('owned', ['a', 'b', 'c'], 5),
    assertGoesOn('owned', ['x'], 4),
    assertGoesOn('lone', ['x'], 3),
  ]);
  await until(() => !existsSync(join(directory, 'owned-c/state/partition-2.store')));
}

function countingMachine(): StateMachine {
  let file = '';
  const read = (): Store =>
    existsSync(file) ? (JSON.parse(readFileSync(file, 'utf8')) as Store) : { index: 0, counts: {} };
  const write = (store: Store) => writeFileSync(file, JSON.stringify(store));
  const decode = async (data: SnapshotData): Promise<Store> =>
    JSON.parse(Buffer.from(await data.bytes()).toString()) as Store;
  const countsOf = (isKept: (key: string) => boolean) =>
    Object.fromEntries(Object.entries(read().counts).filter(([key]) => isKept(key)));
  return {
    openReplicaStore(directory) {
      file = join(directory, 'counts.json');
    },
    closeReplicaStore() {},
    apply(entries) {
      const { index, counts } = read();
      for (const key of entries.map(({ data }) => Buffer.from(data).toString()))
        counts[key] = (counts[key] ?? 0) + 1;
      write({ index: entries.at(-1)?.index ?? index, counts });
    },
    appliedIndex: () => read().index,
    query: (key) => Uint8Array.of(read().counts[Buffer.from(key).toString()] ?? 0),
    snapshot: () => Buffer.from(JSON.stringify(read())),
    restore: async (data) => write(await decode(data)),
    snapshotRange: (range) =>
      Buffer.from(JSON.stringify({ ...read(), counts: countsOf((key) => range.has(key)) })),
    async restoreRange(range, data, _sourceIndex, index = read().index) {
      const added = data && (await decode(data)).counts;
      write({ index, counts: { ...countsOf((key) => !range.has(key)), ...added } });
    },
  };
}
