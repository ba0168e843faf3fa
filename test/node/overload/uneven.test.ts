// Admission control where nodes, links or calls differ: the slowest of them must not set the pace
// of the others.
// Slow: thousands of calls in virtual time.
// Alone: it replaces the global timers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../../src/workflows/index.ts';
import { Link } from '../../../src/workflows/link.ts';
import { type LoadedCluster, loadedCluster } from '../../support/loaded-cluster.ts';
import { checkSpike, OfferedLoad } from '../../support/offered-load.ts';

for (const [at, slow] of [
  ['a', 'a'],
  ['b', 'a'],
  ['b', 'b'],
] as const)
  test(`a slow disk on ${slow} does not limit the callers on ${at}`, async (t) => {
    const load = {
      kind: 'command',
      isOnDisk: true,
      at,
      slow,
      costMs: 10,
      timeoutMs: 6_000,
    } as const;
    const offered = new OfferedLoad(await loadedCluster(t, load));
    await offered.keep({ times: 0.8, seconds: 15 });
    await checkAllSucceed(offered);
  });

for (const [at, times] of [
  ['b', 2],
  ['all', 4],
] as const)
  test(`distant disks are kept busy, under the same leader: callers on ${at}`, async (t) => {
    const cluster = await loadedCluster(t, { kind: 'disk', at, costMs: 10, roundTripMs: 100 });
    await checkSpike(cluster, { times, seconds: 30 });
    assert.equal(await cluster.drive(cluster.on('b', async (node) => node.leaderOf(1))), 'a');
  });

test('many equally hot partitions share the disk', async (t) => {
  const load = { kind: 'disk', at: 'b', costMs: 5, partitions: 16 } as const;
  await checkSpike(await loadedCluster(t, load), { times: 3, seconds: 20 });
});

test('a spike whose first writes all time out is brought under control', async (t) => {
  const load = { kind: 'disk', at: 'b', costMs: 10, roundTripMs: 100, timeoutMs: 3_000 } as const;
  const offered = new OfferedLoad(await loadedCluster(t, load));
  offered.burst(400);
  await offered.keep({ times: 3, seconds: 20 });
  const last = (await offered.end()).writes.slice(-3_000);
  const { length } = last.filter(({ error }) => error === undefined);
  assert.ok(length >= 850, `${length} of a possible 1,000 have succeeded`);
});

test('a burst completes on a node whose every sync has become slow', async (t) => {
  const cluster = await loadedCluster(t, { kind: 'raw', at: 'b', costMs: 0.05 });
  const { loop, lock } = must(cluster.sites[0], 'there are callers');
  cluster.disk.b = 1_500;
  await cluster.drive(loop.run(lock));
  const offered = new OfferedLoad(cluster);
  offered.burst(10_000);
  await checkAllSucceed(offered);
});

for (const at of ['a', 'b'] as const)
  test(`a stall of all disks for more than half the timeout causes no refusal on ${at}`, async (t) => {
    const cluster = await loadedCluster(t, { kind: 'raw', at, costMs: 0.01 });
    const offered = new OfferedLoad(cluster);
    await offered.keep({ times: 0.005, seconds: 1 });
    cluster.disk.syncMs = 3_500;
    await offered.keep({ times: 0.005, seconds: 2 });
    cluster.disk.syncMs = 1;
    await offered.keep({ times: 0.005, seconds: 4 });
    await checkAllSucceed(offered);
  });

test('a burst of cheap commands is not refused for the cost of those before it', async (t) => {
  const load = { kind: 'command' as const, at: 'b' as const, costMs: 0.01, timeoutMs: 3_000 };
  const cluster = await loadedCluster(t, load);
  const offered = new OfferedLoad(cluster);
  load.costMs = 400;
  offered.burst(5);
  await cluster.time.run(2_200);
  load.costMs = 0.01;
  offered.burst(2_000);
  await checkAllSucceed(offered);
});

test('a command whose group has more time is told of the overload too', async (t) => {
  const cluster = await busyLeader(
    await loadedCluster(t, { kind: 'command', at: 'a', costMs: 10 }),
  );
  const { loop, write } = must(cluster.sites[0], 'there are callers');
  const writing = loop.run(() => Promise.all([write(0, { timeoutMs: 500 }), write(0)]));
  await assert.rejects(cluster.drive(writing), { code: 'QUEUE_FULL', mayHaveCommitted: false });
});

for (const [what, passes, options] of [
  ['a command waits behind', false, {}],
  ['a renewal passes', true, { _isUrgent: true }],
] as const)
  test(`from a node that cannot store, ${what} the writes that the leader holds`, async (t) => {
    const cluster = await loadedCluster(t, { kind: 'command', at: 'all', costMs: 10 });
    cluster.disk.b = 20_000;
    const { loop, write } = must((await busyLeader(cluster)).sites[1], 'b has callers');
    await cluster.drive(loop.run(() => write(1, options)));
    cluster.disk.b = 0;
    assert.equal(cluster.applied.length < 500, passes);
  });

test('through the client, the lease of a workflow is renewed ahead of waiting commands', async (t) => {
  const options = { machines: { workflows: workflowMachine } };
  const load = { kind: 'command', isOnDisk: true, at: 'client', costMs: 4, options } as const;
  const { sites, drive, time } = await loadedCluster(t, load);
  const { loop, client } = must(sites[0], 'there are callers');
  const source = must(client, 'they use a client');
  const workflows = openWorkflows(source);
  const idle = defineWorkflow('idle', async (_, input: string) => input);
  let startedCount = 0;
  const start = async (): Promise<void> => {
    await workflows.start(idle, ' '.repeat(4_000));
    startedCount += 1;
  };
  const { service } = new Link(source, () => {});
  const renew = () => service.renew({ shard: 'workflows:0', leases: [] });
  await drive(loop.run(() => start().then(renew)));
  const starting = loop.run(() => Promise.all(Array.from({ length: 2_200 }, start)));
  await time.run(2_000);
  const formerCount = startedCount;
  await drive(loop.run(renew));
  const aheadCount = startedCount - formerCount;
  await drive(starting);
  assert.ok(aheadCount < 400, `${aheadCount} commands came first`);
});

/** Gives the leader's callers 1,000 writes, most of which still wait. */
async function busyLeader(cluster: LoadedCluster): Promise<LoadedCluster> {
  const { loop, write } = must(cluster.sites[0], 'there are callers');
  void loop.run(() => Promise.allSettled(Array.from({ length: 1_000 }, () => write(0))));
  await cluster.time.run(2_000);
  return cluster;
}

async function checkAllSucceed(offered: OfferedLoad): Promise<void> {
  const { writes } = await offered.end();
  assert.equal(writes.find(({ error }) => error)?.error, undefined);
}
