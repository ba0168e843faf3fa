// An application can make every turn of its node's event loop long. That is no reason for an
// election while the turns grow gradually and stay below the election timeout. A leader hands over
// if a quorum is much quicker, unless leading is itself the load.
// Slow: minutes of a cluster in virtual time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import type { KommanderNode } from '../../../src/index.ts';
import { openRecipes, recipeMachine } from '../../../src/recipes/index.ts';
import { type LoadedCluster, loadedCluster } from '../../support/loaded-cluster.ts';
import { OfferedLoad } from '../../support/offered-load.ts';
import { type Id, nodeIds } from '../../support/timed-cluster.ts';

const termsOf = (cluster: LoadedCluster): Promise<number[]> =>
  cluster.drive(cluster.on('b', async (node) => node.status().partitions.map(({ term }) => term)));

const leadersOf = (cluster: LoadedCluster): Promise<unknown[]> =>
  cluster.drive(
    cluster.on('c', async (node) => [
      ...new Set(node.status().partitions.map(({ partitionId }) => node.leaderOf(partitionId))),
    ]),
  );

/** Lets the turns of a node grow to `turnMs`, as when callers fall behind their schedule. */
async function keepBusy(
  cluster: LoadedCluster,
  id: Id,
  { turnMs, seconds }: { readonly turnMs: number; readonly seconds: number },
  isBusy: (node: KommanderNode) => boolean = () => true,
): Promise<void> {
  const loop = cluster.loops[id];
  const endMs = loop.monotonicMs() + 1_000 * seconds;
  let ms = 0;
  const turn = async (node: KommanderNode): Promise<void> => {
    ms = isBusy(node) ? Math.min(Math.max(10, 1.25 * ms), turnMs) : 0;
    if (ms > 0) loop.spend(ms);
    else await loop.wait(100);
  };
  while (loop.monotonicMs() < endMs) await cluster.on(id, turn);
}

for (const turnMs of [120, 300, 600, 850])
  for (const isWriting of [false, true])
    test(`a leader whose turns take ${turnMs} ms keeps all partitions if a quorum is not much quicker, ${isWriting ? 'with' : 'without'} writes`, async (t) => {
      const cluster = await loadedCluster(t, { kind: 'command', at: 'a', costMs: 0.01 });
      const { write } = must(cluster.sites[0], 'there are callers');
      const before = await termsOf(cluster);
      const writing = (): boolean => {
        if (isWriting) void write(0).catch(() => {});
        return true;
      };
      const peerMs = Math.min(turnMs, 400);
      await cluster.drive(
        Promise.all([
          keepBusy(cluster, 'a', { turnMs, seconds: 25 }, writing),
          keepBusy(cluster, 'b', { turnMs: peerMs, seconds: 27 }),
        ]),
      );
      assert.deepEqual(await termsOf(cluster), before);
    });

for (const turnMs of [300, 850])
  test(`a leader whose turns take ${turnMs} ms gives way to idle peers, and explain names the event loop`, async (t) => {
    const options = { balance: true };
    const cluster = await loadedCluster(t, { kind: 'command', at: 'b', costMs: 0.01, options });
    const busy = keepBusy(cluster, 'a', { turnMs, seconds: 90 });
    await cluster.time.run(25_000);
    assert.ok(!(await leadersOf(cluster)).includes('a'));
    await new OfferedLoad(cluster).keep({ times: 0.000_1, seconds: 20 });
    const { findings } = await cluster.drive(cluster.on('b', (node) => node.explain()));
    assert.deepEqual(
      findings.flatMap(({ cause, nodeId }) =>
        /disk|loop/.test(cause) ? `${nodeId} ${cause}` : [],
      ),
      ['a event-loop-blocked'],
    );
    const terms = await termsOf(cluster);
    await cluster.drive(busy);
    assert.ok(!(await leadersOf(cluster)).includes('a'));
    assert.ok((await termsOf(cluster)).every((term, at) => term <= (terms[at] ?? 0) + 1));
  });

