// Live queries on whole nodes: what wakes them, what they cost, and how they end.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../../src/base/sleep.ts';
import { type CommandContext, command, defineMachine, query } from '../../../src/index.ts';
import { liveLimits } from '../../../src/node-services/events/live.ts';
import { watchTimes } from '../../../src/node-services/events/watches.ts';
import { keptLength } from '../../../src/services/service/changes.ts';
import { queryTimedOut } from '../../../src/services/service/query-errors.ts';
import { sqlite } from '../../../src/sqlite/index.ts';
import { follow, keys } from '../../support/counters.ts';
import { withEarlierRules } from '../../support/earlier-steps.ts';
import { electionMs, type NodeClusterOptions, nodeCluster } from '../../support/node-cluster.ts';
import { testCluster } from '../../support/seeded-cluster.ts';

type Counts = Map<string, number>;
const byKey = { key: (key: string) => key };
const sum = (numbers: Iterable<number>): number => [...numbers].reduce((a, b) => a + b, 0);

function countsOf({ keyed = true, step = (): number => 1 } = {}) {
  const add = (state: Counts, key: string): number =>
    state.set(key, (state.get(key) ?? 0) + step()).get(key) as number;
  const runs = { count: 0 };
  const machine = defineMachine({
    initial: (): Counts => new Map(),
    ...(keyed && { keyed }),
    commands: {
      add: command(byKey, add),
      nothing: command(byKey, () => {}),
      stray: command({ key: (_other: string) => 'stray' }, add),
      later: command(byKey, (_state: Counts, key, { setTimer }: CommandContext) =>
        setTimer('timer', { afterMs: 100 }, 'add', key),
      ),
    },
    queries: {
      one: query(byKey, (state: Counts, key) => {
        runs.count += 1;
        return state.get(key) ?? 0;
      }),
      small: query(byKey, (state: Counts, key) => {
        if (state.has(key)) throw new Error('too large');
        return [new Date(5)];
      }),
      total: query({ combine: sum }, (state: Counts) => sum(state.values())),
    },
  });
  return Object.assign(machine, { runs });
}

async function opened(options: NodeClusterOptions = {}, machine = countsOf()) {
  const settings = { stateMachine: machine, ...options.settings };
  const cluster = nodeCluster({ ...options, settings });
  await cluster.openAll();
  await cluster.makeLeader('a');
  const on = (nodeId: string) => cluster.node(nodeId).service(machine);
  const add = async (key: string, nodeId = 'a') => {
    await cluster.drive(on(nodeId).add(key));
    await cluster.run(electionMs / 2);
  };
  return Object.assign(cluster, { on, add, runs: machine.runs });
}

test('a live query gives the present answer, and one for each change by a command or timer', async () => {
  await using cluster = await opened({ nodes: 1 });
  const service = cluster.on('a');
  await cluster.add('x');
  const [one, total] = [follow(service.one.live('x')), follow(service.total.live())];
  await cluster.run(1);
  await cluster.add('x');
  await cluster.add('y');
  await cluster.drive(service.nothing('x'));
  await cluster.drive(service.later('x'));
  await cluster.run(200);
  assert.deepEqual(one.items satisfies number[], [1, 2, 3]);
  assert.deepEqual(total.items, [1, 2, 3, 4]);
});

test('a slow reader gets the latest answer, and costs nothing meanwhile', async () => {
  await using cluster = await opened({ nodes: 1 });
  const answers = cluster.on('a').one.live('x');
  assert.equal((await cluster.drive(answers.next())).value, 0);
  for (let count = 0; count < 5; count++) await cluster.add('x');
  assert.equal((await cluster.drive(answers.next())).value, 5);
  assert.equal(cluster.runs.count, 2);
});

test('a write runs no query of another key, and that of 1,000 readers of its own once (slow)', async () => {
  await using cluster = await opened({ nodes: 1 });
  const { one } = cluster.on('a');
  const others = Array.from({ length: 10_000 }, (_, at) => follow(one.live(`other ${at}`)));
  const own = Array.from({ length: 1_000 }, () => follow(one.live('x')));
  await cluster.until(() => [...others, ...own].every(({ items }) => items.length > 0), 'answers');
  assert.equal(cluster.runs.count, 10_001);
  for (let count = 0; count < 3; count++) await cluster.add('x');
  await cluster.run(1_000);
  assert.equal(cluster.runs.count, 10_004);
  assert.deepEqual(new Set(own.map(({ items }) => items.join())), new Set(['0,1,2,3']));
});

