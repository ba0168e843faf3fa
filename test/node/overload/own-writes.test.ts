// The library's own writes that renew, end or carry on accepted work are neither starved nor
// dropped under overload, on whichever node they begin.
// Slow: thousands of calls in virtual time.
// Alone: it replaces the global timers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { openRecipes } from '../../../src/recipes/index.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../../src/workflows/index.ts';
import { Link } from '../../../src/workflows/link.ts';
import { loadedCluster } from '../../support/loaded-cluster.ts';
import { OfferedLoad } from '../../support/offered-load.ts';

for (const at of ['a', 'b'] as const) {
  test(`a job, a lock and a scheduled run end although the queue is full: ${at}`, async (t) => {
    const options = { queuedEntriesMax: 64 };
    const cluster = await loadedCluster(t, { kind: 'map', at: 'a', costMs: 20, options });
    const loop = cluster.loops[at];
    const recipes = await cluster.drive(
      cluster.on(at, async (node) => openRecipes(node, { clock: loop })),
    );
    const run = <Result>(work: () => Promise<Result>) => cluster.drive(loop.run(work));
    const queue = recipes.queue('jobs');
    const job = await run(() => queue.push('work').then(() => queue.take()));
    const lease = await run(() => recipes.lock('lock').acquire());
    const flood = () =>
      Promise.allSettled(Array.from({ length: 200 }, () => recipes.map('map').set('key', 1)));
    const attempts: number[] = [];
    const due = new Date(loop.wallMs() + 2_000);
    const daily = `${due.getUTCSeconds()} ${due.getUTCMinutes()} ${due.getUTCHours()} * * *`;
    await run(async () =>
      recipes.schedule('task', daily, async ({ attempt }) => {
        attempts.push(attempt);
        void flood();
      }),
    );
    const [outcomes] = await run(() => Promise.all([flood(), job.done(), lease.release()]));
    assert.ok(outcomes.some(({ status }) => status === 'rejected'));
    assert.equal(await run(() => recipes.lock('lock').holder()), undefined);
    await cluster.time.run(40_000);
    assert.deepEqual(attempts, [1]);
    await run(() => recipes.close());
  });

  test(`an entry is kept alive although writes wait for longer than it lasts: ${at}`, async (t) => {
    const cluster = await loadedCluster(t, { kind: 'map', at, costMs: 20 });
    const loop = cluster.loops[at];
    const recipes = await cluster.drive(
      cluster.on(at, async (node) => openRecipes(node, { clock: loop })),
    );
    const map = recipes.map('services');
    await cluster.drive(loop.run(() => map.keepAlive('web', 'up', { ttlMs: 3_000 })));
    const offered = new OfferedLoad(cluster);
    await offered.keep({ times: 3, seconds: 8 });
    assert.notEqual(await cluster.drive(loop.run(() => map.get('web'))), undefined);
    await offered.end();
    await cluster.drive(loop.run(() => recipes.close()));
  });
}

test('a lock is kept beside more kept entries than the disks can renew', async (t) => {
  t.mock.method(process, 'emitWarning', () => {});
  const cluster = await loadedCluster(t, { kind: 'map', at: 'b', costMs: 8 });
  const { loop, lock } = must(cluster.sites[0], 'b has callers');
  const lease = await cluster.drive(loop.run(lock));
  const recipes = await cluster.drive(
    cluster.on('b', async (node) => openRecipes(node, { clock: loop })),
  );
  const keep = (key: string) => recipes.map('online').keepAlive(key, 'x'.repeat(4_000));
  for (let step = 0; step < 100; step++) {
    const keys = Array.from({ length: step < 40 ? 15 : 0 }, (_, at) => `${step}-${at}`);
    void loop.run(() => Promise.allSettled(keys.map(keep)));
    await cluster.time.run(250);
  }
  assert.equal(lease.signal.aborted, false);
  await cluster.drive(loop.run(() => recipes.close()));
});

