// A backup of a service without builds, whose code is edited between two starts.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { afterKillLimits } from '../../../src/node-backup/code-changes.ts';
import { dateOf, fickleStore, restoredAt, settingsFor } from '../../support/continuous-backups.ts';
import {
  edited,
  former,
  type Wallet,
  type Wallets,
  wallets,
  withFee,
} from '../../support/edited-wallets.ts';
import { type MemoryStore, memoryStore } from '../../support/memory-store.ts';

async function restoredBalance(
  store: MemoryStore,
  stateMachine: Wallet,
  at?: Date,
): Promise<number> {
  await using fresh = await restoredAt(store, at, { settings: { stateMachine } });
  return await fresh.drive(fresh.node('a').service(stateMachine).balance());
}

function copyCount({ objects }: MemoryStore): number {
  return [...objects.keys()].filter((name) => /-p1-.*\/0$/.test(name)).length;
}

async function backedUp(store: MemoryStore, nodes: number, wallet: Wallet): Promise<Wallets> {
  const cluster = wallets({ nodes, settings: settingsFor(store) });
  await cluster.startAll(cluster.nodeIds, wallet);
  await cluster.run(6_000);
  await cluster.deposit('a');
  await cluster.run(2_000);
  return cluster;
}

test('each point after an edit restores under the new code, and one before it needs the former', async () => {
  const store = memoryStore();
  await using cluster = await backedUp(store, 1, former);
  const before = dateOf(cluster);
  await cluster.close('a');
  await cluster.start('a', edited);
  assert.equal(await cluster.deposit('a'), 1_950);
  await cluster.close('a');
  assert.equal(await restoredBalance(store, edited), 1_950);
  await assert.rejects(restoredBalance(store, edited, before), {
    code: 'APPLY_FAILED',
    message:
      /^the code of the commands in version 1 .* since the recovery point.*Start the former code once,/,
  });
  assert.equal(await restoredBalance(store, former, before), 1_000);
});

test('an edit that was taken back before the store saw it is not replayed either', async () => {
  const store = fickleStore();
  await using cluster = await backedUp(store, 1, former);
  await cluster.close('a');
  store.isAway = true;
  await cluster.start('a', edited);
  await cluster.deposit('a');
  await cluster.close('a');
  store.isAway = false;
  await cluster.start('a', former);
  assert.equal(await cluster.deposit('a'), 2_950);
  await cluster.close('a');
  assert.equal(await restoredBalance(store, former), 2_950);
});

for (const end of ['close', 'crash'] as const)
  test(`after an edit of a constant and a ${end}, the backup gets a new full copy`, async () => {
    const store = memoryStore();
    await using cluster = await backedUp(store, 1, withFee(0));
    await cluster.drive(cluster.node('a').checkpoint(1));
    await cluster[end]('a');
    await cluster.start('a', withFee(50));
    assert.equal(await cluster.deposit('a'), 1_950);
    await cluster.run(afterKillLimits.runningMs + 6_000);
    assert.equal(await restoredBalance(store, withFee(50)), 1_950);
  });

test('a rolling restart costs one full copy, and the restart of one node none (slow)', async () => {
  const store = memoryStore();
  await using cluster = await backedUp(store, 3, former);
  const counts = [copyCount(store)];
  for (const nodeId of 'aabc') {
    await cluster.close(nodeId);
    await cluster.start(nodeId, former);
    await cluster.deposit(nodeId);
    await cluster.run(8_000);
    counts.push(copyCount(store));
  }
  assert.deepEqual(
    counts.map((count) => count - (counts[0] ?? 0)),
    [0, 0, 0, 0, 1],
  );
});

test('a loop of crashes costs no full copy, and a slow one a copy in ten minutes (slow)', async () => {
  const store = memoryStore();
  await using cluster = await backedUp(store, 1, former);
  const first = copyCount(store);
  for (const [lifeMs, addedCount] of [
    [3_000, 0],
    [10_000, 1],
  ] as const) {
    for (let count = 0; count < 4; count++) {
      await cluster.crash('a');
      await cluster.start('a', former);
      await cluster.deposit('a');
      await cluster.run(lifeMs);
    }
    assert.equal(copyCount(store), first + addedCount);
  }
});