test('a live query ends with its signal, its reader, its node, and the error of its query', async () => {
  await using cluster = await opened({ nodes: 1 });
  const { one, small } = cluster.on('a');
  const stop = new AbortController();
  const left = one.live('x');
  const all = [one.live('x', { signal: stop.signal }), left, small.live('y'), one.live('z')];
  const followed = all.map((answers) => follow<unknown>(answers));
  const [first, second] = [follow(small.live('z')), follow(small.live('z'))];
  await cluster.run(1);
  assert.deepEqual(first.items, [[new Date(5)]]);
  assert.notEqual(first.items[0], second.items[0], 'each reader has a copy');
  stop.abort();
  await cluster.drive(left.return());
  await cluster.add('y');
  await cluster.close('a');
  await cluster.run(1);
  assert.deepEqual(
    followed.map(({ error }) => error?.code),
    ['ABORTED', undefined, 'REQUEST_REFUSED', 'NODE_CLOSED'],
  );
  await assert.rejects(one.live(5 as never).next(), { code: 'INVALID_ARGUMENT' });
  for (const options of [{ timeoutMs: 0 }, { consistency: 'local' }])
    await assert.rejects(one.live('x', options).next(), { code: 'INVALID_OPTION' });
});

test('a node refuses more live queries than its limit (slow)', async () => {
  await using cluster = await opened({ nodes: 1 });
  const { one } = cluster.on('a');
  const all = Array.from({ length: liveLimits.readersMax }, () => one.live('x'));
  await cluster.drive(Promise.all(all.map((answers) => answers.next())));
  await assert.rejects(one.live('y').next(), { code: 'QUEUE_FULL' });
  await all[0]?.return();
  assert.equal((await cluster.drive(one.live('y').next())).value, 0);
});

test('without keyed, any command may change any answer, and many queries are run less often', async () => {
  await using cluster = await opened({ nodes: 1 }, countsOf({ keyed: false }));
  const { one, stray } = cluster.on('a');
  const [first] = Array.from({ length: 116 }, (_, at) => follow(one.live(`key ${at}`)));
  await cluster.run(1);
  for (let count = 0; count < 10; count++) await cluster.drive(stray('key 0'));
  await cluster.run(100 * watchTimes.sweepPauseMs);
  assert.equal(first?.items.at(-1), 10);
  assert.ok(cluster.runs.count <= 3 * 116, `${cluster.runs.count} runs`);
});

test('without transactions, a change of another key is followed: at once if it is noticed, or else later (slow)', async () => {
  await using cluster = await opened({ nodes: 1 }, withEarlierRules(countsOf()));
  const { items } = follow(cluster.on('a').one.live('x'));
  for (const waitMs of [1, 1, watchTimes.distrustMs + 100]) {
    if (items.length > 0) await cluster.drive(cluster.on('a').stray('x'));
    await cluster.run(waitMs);
  }
  assert.deepEqual(items, [0, 1, 2]);
});

for (const where of ['with', 'without']) {
  test(`answers never go back, and arrive, through failovers, splits and merges, ${where} a replica (slow)`, async () => {
    await using cluster = await opened({ nodes: 4 });
    const reader = 'd';
    const removal = [{ kind: 'remove', nodeId: reader }] as const;
    if (where === 'without') await cluster.drive(cluster.node('a').changeMembership(1, removal));
    const followed = keys.map((key) => follow(cluster.on(reader).one.live(key)));
    const total = follow(cluster.on(reader).total.live());
    const failOver = async () => {
      const leader = await cluster.leader();
      if (leader !== reader) await cluster.restart(leader);
    };
    const node = cluster.node(reader);
    const steps = [
      () => cluster.run(1),
      () => cluster.drive(node.splitPartition(1)),
      failOver,
      () => cluster.drive(node.mergePartitions(1, 2)),
      failOver,
    ];
    for (const [at, step] of steps.entries()) {
      const { add } = cluster.on(reader);
      const adding = Promise.all(keys.map((key) => add(key).then(() => add(key))));
      await step();
      await cluster.drive(adding);
      const isLatest = ({ items }: typeof total) => items.at(-1) === 2 * (at + 1);
      await cluster.until(() => followed.every(isLatest), 'the latest answers', 2_000);
    }
    await cluster.until(() => total.items.at(-1) === 10 * keys.length, 'the total', 1_000);
    for (const { items, error } of [...followed, total])
      assert.deepEqual([items, error], [[...new Set(items)].sort((a, b) => a - b), undefined]);

    await cluster.run(1_000);
    cluster.runs.count = 0;
    await cluster.add('other', reader);
    await cluster.add('key 0', reader);
    assert.equal(cluster.runs.count, 1);
    if (where === 'with') return;
    // More keys come between two questions than the leader keeps.
    const { add, nothing } = cluster.on(await cluster.leader());
    const long = (at: number) => `${at}`.padEnd(1_000);
    const flood = Array.from({ length: (3 * keptLength) / 1_000 }, (_, at) => nothing(long(at)));
    await cluster.drive(Promise.all([add('key 1'), ...flood]));
    await cluster.until(() => followed[1]?.items.at(-1) === 11, 'the answer', 1_000);
  });
}