test('a lease is renewed although other urgent writes keep their bound filled', async (t) => {
  t.mock.method(process, 'emitWarning', () => {});
  const cluster = await loadedCluster(t, { kind: 'map', at: 'a', costMs: 5 });
  const { loop, lock } = must(cluster.sites[0], 'a has callers');
  const lease = await cluster.drive(loop.run(lock));
  const recipes = await cluster.drive(
    cluster.on('a', async (node) => openRecipes(node, { clock: loop })),
  );
  // Each of them is renewed again as soon as it has its answer.
  const keep = (_: unknown, at: number) => recipes.map('m').keepAlive(`${at}`, 1, { ttlMs: 200 });
  await cluster.drive(loop.run(() => Promise.all(Array.from({ length: 700 }, keep))));
  const offered = new OfferedLoad(cluster);
  await offered.keep({ times: 2, seconds: 20 });
  assert.equal(lease.signal.aborted, false);
  await cluster.drive(loop.run(() => recipes.close()));
  await offered.end();
});

test('more locks than the bound of urgent writes are released ahead of an overload', async (t) => {
  const cluster = await loadedCluster(t, { kind: 'map', at: 'a', costMs: 4, isOnDisk: true });
  const { loop, write } = must(cluster.sites[0], 'a has callers');
  const recipes = await cluster.drive(
    cluster.on('a', async (node) => openRecipes(node, { clock: loop })),
  );
  const acquire = (_: unknown, at: number) => recipes.lock(`${at}`, { leaseMs: 60_000 }).acquire();
  const leases = await cluster.drive(
    loop.run(() => Promise.all(Array.from({ length: 800 }, acquire))),
  );
  let writtenCount = 0;
  const writeOne = () => write(0).then(() => (writtenCount += 1));
  // Twice what the disks can store.
  for (let round = 0; round < 32; round++) {
    void loop.run(() => Promise.allSettled(Array.from({ length: 125 }, writeOne)));
    await cluster.time.run(250);
  }
  writtenCount = 0;
  await cluster.drive(loop.run(() => Promise.all(leases.map((lease) => lease.release()))));
  assert.ok(writtenCount < 500, `the releases have waited for ${writtenCount} writes`);
  await cluster.time.run(15_000);
  await cluster.drive(loop.run(() => recipes.close()));
});

test('a renewal shares no session with urgent writes that exceed their bound', async (t) => {
  const cluster = await loadedCluster(t, { kind: 'command', at: 'a', costMs: 1 });
  const { loop, write } = must(cluster.sites[0], 'a has callers');
  const writeAll = (count: number, serial: number, how = {}) =>
    Promise.all(Array.from({ length: count }, () => write(serial, how)));
  await cluster.drive(loop.run(() => writeAll(10, 0)));
  const bulk = loop.run(() => writeAll(6_000, 0));
  await cluster.time.run(2_500);
  const urgent = loop.run(() =>
    Promise.all([writeAll(900, 1, { _isUrgent: true }), writeAll(1, 2, { _isUrgent: 'always' })]),
  );
  await cluster.drive(Promise.all([bulk, urgent]));
  await cluster.time.run(1_000);
  const { applied } = cluster;
  assert.ok(applied.indexOf(2) < applied.lastIndexOf(0), 'the renewal has passed');
  assert.ok(applied.lastIndexOf(1) > applied.lastIndexOf(0), 'the excess has waited');
});

test("a follower's own write outlasts a leader whose queue is full", async (t) => {
  const options = { queuedEntriesMax: 8 };
  const cluster = await loadedCluster(t, { kind: 'command', at: 'all', costMs: 30, options });
  const [leader, follower] = cluster.sites.map(
    ({ loop, write }) =>
      (count: number, how = {}) =>
        loop.run(() => Promise.allSettled(Array.from({ length: count }, () => write(0, how)))),
  );
  void leader?.(8);
  const outcomes = await cluster.drive(must(follower, 'b has callers')(8, { _isUrgent: true }));
  assert.equal(
    outcomes.find(({ status }) => status === 'rejected'),
    undefined,
  );
});

