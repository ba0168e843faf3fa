// The recipes in a cluster, and their limits. What faults do to them is for their models in the
// simulator.

import assert from 'node:assert/strict';
import { globSync } from 'node:fs';
import { test } from 'node:test';
import { utf8Text } from '../../src/base/bytes.ts';
import type { Context } from '../../src/recipes/calls/context.ts';
import { waitFor } from '../../src/recipes/calls/state-waits.ts';
import { openRecipes, type Recipes, recipeMachine } from '../../src/recipes/index.ts';
import { limits, sizeOf } from '../../src/recipes/state.ts';
import { bytesOfSnapshot } from '../../src/testing/snapshot-bytes.ts';
import { codeOf } from '../support/node-cluster.ts';
import { read, root } from '../support/pages.ts';
import { abortOf, recipeTest } from '../support/recipe-stage.ts';

const lease = { leaseMs: 600 };

/** The state machine alone. */
function alone() {
  const machine = recipeMachine();
  const entry = { partitionId: 1, index: 1, term: 1, timestamp: 1 };
  const run = (kind: string, fields: object) =>
    recipeMachine.definition.apply(machine.state, { kind, ...fields }, entry);
  return { machine, state: machine.state, run };
}
const asked = { name: 'n', nodeId: 'a', leaseMs: 100, mayWait: true };

recipeTest(
  'a lock is kept beyond its lease, whatever wall clocks do (slow)',
  async ({ a, b, cluster, sleep }) => {
    const held = await b.lock('l', lease).acquire();
    for (const { clock } of cluster.seats.values()) clock?.jumpWall(86_400_000);
    await sleep(1_000);
    assert.equal(await a.lock('l').tryAcquire(), undefined);
    assert.deepEqual(await a.lock('l').holder(), { nodeId: 'b', token: held.token });
    assert.ok(held.isHeld());
    for (const { clock } of cluster.seats.values()) clock?.jumpWall(-172_800_000);
    await cluster.crash('b');
    assert.ok((await a.lock('l').acquire({ timeoutMs: 900 })).token > held.token);
  },
);

recipeTest(
  'nodes take turns at a lock, and the callers of one node keep their order',
  async ({ a, b, sleep }) => {
    const order: string[] = [];
    const work = (recipes: Recipes, name: string) =>
      recipes.lock('l').run(() => sleep(5).then(() => order.push(name)));
    await Promise.all([1, 2, 3].flatMap((count) => [work(a, `a${count}`), work(b, `b${count}`)]));
    assert.deepEqual(order, ['a1', 'b1', 'a2', 'b2', 'a3', 'b3']);
  },
);

recipeTest(
  'a holder that is cut off is told before the next one gets the lock (slow)',
  async ({ a, b, cluster }) => {
    const working = b.lock('l', lease).run(async ({ signal }) => {
      cluster.isolate(['b']);
      await a.lock('l').acquire();
      assert.ok(signal.aborted);
    });
    await assert.rejects(working, { code: 'LEASE_LOST' });
  },
);

recipeTest(
  'after a pause a holder knows of its loss before any timer has run',
  async ({ a, b, cluster }) => {
    const held = await b.lock('l', lease).acquire();
    cluster.seat('b').clock?.pause();
    await a.lock('l').acquire();
    assert.deepEqual([held.signal.aborted, held.isHeld()], [false, false]);
  },
);

recipeTest(
  'a lock that is granted late is confirmed before it is used',
  async ({ b, cluster, sleep }) => {
    const trying = b.lock('l', lease).tryAcquire();
    cluster.seat('b').clock?.pause();
    await sleep(450);
    cluster.seat('b').clock?.resume();
    assert.ok((await trying)?.isHeld());
  },
);

recipeTest(
  'a caller that gives up or fails leaves nothing in the line',
  async ({ a, b, sleep }) => {
    const working = a.lock('l').run(async () => {
      await assert.rejects(b.lock('l').acquire({ timeoutMs: 20 }), { code: 'WAIT_TIMEOUT' });
      throw new Error('of the work');
    });
    await assert.rejects(working, /of the work/);
    const stop = new AbortController();
    const trying = b.lock('other').tryAcquire({ signal: stop.signal });
    stop.abort();
    await assert.rejects(trying, { code: 'ABORTED' });
    await sleep(20);
    for (const name of ['l', 'other']) assert.equal(await a.lock(name).holder(), undefined);
  },
);