test('a node that is cut off says so, or catches up by a snapshot (slow)', async () => {
  await using cluster = await opened({ settings: { proposalTimeoutMs: 500, trailingEntries: 0 } });
  const { one } = cluster.on('c');
  const [patient, hasty] = [follow(one.live('x')), follow(one.live('x', { timeoutMs: 300 }))];
  await cluster.run(100);
  cluster.isolate(['c']);
  await cluster.add('x');
  await cluster.add('y');
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.until(() => hasty.error !== undefined, 'the error', 3_000);
  assert.match(hasty.error?.code ?? '', /READ_TIMEOUT|NO_LEADER/);
  let isRestored = false;
  cluster.node('c').on('snapshotRestored', () => {
    isRestored = true;
  });
  cluster.network.heal();
  await cluster.until(() => patient.items.length === 2, 'the answer', 3_000);
  await cluster.add('x');
  assert.ok(isRestored);
  assert.deepEqual([patient.items, hasty.items], [[0, 1, 2], [0]]);
});

for (const rebuildReplicas of [true, false]) {
  test(`the answer of a replica in doubt is corrected, ${rebuildReplicas ? 'by' : 'without'} a rebuild (slow)`, async () => {
    const faulty = countsOf({ step: () => 100 });
    await using cluster = await opened({ settings: { rebuildReplicas, tickMs: 50 } });
    await cluster.restart('c', { stateMachine: faulty });
    const { items } = follow(cluster.node('c').service(faulty).one.live('x'));
    await cluster.until(() => items.length > 0, 'the first answer');
    await cluster.add('x');
    await cluster.until(() => items.at(-1) === 1, 'the right answer', 2 * watchTimes.idleMs);
  });
}

test('a live query follows a state in SQLite, and its migration, in a test cluster (slow)', async () => {
  const schema = 'CREATE TABLE counts (name TEXT PRIMARY KEY, count INTEGER)';
  const initial = sqlite({ schema, keys: { counts: 'name' } });
  const first = defineMachine({
    initial,
    commands: {
      add: command(byKey, (db, name) => {
        db.run('INSERT INTO counts VALUES (?, 1)', name);
      }),
      double: command(byKey, (db) => void db.run('UPDATE counts SET count = 2 * count')),
    },
    queries: {
      one: query(
        byKey,
        (db, name) => db.get('SELECT count FROM counts WHERE name = ?', name)?.count,
      ),
    },
  });
  const { commands, queries } = first;
  const migrate = 'UPDATE counts SET count = 10 * count';
  const second = defineMachine({
    version: 2,
    previous: first,
    initial,
    migrate,
    commands,
    queries,
  });
  await using cluster = await testCluster({ nodes: 2, machines: { counts: first } });
  const service = (await cluster.restart('a', { machines: { counts: second } })).service(second);
  const answers = service.one.live('x');
  const next = async () => (await answers.next()).value;
  assert.equal(await next(), undefined);
  await service.add('x');
  assert.equal(await next(), 1);
  await service.double('x');
  assert.equal(await next(), 2);
  await cluster.restart('b', { machines: { counts: second } });
  assert.equal(await next(), 20);
  const ended = assert.rejects(next(), { code: 'NODE_CLOSED' });
  await cluster.close();
  await ended;
});