for (const at of ['a', 'b'] as const)
  test(`urgent writes without a session have the same bound, also if they go straight to the leader: ${at}`, async (t) => {
    const cluster = await loadedCluster(t, { kind: 'raw', at: 'a', costMs: 4 });
    const leader = must(cluster.sites[0], 'a has callers');
    cluster.disk.b = 20_000;
    const writes = () => Array.from({ length: 1_500 }, () => leader.write(0, { timeoutMs: 9_000 }));
    void leader.loop.run(() => Promise.allSettled(writes()));
    await cluster.time.run(2_000);
    const write = (
      serial: string,
      _isUrgent: boolean | 'always',
      options: object = { _isUrgent },
    ) =>
      cluster.on(at, (node) => node.route('key').replicate('put', serial.padEnd(70_000), options));
    await cluster.drive(Promise.all([write('1', true), write('2', true), write('3', 'always')]));
    cluster.disk.b = 0;
    await cluster.time.run(1_000);
    const havePassed = [1, 2, 3].map((serial) => cluster.applied.slice(0, 1_000).includes(serial));
    assert.deepEqual(havePassed, [true, false, true]);
  });

for (const isUrgent of [false, true])
  test(`a write without a session from a node that cannot store ${isUrgent ? 'passes' : 'waits behind'} those that the leader holds`, async (t) => {
    const cluster = await loadedCluster(t, { kind: 'raw', at: 'a', costMs: 4 });
    const leader = must(cluster.sites[0], 'a has callers');
    cluster.disk.b = 20_000;
    const writes = () => Array.from({ length: 1_500 }, () => leader.write(0, { timeoutMs: 9_000 }));
    void leader.loop.run(() => Promise.allSettled(writes()));
    await cluster.time.run(2_000);
    const options = { timeoutMs: 9_000, _isUrgent: isUrgent };
    await cluster.drive(
      cluster.on('b', (node) => node.route('key').replicate('put', '1', options)),
    );
    cluster.disk.b = 0;
    assert.equal(cluster.applied.length < 1_000, isUrgent);
  });

for (const at of ['b', 'client'] as const)
  test(`the commands of a worker pass the starts of workflows that wait: ${at}`, async (t) => {
    const options = { machines: { workflows: workflowMachine } };
    const load = { kind: 'command', isOnDisk: true, at, costMs: 4, options } as const;
    const cluster = await loadedCluster(t, load);
    const { loop, client } = must(cluster.sites[0], 'there are callers');
    const source = client ?? (await cluster.drive(cluster.on('b', async (node) => node)));
    const workflows = openWorkflows(source);
    const idle = defineWorkflow('idle', async (_, input: string) => input);
    let startedCount = 0;
    const start = async (): Promise<void> => {
      await workflows.start(idle, ' '.repeat(4_000));
      startedCount += 1;
    };
    const { service } = new Link(source, () => {});
    const review = () => service.review({ shard: 'workflows:0' });
    await cluster.drive(loop.run(() => start().then(review)));
    // A first burst enters the log as a whole, and shows the node its limit.
    void loop.run(() => Promise.all(Array.from({ length: 200 }, start)));
    await cluster.time.run(500);
    const starting = loop.run(() => Promise.all(Array.from({ length: 2_200 }, start)));
    await cluster.time.run(2_000);
    const formerCount = startedCount;
    // That is more than the bound on other urgent writes. A client would send them in turns.
    await cluster.drive(
      loop.run(() => Promise.all(Array.from({ length: at === 'b' ? 900 : 2 }, review))),
    );
    const aheadCount = startedCount - formerCount;
    await cluster.drive(starting);
    assert.ok(aheadCount < 400, `${aheadCount} commands came first`);
  });