recipeTest(
  'a leader task follows the leader, and the next run waits however long the last takes to stop (slow)',
  async ({ a, b, cluster, sleep }) => {
    const events: string[] = [];
    for (const [name, recipes] of Object.entries({ a, b })) {
      recipes.leaderTask(
        't',
        async ({ signal }) => {
          events.push(`${name} starts`);
          await abortOf(signal);
          await sleep(name === 'a' ? 900 : 5);
          events.push(`${name} ends`);
          signal.throwIfAborted();
        },
        { ...lease, onError: () => events.push('error') },
      );
    }
    await sleep(20);
    await cluster.node('a').transferLeadership(1, 'b');
    await sleep(950);
    await b.close();
    assert.deepEqual(events, ['a starts', 'a ends', 'b starts', 'b ends']);
    assert.equal(await a.lock('t').holder(), undefined);
  },
);

recipeTest(
  'a leader task is started again after an error, but not after it has returned (slow)',
  async ({ a, sleep }) => {
    const errors: unknown[] = [];
    let count = 0;
    const task = a.leaderTask('t', () => assert.ok(++count > 1), {
      onError: (error) => errors.push(error),
    });
    await sleep(2_100);
    assert.deepEqual([count, errors.length, task.isRunning], [2, 1, true]);
    await task.stop();
    assert.equal(task.isRunning, false);
  },
);

recipeTest('a sequence gives each number once, up to the last safe integer', async ({ a, b }) => {
  const once = { idempotencyKey: 'invoice' };
  assert.equal(await a.sequence('s').reserve(10), 1);
  assert.deepEqual([await a.sequence('s').next(once), await b.sequence('s').next(once)], [11, 11]);
  await a.sequence('s').reserve(Number.MAX_SAFE_INTEGER - 11);
  await assert.rejects(a.sequence('s').next(), /only 0 numbers left/);
  assert.equal(await b.sequence('s').last(), Number.MAX_SAFE_INTEGER);
});

recipeTest(
  'an item returns to the end of its queue unless it is done (slow)',
  async ({ a, b, cluster }) => {
    const queue = a.queue<string>('q');
    for (const value of ['x', 'y']) await queue.push(value);
    await (await queue.take()).release();
    const stale = await b.queue('q', lease).take();
    assert.deepEqual(await queue.size(), { ready: 1, taken: 1 });
    cluster.seat('b').clock?.pause();
    const jobs = [await queue.take(), await queue.take()];
    assert.deepEqual(
      jobs.map(({ id, value, attempt }) => `${id} ${value} ${attempt}`),
      ['1 x 2', '2 y 2'],
    );
    cluster.seat('b').clock?.resume();
    await assert.rejects(stale.done(), { code: 'LEASE_LOST' });
    for (const job of [...jobs, ...jobs]) await job.done();
    assert.equal(await queue.tryTake(), undefined);
  },
);

recipeTest(
  'workers that wait write nothing, and one item makes one of them write (slow)',
  async ({ a, cluster, sleep }) => {
    let count = 0;
    cluster.node('a').on('entryReplicated', () => count++);
    const queue = a.queue('q');
    const taking = Promise.any([1, 2, 3].map(() => a.queue('q').take()));
    await sleep(250);
    await queue.push(null);
    assert.equal((await taking).value, null);
    await sleep(20);
    assert.equal(count, 2);
  },
);

recipeTest(
  'a watcher gets the entries and then what changes, also without a replica (slow)',
  async ({ a, c, cluster }) => {
    await cluster.node('c').changeMembership(1, [{ kind: 'remove', nodeId: 'c' }]);
    const map = c.map<number>('m');
    for (const key of ['__proto__', 'other']) await map.set(key, 1);
    const stop = new AbortController();
    const watch = map.watch({ prefix: '_', signal: stop.signal });
    assert.deepEqual((await watch.next()).value, { key: '__proto__', value: 1, revision: 1 });
    const next = watch.next();
    assert.equal(await map.set('__proto__', 2, { ifRevision: 0 }), undefined);
    assert.equal(await map.delete('_absent'), false);
    await a.map('another').set('_', 1);
    await map.set('other', 2);
    assert.equal(await map.delete('__proto__', { ifRevision: 1 }), true);
    assert.deepEqual((await next).value, { key: '__proto__', value: undefined, revision: 5 });
    assert.deepEqual(await map.entries(), [{ key: 'other', value: 2, revision: 4 }]);
    assert.equal(await c.lock('l').run(() => map.get('other')), 2);
    stop.abort();
    await assert.rejects(watch.next(), { code: 'ABORTED' });
  },
);

