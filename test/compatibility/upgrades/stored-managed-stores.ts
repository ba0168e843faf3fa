// Checks the logs, the stores and the backup of release 0.10.0 for a machine whose stores the nodes
// open and delete. It counts the writes of each key. The node `c` has missed a merge, and a store
// of `b` lacks the last entries.

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { TestContext } from 'node:test';
import { restoreBackup } from '../../../src/index.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { until } from '../../support/until.ts';
import { openerOf, patient } from './openings.ts';
import { countAt, keys, tallyOnDisk } from './tally.ts';

const twoHoursLaterMs = Date.UTC(2026, 11, 1, 14);

/** Each store ends with every entry once, and that of the merged partition is deleted. */
export async function assertManagedStoresWhole(t: TestContext, directory: string): Promise<void> {
  const open = openerOf(t, directory, twoHoursLaterMs);
  const assertGoesOn = async (cluster: string, nodeIds: string[], storedCount: number) => {
    const members = Object.fromEntries(nodeIds.map((id) => [id, `${cluster}-${id}:1`]));
    const options = { members, partitions: 2, stateMachine: tallyOnDisk };
    const nodes = await Promise.all(
      nodeIds.map((nodeId) => open(`${cluster}-${nodeId}`, { nodeId, ...options })),
    );
    await Promise.all(nodes.map((node) => node.waitForReady(patient)));
    const once = { retry: true, ...patient };
    await Promise.all(keys.map(async (key) => nodes[0]?.route(key).replicate('count', key, once)));
    for (const node of nodes)
      for (const key of keys)
        assert.equal(await countAt(node, key), storedCount + 1, `${key} at ${node.nodeId}`);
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
