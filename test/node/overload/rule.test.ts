// A write enters the log only if it can be answered in time. Any other fails without effect. What
// is no overload must not be taken for one. `full-size.test.ts` has longer spikes and larger
// bursts.
// Slow: thousands of calls in virtual time.
// Alone: it replaces the global timers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Load, loadedCluster } from '../../support/loaded-cluster.ts';
import { checkSpike, OfferedLoad } from '../../support/offered-load.ts';

const loads: readonly Load[] = [
  { kind: 'raw', at: 'a', costMs: 5 },
  { kind: 'command', at: 'b', costMs: 5, timeoutMs: 9_000 },
  { kind: 'disk', at: 'all', costMs: 5 },
  { kind: 'command', at: 'client', costMs: 1, timeoutMs: 3_000 },
];
for (const load of loads)
  test(`a spike is answered at the capacity, and its excess is refused: ${load.kind} at ${load.at}`, async (t) => {
    await checkSpike(await loadedCluster(t, load), { times: 5, seconds: 8 });
  });

for (const [clients, seconds] of [
  [1, 20],
  [10, 8],
] as const)
  test(`a node refuses a write before its client gives up: ${clients} calling`, async (t) => {
    const load = { kind: 'command', at: 'client', clients, costMs: 10, timeoutMs: 2_000 } as const;
    await checkSpike(await loadedCluster(t, load), { times: 2, seconds });
  });

test("a client's burst may use most of a short timeout", async (t) => {
  const load = { kind: 'command', at: 'client', costMs: 3, timeoutMs: 3_000 } as const;
  const offered = new OfferedLoad(await loadedCluster(t, load));
  offered.burst(880);
  assert.equal(
    (await offered.end()).writes.find(({ error }) => error),
    undefined,
  );
});

test('without overload, a write may use all of the time of its client', async (t) => {
  const load = { kind: 'command', at: 'client', costMs: 0.01, timeoutMs: 500 } as const;
  const cluster = await loadedCluster(t, load);
  cluster.disk.syncMs = 400;
  const offered = new OfferedLoad(cluster);
  offered.burst(1);
  assert.equal((await offered.end()).writes[0]?.error, undefined);
});

test('of a burst that is too large, what has time succeeds, and the rest is refused', async (t) => {
  const offered = new OfferedLoad(await loadedCluster(t, { kind: 'raw', at: 'b', costMs: 5 }));
  offered.burst(3_000);
  const { writes } = await offered.end();
  assert.equal(
    writes.slice(0, 950).find(({ error }) => error),
    undefined,
  );
  assert.ok(writes.filter(({ error }) => error?.mayHaveCommitted).length <= 30);
});

test('a lease is renewed although the writes of its own partition wait for longer than it lasts', async (t) => {
  const cluster = await loadedCluster(t, { kind: 'map', at: 'b', costMs: 20 });
  const leases = await cluster.drive(
    Promise.all(cluster.sites.map(({ loop, lock }) => loop.run(lock))),
  );
  const offered = new OfferedLoad(cluster);
  await offered.keep({ times: 3, seconds: 8 });
  await offered.end();
  assert.deepEqual(
    leases.map(({ signal }) => signal.aborted),
    [false],
  );
});

for (const syncMs of [300, 800])
  test(`syncs that begin to take ${syncMs} ms at any size cause no refusal`, async (t) => {
    const cluster = await loadedCluster(t, { kind: 'raw', at: 'a', costMs: 0.01 });
    const offered = new OfferedLoad(cluster);
    await offered.keep({ times: 0.005, seconds: 1 });
    cluster.disk.syncMs = syncMs;
    await offered.keep({ times: 0.005, seconds: 12 });
    assert.equal(
      (await offered.end()).writes.find(({ error }) => error),
      undefined,
    );
  });

for (const at of ['a', 'b'] as const)
  test(`a slow replica does not limit the callers of its node: ${at}`, async (t) => {
    const load = { kind: 'command', at, slow: at, costMs: 10, timeoutMs: 8_000 } as const;
    const offered = new OfferedLoad(await loadedCluster(t, load));
    await offered.keep({ times: 0.9, seconds: 15 });
    assert.equal(
      (await offered.end()).writes.find(({ error }) => error),
      undefined,
    );
  });

for (const [kind, limitedBy, words] of [
  ['raw', 'apply', 'the state machine'],
  ['disk', 'disk', 'the disk'],
] as const)
  test(`the error and explain on another node name the partition and ${words}`, async (t) => {
    const cluster = await loadedCluster(t, { kind, at: 'b', costMs: 10 });
    const summaries = async (): Promise<string[]> => {
      const { findings } = await cluster.drive(cluster.on('c', (node) => node.explain()));
      return findings.flatMap(({ cause, summary }) => (cause === 'overloaded' ? summary : []));
    };
    const offered = new OfferedLoad(cluster);
    await offered.keep({ times: 0.8, seconds: 3 });
    assert.deepEqual(await summaries(), []);
    await offered.keep({ times: 3, seconds: 6 });
    assert.deepEqual(await summaries(), [`partition 1 gets more writes than ${words} can take`]);
    const refused = (await offered.end()).writes.findLast(({ error }) => error);
    assert.partialDeepStrictEqual(refused?.error?.details, {
      partitionId: 1,
      nodeId: 'b',
      limitedBy,
    });
    assert.deepEqual(await summaries(), []);
  });

test('an overloaded partition is split, and its waiting commands follow their keys', async (t) => {
  const cluster = await loadedCluster(t, {
    kind: 'command',
    at: 'all',
    costMs: 5,
  });
  const offered = new OfferedLoad(cluster);
  await offered.keep({ times: 5, seconds: 3 });
  const splitting = cluster.on('b', (node) =>
    node.splitPartition(cluster.hotId, { timeoutMs: 4_000 }),
  );
  await cluster.drive(splitting);
  assert.equal(
    (await offered.end()).writes.find(({ error }) => error),
    undefined,
  );
  // The followers have made 2,000 commands, most of which waited for the split.
  assert.ok(cluster.forwarded.count < 1_000, `${cluster.forwarded.count} were forwarded apart`);
});

test('a queue that stays full sheds its writes, and locks no follower out', async (t) => {
  const load = {
    kind: 'command',
    at: 'all',
    costMs: 5,
    options: { queuedEntriesMax: 400 },
  } as const;
  await checkSpike(await loadedCluster(t, load), { times: 5, seconds: 6 });
});