recipeTest(
  'a watcher gets what the history keeps, page by page, and is told of a gap (slow)',
  async ({ a, cluster }) => {
    await a.map('quiet').set('k', 1);
    // Only in this replica's state: the log would take its time over these megabytes.
    const set = {
      kind: 'map.set',
      name: 'm',
      key: 'k',
      value: 'x'.repeat(limits.historySizeMax / 3),
    };
    await cluster
      .node('a')
      .partition(1, recipeMachine)
      .read((state) => {
        const entry = { partitionId: 1, index: 1, term: 1, timestamp: 1 };
        for (const _ of [1, 2, 3]) recipeMachine.definition.apply(state, set, entry);
      });
    await assert.rejects(a.map('m').watch({ after: 1 }).next(), { code: 'REVISION_GONE' });
    await a.map('quiet').set('k', 2);
    assert.equal((await a.map('quiet').watch({ after: 1 }).next()).value?.value, 2);
    const watch = a.map('m').watch({ after: 2 });
    assert.equal((await watch.next()).value?.revision, 3);
    await a.close();
    await assert.rejects(watch.next(), { code: 'NODE_CLOSED' });
  },
);

recipeTest('closing the node ends the calls that wait, and the leases', async ({ b, cluster }) => {
  const lock = b.lock('l');
  const held = await lock.acquire();
  const waits = [lock.acquire(), lock.acquire(), b.queue('q').take()].map((wait) =>
    wait.catch(codeOf),
  );
  await cluster.node('b').close();
  assert.deepEqual(new Set(await Promise.all(waits)), new Set(['NODE_CLOSED']));
  if (!held.signal.aborted) await abortOf(held.signal);
  assert.match(String(held.signal.reason), /were closed/);
});

recipeTest(
  'a node that shuts down leaves its lines, and can release what it holds',
  async ({ a, b, cluster, sleep }) => {
    const held = await b.lock('l').acquire();
    const wait = (name: string) => assert.rejects(b.lock(name).acquire(), { code: 'NODE_CLOSED' });
    const inLine = wait('l');
    await sleep(20);
    const joining = wait('other');
    await Promise.resolve();
    await Promise.all([b.close(), inLine, joining]);
    await Promise.all([held.release(), cluster.node('b').close()]);
    for (const name of ['l', 'other']) assert.equal(await a.lock(name).holder(), undefined);
  },
);

recipeTest(
  'closing does not wait for ever for a write that gets no answer',
  async ({ b, cluster }) => {
    cluster.isolate(['b']);
    assert.equal(await Promise.race([b.sequence('s').next(), b.close()]), undefined);
  },
);

recipeTest(
  'a leader task that waits for its lock ends with its node',
  async ({ a, b, cluster, sleep }) => {
    await b.lock('t').acquire();
    const node = cluster.node('a');
    const isLeader = node.isLeader.bind(node);
    let lookCount = 0;
    // Otherwise a loop that never waits would hang the test.
    node.isLeader = (id) => ++lookCount < 100 && isLeader(id);
    const task = a.leaderTask('t', () => {});
    await node.close();
    await sleep(200);
    await task.stop();
    assert.ok(lookCount < 100);
  },
);

recipeTest('bad arguments are refused by name', async ({ a, cluster }) => {
  const calls = {
    name: () => a.map(''),
    leaseMs: () => a.lock('l', { leaseMs: 99 }),
    timeoutMs: () => a.queue('q').take({ timeoutMs: Number.NaN }),
    value: () => a.map('m').set('k', undefined),
    command: () => a.queue('q').push(new Date(0)),
    count: () => a.sequence('s').reserve(0.5),
    idempotencyKey: () => a.lock('l').tryAcquire({ idempotencyKey: 'twice' } as never),
    ifIndex: () => a.map('m').set('k', 1, { ifIndex: 1 } as never),
    ttl: () => a.queue('q', { ttl: 1 } as never),
    from: () =>
      a
        .map('m')
        .watch({ from: 1 } as never)
        .next(),
    task: () => a.leaderTask('t', 1 as never),
  };
  for (const [argument, call] of Object.entries(calls))
    await assert.rejects(async () => call(), { code: 'INVALID_ARGUMENT', details: { argument } });
  await assert.rejects(
    a.map('m').set('k', 1, { ifrevision: 1 } as never),
    /idempotencyKey, ifRevision, ttlMs$/,
  );
  assert.throws(() => openRecipes(cluster.node('a'), { partition: 2 } as never), {
    code: 'INVALID_OPTION',
  });
});

