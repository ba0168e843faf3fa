// Checks the logs and the backup of release 0.9.0 for a machine with its own store. The entries are
// the numbers from 1 on. In partition 1, the store of `b` is behind its log, and that of `a` is
// ahead of its commit index. In partition 2, a power loss has undone the rebuild of `c`.

import assert from 'node:assert/strict';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { restoreBackup, type StateMachine } from '../../../src/index.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { openerOf, patient } from './openings.ts';

interface Store {
  index: number;
  numbers: number[];
}

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);

/** Each store ends with every entry once, also one that is restored from the backup. */
export async function assertOwnStoresWhole(t: TestContext, directory: string): Promise<void> {
  const open = openerOf(t, directory, twoHoursLaterMs);
  const start = async (nodeId: string, members: Record<string, string>) => {
    const stores = [1, 2].map((id) => storeIn(join(directory, `own-${nodeId}-${id}.json`)));
    const stateMachine = (id: number) => machineOf(stores[id - 1] as Store);
    const node = await open(`own-${nodeId}`, { nodeId, members, partitions: 2, stateMachine });
    return { node, stores };
  };
  const assertGoesOn = async (members: Record<string, string>, nextNumbers: number[]) => {
    const started = await Promise.all(Object.keys(members).map((id) => start(id, members)));
    for (const [position, length] of nextNumbers.entries()) {
      const options = { retry: true, ...patient };
      await started[0]?.node.replicate(position + 1, 'number', `${length}`, options);
      const all = Array.from({ length }, (_, at) => at + 1);
      for (const { node, stores } of started) {
        await node.waitForReady(patient);
        await node.read(position + 1, patient);
        assert.deepEqual(stores[position]?.numbers, all, node.nodeId);
      }
    }
  };
  await assertGoesOn({ a: 'own-a:1', b: 'own-b:1', c: 'own-c:1' }, [21, 11]);

  const members = { x: 'own-x:1' };
  const wal = durableWal({ path: join(directory, 'own-x') });
  await restoreBackup({ from: join(directory, 'single'), wal, nodeId: 'x', members });
  await assertGoesOn(members, [11, 11]);
}

function storeIn(file: string): Store {
  if (!existsSync(file)) return { index: 0, numbers: [] };
  return JSON.parse(readFileSync(file, 'utf8')) as Store;
}

function machineOf(store: Store): StateMachine {
  return {
    apply(entries) {
      for (const { index, data } of entries) {
        store.numbers.push(Number(Buffer.from(data)));
        store.index = index;
      }
    },
    appliedIndex: () => store.index,
    snapshot: () => Buffer.from(JSON.stringify(store)),
    async restore(data) {
      Object.assign(store, JSON.parse(Buffer.from(await data.bytes()).toString()));
    },
  };
}