test('a lost answer delays a live query, or the state of a subscription, by one attempt (slow)', async () => {
  const machine = countsOf();
  await using cluster = await opened({ nodes: 4 }, machine);
  const removal = [{ kind: 'remove', nodeId: 'd' }] as const;
  await cluster.drive(cluster.node('a').changeMembership(1, removal));
  const live = follow(cluster.on('d').one.live('key'));
  await cluster.until(() => live.items.length > 0, 'the first answer');
  /** From the next run of the query on, `d` hears nothing for a moment. */
  async function loseAnswerOf(work: () => unknown): Promise<void> {
    const runCount = cluster.runs.count;
    let untilMs: number | undefined;
    cluster.network.dropWhen(({ to }) => {
      if (cluster.runs.count > runCount) untilMs ??= cluster.time.monotonicMs() + 20;
      return to === 'd' && cluster.time.monotonicMs() < (untilMs ?? 0);
    });
    await work();
    await cluster.run(100);
    assert.notEqual(untilMs, undefined);
  }
  await loseAnswerOf(() => cluster.add('key'));
  assert.deepEqual(live.items, [0]);
  await cluster.until(() => live.items.length > 1, 'the second answer', 15_000);

  const options = { key: 'key', from: { query: 'one', input: 'key' } } as const;
  const subscription = follow(cluster.node('d').subscribe(machine, options));
  await loseAnswerOf(() => {});
  assert.equal(subscription.items.length, 0);
  await cluster.until(() => subscription.items.length > 0, 'the state', 15_000);
  assert.deepEqual([live.items, subscription.items[0]?.state?.answer], [[0, 1], 1]);
});

test('a query that takes longer than a usual call, and reports nothing, is answered by its first run (slow)', async () => {
  const machine = countsOf();
  const proposalTimeoutMs = 1_000;
  let wait = (): Promise<unknown> => Promise.resolve();
  const slow = () => {
    const replica = machine();
    const query = replica.query?.bind(replica);
    return Object.assign(replica, {
      async query(request: Uint8Array) {
        const runCount = machine.runs.count;
        const answer = await query?.(request);
        if (machine.runs.count > runCount) await wait();
        return answer;
      },
    });
  };
  const settings = { stateMachine: slow, proposalTimeoutMs };
  await using cluster = await opened({ nodes: 4, settings }, machine);
  wait = () => sleep(cluster.time, 3 * proposalTimeoutMs);
  const removal = [{ kind: 'remove', nodeId: 'd' }] as const;
  await cluster.drive(cluster.node('a').changeMembership(1, removal));
  const live = follow(cluster.on('d').one.live('key'));
  await cluster.until(() => live.items.length > 0, 'the answer', 4 * proposalTimeoutMs);
  assert.equal(machine.runs.count, 2);
  // Now it is known to be slow.
  await cluster.add('key');
  await cluster.until(() => live.items.length > 1, 'the next one', 8 * proposalTimeoutMs);
  assert.equal(machine.runs.count, 3);
});

test('a slow query that can be stopped is repeated once, and only briefly (slow)', async () => {
  const machine = countsOf();
  const proposalTimeoutMs = 1_000;
  const queryMs = 8 * proposalTimeoutMs;
  const runsMs: number[] = [];
  const slow = () => {
    const replica = machine();
    const query = replica.query?.bind(replica);
    return Object.assign(replica, {
      async query(request: Uint8Array, limits: { readonly deadlineMs: number }) {
        const runCount = machine.runs.count;
        const answer = await query?.(request);
        if (machine.runs.count === runCount) return answer;
        const runMs = Math.min(queryMs, limits.deadlineMs - cluster.time.monotonicMs());
        runsMs.push(Math.round(runMs));
        await sleep(cluster.time, runMs);
        if (runMs < queryMs) throw queryTimedOut({ partitionId: 1, name: 'one' });
        return answer;
      },
    });
  };
  const settings = { stateMachine: slow, proposalTimeoutMs };
  await using cluster = await opened({ nodes: 4, settings }, machine);
  const removal = [{ kind: 'remove', nodeId: 'd' }] as const;
  await cluster.drive(cluster.node('a').changeMembership(1, removal));
  runsMs.length = 0;
  const live = follow(cluster.on('d').one.live('key'));
  await cluster.until(() => live.items.length > 0, 'the answer', 9 * proposalTimeoutMs);
  assert.deepEqual(runsMs, [queryMs, proposalTimeoutMs]);
});