test('at most 10,000 calls wait, and one that ends leaves nothing behind', async () => {
  const context = { waiterCount: 9_999, lines: new Map() } as Context;
  const wait = () => waitFor(context, {}, () => 'done').catch(codeOf);
  assert.deepEqual(await Promise.all([wait(), wait()]), ['done', 'QUEUE_FULL']);
  assert.deepEqual(context, { waiterCount: 9_999, lines: new Map() });
});

test('only operations that add nothing permanently go on while memory is full', () => {
  const frees = (kind: string) => {
    const { type, data } = recipeMachine.encode({ kind });
    return recipeMachine().freesMemory?.(type, data);
  };
  for (const kind of [
    'lock.join',
    'lease.renew',
    'lease.release',
    'lease.expire',
    'queue.take',
    'queue.finish',
    'map.delete',
  ])
    assert.equal(frees(kind), true, kind);
  for (const kind of ['map.set', 'queue.push', 'sequence.reserve'])
    assert.equal(frees(kind), false, kind);
});

test('an operation of a later release stops the replica, and other bytes do not', () => {
  const place = { partitionId: 1, index: 1, term: 1, timestamp: 1, restored: false };
  const apply = (kind: string) =>
    recipeMachine().apply([{ ...place, ...recipeMachine.encode({ kind }) }]);
  assert.throws(() => apply('map.clear'), { code: 'APPLY_FAILED' });
  assert.match(JSON.stringify(apply('nonsense')), /COMMAND_FAILED/);
});

test('an expiry does nothing to a lease that was renewed meanwhile', () => {
  const { run, state } = alone();
  run('lock.join', asked);
  run('lease.renew', { token: 1 });
  run('lease.expire', { token: 1, renewalCount: 0 });
  assert.equal(state.locks.size, 1);
  run('lease.expire', { token: 1, renewalCount: 1 });
  assert.equal(state.locks.size, 0);
});

test('a command that is malformed or passes a limit changes nothing, and what is removed frees its room (slow)', () => {
  const { run, state } = alone();
  const write = { name: 'n', key: 'k', value: 1, count: 1 };
  state.size = limits.sizeMax - sizeOf('n', '1') - sizeOf('n', 'k', '1');
  const { size } = state;
  run('map.set', write);
  run('queue.push', write);
  for (let count = 0; count < limits.leasesMax; count++)
    run('lock.join', { ...asked, name: `${count}` });
  const before = structuredClone(state);
  for (const kind of ['map.set', 'queue.push', 'sequence.reserve', 'queue.take', 'lock.join']) {
    assert.throws(() => run(kind, { ...asked, ...write, value: 10 }), { code: 'STATE_FULL' });
    assert.throws(() => run(kind, { name: 'n' }), { code: 'INVALID_ARGUMENT' });
  }
  assert.deepEqual(state, before);
  run('lease.release', { token: 1 });
  run('queue.finish', run('queue.take', asked) as object);
  run('map.delete', write);
  assert.deepEqual([state.size, state.maps.size, state.queues.size], [size, 0, 0]);
});

test('the state of the recipes has its golden bytes', async () => {
  const { run, machine } = alone();
  for (const kind of [
    'map.set',
    'queue.push',
    'queue.push',
    'sequence.reserve',
    'queue.take',
    'lock.join',
  ])
    run(kind, { ...asked, key: 'k', value: 1, count: 1 });
  assert.equal(
    utf8Text(await bytesOfSnapshot((await machine.snapshot?.()) ?? [])),
    '[1,[0],["Object","size",1032,"leases",[1],"lastToken",2,"locks",[2],"sequences",[3],"queues",[4],"lastItemId",2,"maps",[5],"revision",1,"history",[6],"historySize",259,"horizons",[7]],["Map",1,[8],2,[9]],["Map","n",[10]],["Map","n",1],["Map","n",[11]],["Map","n",[12]],["Map",1,[13]],["Map","n",0],["Object","name","n","nodeId","a","leaseMs",100,"item",[14],"renewalCount",0],["Object","name","n","nodeId","a","leaseMs",100,"renewalCount",0],["Array",2],["Object","ready",[15],"head",1,"takenCount",1],["Map","k",[13]],["Object","name","n","key","k","json","1","revision",1],["Object","id",1,"json","1","attempt",1],["Map",1,[16]],["Object","id",2,"json","1","attempt",0]]',
  );
});

test('every file of the recipes has fewer than 200 lines', () => {
  const files = globSync('src/recipes/**/*.ts', { cwd: root });
  assert.ok(files.length > 5);
  assert.deepEqual(
    files.filter((file) => read(file).split('\n').length > 200),
    [],
  );
});