test('the leadership does not go round if leading is the load', async (t) => {
  const cluster = await loadedCluster(t, { kind: 'command', at: 'a', costMs: 0.01 });
  const before = await termsOf(cluster);
  const leads = (node: KommanderNode): boolean => node.isLeader(cluster.hotId);
  const turns = { turnMs: 300, seconds: 120 };
  await cluster.drive(Promise.all(nodeIds.map((id) => keepBusy(cluster, id, turns, leads))));
  assert.deepEqual(
    await termsOf(cluster),
    before.map((term) => term + 1),
  );
});

const job = { turnMs: 300, seconds: 20 };

for (const [minutes, verb] of [
  [9, 'leaves it there'],
  [10, 'makes it give way too'],
] as const)
  test(`a job on the new leader after ${minutes} minutes ${verb}`, async (t) => {
    const cluster = await loadedCluster(t, { kind: 'command', at: 'a', costMs: 0.01 });
    await cluster.drive(keepBusy(cluster, 'a', job));
    const [successor] = (await leadersOf(cluster)) as [Id];
    assert.notEqual(successor, 'a');
    await cluster.time.run(minutes * 60_000);
    await cluster.drive(keepBusy(cluster, successor, job));
    assert.equal((await leadersOf(cluster)).includes(successor), minutes === 9);
    // A load that keeps coming back keeps its leader beyond the ten minutes.
    await cluster.time.run(60_000);
    const before = await termsOf(cluster);
    await cluster.drive(keepBusy(cluster, successor, job));
    assert.deepEqual(await termsOf(cluster), before);
  });

test('a partition that was given back to a busy node does not move again soon', async (t) => {
  const cluster = await loadedCluster(t, { kind: 'command', at: 'a', costMs: 0.01 });
  await cluster.drive(keepBusy(cluster, 'a', job));
  await cluster.drive(cluster.on('a', (node) => node.transferLeadership(cluster.hotId, 'a')));
  const before = await termsOf(cluster);
  await cluster.drive(keepBusy(cluster, 'a', job));
  assert.deepEqual(await termsOf(cluster), before);
});

test('a leader gives way to a lower priority only after a long spell', async (t) => {
  const priorities = { a: 3, b: 2, c: 2 };
  const cluster = await loadedCluster(t, { kind: 'command', at: 'a', costMs: 0.01, priorities });
  await cluster.drive(keepBusy(cluster, 'a', { turnMs: 300, seconds: 28 }));
  assert.deepEqual(await leadersOf(cluster), ['a']);
  await cluster.time.run(5_000);
  await cluster.drive(keepBusy(cluster, 'a', { turnMs: 300, seconds: 40 }));
  assert.ok(!(await leadersOf(cluster)).includes('a'));
});

test('a busy leader keeps the partition of a leader task until that has ended', async (t) => {
  const cluster = await loadedCluster(t, { kind: 'command', at: 'a', costMs: 0.01 });
  const leads = (id: number) => cluster.drive(cluster.on('a', async (node) => node.isLeader(id)));
  const recipes = await cluster.drive(
    cluster.on('a', async (node) => openRecipes(node, { clock: cluster.loops.a })),
  );
  const { task, partitionId } = await cluster.drive(
    cluster.on('a', async (node) => {
      await recipes.lock('index').holder();
      const { partitionId } = node.partition(recipeMachine);
      await node.transferLeadership(partitionId, 'a');
      return { task: recipes.leaderTask('index', () => {}), partitionId };
    }),
  );
  await cluster.time.run(1_000);
  const busy = keepBusy(cluster, 'a', { turnMs: 300, seconds: 45 });
  await cluster.time.run(12_000);
  assert.equal(await leads(cluster.hotId), false);
  // The node does not ask the balancer to take the rest either.
  const { nodes } = await cluster.drive(cluster.on('b', (node) => node.explainBalance()));
  assert.equal(nodes.find(({ nodeId }) => nodeId === 'a')?.state, 'healthy');
  await cluster.time.run(15_000);
  assert.ok(task.isRunning);
  await cluster.drive(cluster.on('a', () => recipes.close()));
  await cluster.drive(busy);
  assert.equal(await leads(partitionId), false);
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
  await cluster.drive(keepBusy(cluster, 'a', { turnMs: 3_000, seconds: 60 }));
  const after = await termsOf(cluster);
  assert.deepEqual(
    after.map((term, at) => term > (before[at] ?? Infinity)),
    before.map(() => true),
  );
});
