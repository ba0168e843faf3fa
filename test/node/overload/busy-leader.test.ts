// Callers on the leader's thread can make every turn of its event loop long. That is no reason for
// an election while the turns grow gradually and stay below the election timeout.
// Slow: minutes of a cluster in virtual time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { type LoadedCluster, loadedCluster } from '../../support/loaded-cluster.ts';

const termsOf = (cluster: LoadedCluster): Promise<number[]> =>
  cluster.drive(cluster.on('b', async (node) => node.status().partitions.map(({ term }) => term)));

/** Lets the turns of node a grow to `turnMs`, as when callers fall behind their schedule. */
async function keepBusy(cluster: LoadedCluster, turnMs: number, isWriting: boolean): Promise<void> {
  const { loop, write } = must(cluster.sites[0], 'there are callers');
  const writes: Promise<unknown>[] = [];
  let ms = 10;
  for (let turn = 0; turn < 50; turn++) {
    await loop.run(async () => {
      if (isWriting) writes.push(write(turn).catch(() => {}));
      loop.spend(ms);
    });
    ms = Math.min(1.25 * ms, turnMs);
  }
  await Promise.all(writes);
}

for (const turnMs of [120, 300, 600, 850])
  for (const isWriting of [false, true])
    test(`a leader whose turns take ${turnMs} ms keeps all partitions, ${isWriting ? 'with' : 'without'} writes`, async (t) => {
      const cluster = await loadedCluster(t, { kind: 'command', at: 'a', costMs: 0.01 });
      const before = await termsOf(cluster);
      await cluster.drive(keepBusy(cluster, turnMs, isWriting));
      assert.deepEqual(await termsOf(cluster), before);
    });

test('a leader whose turns suddenly take a fifth of the timeout keeps all partitions', async (t) => {
  const cluster = await loadedCluster(t, { kind: 'command', at: 'a', costMs: 0.01 });
  const { loop } = must(cluster.sites[0], 'there are callers');
  const before = await termsOf(cluster);
  const keepBlocking = async (): Promise<void> => {
    for (let turn = 0; turn < 12; turn++) await loop.run(async () => loop.spend(200));
  };
  await cluster.drive(keepBlocking());
  assert.deepEqual(await termsOf(cluster), before);
});

test('a busy node that is then blocked reads the waiting answers before it times calls out', async (t) => {
  const cluster = await loadedCluster(t, { kind: 'command', at: 'b', costMs: 0.01 });
  const { loop, write } = must(cluster.sites[0], 'there are callers');
  const writeAndBlock = async (): Promise<PromiseSettledResult<unknown>[]> => {
    const outcomes: Promise<PromiseSettledResult<unknown>[]>[] = [];
    for (let turn = 0; turn < 10; turn++)
      await loop.run(async () => {
        outcomes.push(Promise.allSettled([write(turn, { timeoutMs: 3_000 })]));
        loop.spend(120);
      });
    await loop.run(async () => loop.spend(5_000));
    return (await Promise.all(outcomes)).flat();
  };
  // The last two writes may still need a round trip after the block.
  const answered = (await cluster.drive(writeAndBlock())).slice(0, -2);
  assert.deepEqual(
    answered.filter(({ status }) => status === 'rejected'),
    [],
  );
});

test('a leader whose turns take longer than the election timeout is replaced', async (t) => {
  const cluster = await loadedCluster(t, { kind: 'command', at: 'a', costMs: 0.01 });
  const before = await termsOf(cluster);
  await cluster.drive(keepBusy(cluster, 3_000, false));
  const after = await termsOf(cluster);
  assert.deepEqual(
    after.map((term, at) => term > (before[at] ?? Infinity)),
    before.map(() => true),
  );
});
