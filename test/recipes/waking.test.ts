// A command wakes the calls that wait for its recipe, all of them, and no others. The periodic
// sweep, which would hide a missed call, is turned off.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import { invalidArgument, UntypedKommanderError } from '../../src/base/errors.ts';
import { type Random, seededRandom } from '../../src/base/random.ts';
import { openNode, systemClock } from '../../src/index.ts';
import { ignoreFailure, newContext, pollMs } from '../../src/recipes/calls/context.ts';
import { longPollingLink } from '../../src/recipes/calls/long-polls.ts';
import { waitFor } from '../../src/recipes/calls/state-waits.ts';
import { openRecipes, recipeMachine } from '../../src/recipes/index.ts';
import { anyMap } from '../../src/recipes/maps/map.ts';
import { commands, runQuery } from '../../src/recipes/node/all-operations.ts';
import { startBackgroundWork } from '../../src/recipes/node/background-work.ts';
import { type AppliedCommand, appliedCommands } from '../../src/recipes/node/machine.ts';
import { linkOf, type NodeContext, partitionOf } from '../../src/recipes/node/partition.ts';
import { awaitChange, checkedCall, serveRecipes } from '../../src/recipes/node/remote-recipes.ts';
import { wakeLimits } from '../../src/recipes/node/waking.ts';
import { noteGrant, type WorkerState } from '../../src/recipes/queues/worker-state.ts';
import { type SharedRecipes, sharedRecipes } from '../../src/recipes/shared.ts';
import type { State } from '../../src/recipes/state.ts';
import { recipeTest, type Stage, switchedMachine } from '../support/recipe-stage.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { seedsOf } from '../support/test-size.ts';

const { sweepMs } = wakeLimits;
wakeLimits.sweepMs = Infinity;
after(() => Object.assign(wakeLimits, { sweepMs }));

const names = ['x', 'y', 'z'];
const alone = { nodes: 1 };

function oneOf<Item>(random: Random, items: readonly Item[]): Item | undefined {
  return items[random.below(Math.max(1, items.length))];
}

/** Fields for a command of any kind, which mostly refer to something that the state has. */
function drawnFields(random: Random, state: State, nowMs: number): object {
  const [token = 0, lease] = oneOf(random, [...state.leases]) ?? [];
  const name = (random.below(2) ? lease?.name : undefined) ?? oneOf(random, names) ?? '';
  const { extension } = state.queues.get(name) ?? {};
  const heldIds = [...(lease?.batch?.items.keys() ?? [])];
  return {
    ...{ name, token: random.below(4) ? token : 0, renewalCount: lease?.renewalCount ?? 0 },
    ...{ nodeId: 'a', leaseMs: 1_000, mayWait: true, isPaused: random.below(4) === 0 },
    ...{ key: oneOf(random, names), value: random.below(9), ttlMs: 1_000, count: 1 },
    ...{ jobs: [{ json: '1' }], delayMs: random.below(2) * 500, error: 'no', backoffMs: 0 },
    ...{ attempts: 1, turn: (lease?.batch?.turn ?? 0) + 1, done: [] },
    failed: heldIds.map((id) => [id, 'no']),
    id: oneOf(random, [...(extension?.failed.keys() ?? []), state.lastItemId]),
    atMs: oneOf(random, [...(extension?.delayed.keys() ?? [])]) ?? 0,
    ...{ cron: '* * * * *', timeZone: 'UTC', isStart: true, nextMs: nowMs + 1_000 },
    revision: state.schedules?.get(name)?.revision ?? 0,
    ...{ throughMs: state.schedules?.get(name)?.nowMs ?? 0 },
    dueMs: state.schedules?.get(name)?.nowMs ?? 0,
  };
}

/** By the name that a call would wait for, the answers to all that it may ask. */
function answersOf(state: State): Map<string, string> {
  const ask = (kind: string, name: string): unknown =>
    runQuery(state, { kind, name, prefix: '', after: 0 } as never);
  const kinds = ['queue.size', 'queue.counts', 'lock.holder', 'schedule.look', 'sequence.last'];
  const answers = names.map((name) => {
    const leases = [...state.leases].filter(([, lease]) => lease.name === name);
    return [name, JSON.stringify([leases, kinds.map((kind) => ask(kind, name))])] as const;
  });
  return new Map([...answers, [anyMap, JSON.stringify(ask('map.since', 'empty'))]]);
}

test('every command announces each name for which it changes an answer', (t) => {
  const announced: string[] = [];
  const note = (message: unknown): void => void announced.push((message as AppliedCommand).name);
  appliedCommands.subscribe(note);
  t.after(() => appliedCommands.unsubscribe(note));
  const idleKinds = new Set(commands.map(({ kind }) => kind));
  for (let seed = 1; seed <= 20; seed++) {
    const random = seededRandom(seed);
    let nowMs = Date.UTC(2030, 0, 1);
    const { state, run, moveTo } = switchedMachine(nowMs);
    for (let step = 0; step < 300; step++) {
      nowMs += 100;
      moveTo(nowMs);
      const { kind } = must(oneOf(random, commands), 'there are commands');
      const fields = drawnFields(random, state, nowMs);
      // The commands for a lease need not say its name.
      const isNameless = /^(lease\.|queue\.(finish|fail)$)/.test(kind) && random.below(2) === 0;
      const before = answersOf(state);
      announced.length = 0;
      try {
        run(kind, isNameless || kind === 'lease.expire' ? { ...fields, name: undefined } : fields);
      } catch (error) {
        ignoreFailure(error);
      }
      for (const [name, answer] of answersOf(state)) {
        if (answer === before.get(name)) continue;
        assert.deepEqual(announced, [name], `seed ${seed}, step ${step}: ${kind}`);
        idleKinds.delete(kind);
      }
    }
  }
  assert.deepEqual([...idleKinds], []);
});

/** A client without a network, whose calls the node serves. */
function clientOf({ cluster }: Stage, nodeId: string, signal: AbortSignal): SharedRecipes {
  const clock = must(cluster.seat(nodeId).clock, 'it runs');
  const served = serveRecipes(cluster.node(nodeId), clock).context();
  const link = longPollingLink({
    ...served,
    awaitChange: (call, unlike, ended) =>
      awaitChange(served, { ...checkedCall(call), unlike }, { timeoutMs: 2 ** 30, signal: ended }),
  });
  return sharedRecipes(newContext(link, signal));
}

for (const seed of seedsOf(3, 40))
  recipeTest(
    `no call still waits for what the state has, seed ${seed}`,
    async (stage) => {
      const { a, b, c, sleep } = stage;
      const random = seededRandom(seed);
      const ending = new AbortController();
      const { signal } = ending;
      const callers = [a, b, c, clientOf(stage, 'b', signal), clientOf(stage, 'c', signal)];
      const lease = { leaseMs: 600_000 };
      /** The calls that wait, by what they wait for. */
      const waits = new Set<{ readonly what: string }>();
      const begin = (what: string, call: Promise<unknown>): void => {
        const wait = { what };
        waits.add(wait);
        call.then(() => waits.delete(wait), ignoreFailure);
      };
      const isAwaited = (what: string): boolean =>
        waits.values().some((each) => each.what === what);
      const held: { release(): Promise<void> }[] = [];
      const seen = new Map<object, { readonly what: string; readonly value: unknown }>();
      async function follow(what: string, values: AsyncIterable<{ value: unknown } | undefined>) {
        for await (const each of values) seen.set(values, { what, value: each?.value });
      }
      const actions: ((caller: SharedRecipes, name: string) => unknown)[] = [
        (caller, name) => begin(`job ${name}`, caller.queue(name, lease).take({ signal })),
        (caller, name) => {
          const { promise, resolve } = Promise.withResolvers<void>();
          const worker = caller.queue(name, lease).work(async () => resolve());
          begin(`job ${name}`, promise);
          void promise.then(() => worker.stop());
        },
        (caller, name) => caller.queue(name).push(1),
        (caller, name) => caller.queue(name).push(1, { delayMs: 10 }),
        (caller, name) => caller.queue(name)[random.below(3) ? 'resume' : 'pause'](),
        (caller, name) => {
          const campaign = caller.election(name, lease).campaign(`${random.unit()}`, { signal });
          begin(
            `lock ${name}`,
            campaign.then((won) => held.push(won)),
          );
        },
        () => held.splice(random.below(held.length + 1), 1)[0]?.release(),
        (caller, name) =>
          void follow(`lock ${name}`, caller.election(name).observe({ signal })).catch(
            ignoreFailure,
          ),
        (_, name) => void follow(`map ${name}`, c.map(name).watch({ signal })).catch(ignoreFailure),
        (_, name) => a.map(name).set('k', random.unit()),
      ];
      for (let step = 0; step < 60; step++) {
        const [caller = a, name = ''] = [oneOf(random, callers), oneOf(random, names)];
        const burst = [oneOf(random, actions), oneOf(random, actions)];
        await Promise.all(burst.map((act) => act?.(caller, name)));
        await sleep(pollMs / 2);
        for (const each of names) {
          const [{ ready }, leader] = [await a.queue(each).size(), await a.election(each).leader()];
          const where = `step ${step}, ${each}`;
          assert.ok(ready === 0 || !isAwaited(`job ${each}`), `${where}: a job is ready`);
          assert.ok(leader || !isAwaited(`lock ${each}`), `${where}: the lock is free`);
          const stored = await a.map(each).get('k');
          for (const { what, value } of seen.values()) {
            if (what === `lock ${each}`) assert.equal(value, leader?.value, where);
            if (what === `map ${each}`) assert.equal(value, stored, where);
          }
        }
      }
      ending.abort();
    },
    { seed },
  );

/** Recipes on a node, and the number of their queries since the last call of `queryCount`. */
function counted({ cluster }: Stage, nodeId = 'a', pauseMsPerLine = 0) {
  const [node, clock] = [cluster.node(nodeId), must(cluster.seat(nodeId).clock, 'it runs')];
  const link = linkOf(node, partitionOf(node, recipeMachine, undefined), clock);
  let count = 0;
  const query: NodeContext['query'] = (...given) => {
    count += 1;
    return link.query(...given);
  };
  const { context } = startBackgroundWork({ ...link, query }, pauseMsPerLine);
  const queryCount = (): number => {
    const since = count;
    count = 0;
    return since;
  };
  return { context, recipes: sharedRecipes(context), queryCount };
}

recipeTest(
  'idle workers read nothing for the jobs of other queues, for locks, or for maps',
  async (stage) => {
    const { recipes, queryCount } = counted(stage);
    for (let at = 0; at < 50; at++) recipes.queue(`idle${at}`).work(() => {});
    await stage.sleep(pollMs);
    queryCount();
    await stage.a.queue('other').push(1);
    await stage.a.lock('other').run(() => {});
    await stage.a.map('idle0').set('k', 1);
    await stage.sleep(5 * pollMs);
    assert.equal(queryCount(), 0);
  },
  alone,
);

recipeTest(
  'as a safety net, every line looks again after a second, and a millisecond for each line',
  async (stage) => {
    const { recipes, queryCount } = counted(stage);
    for (let at = 0; at < 500; at++) void recipes.queue(`idle${at}`).take().catch(ignoreFailure);
    await stage.sleep(1);
    queryCount();
    wakeLimits.sweepMs = sweepMs;
    await stage.sleep(3_100).finally(() => Object.assign(wakeLimits, { sweepMs: Infinity }));
    assert.equal(queryCount(), 2 * 500);
  },
  alone,
);

recipeTest(
  'after many lines of one name were woken, the next wake-up is put off',
  async (stage) => {
    const { context, queryCount } = counted(stage, 'a', 1);
    const look = (): Promise<undefined> =>
      context.query({ kind: 'queue.size', name: 'q' } as never).then(() => undefined);
    for (let at = 0; at < 200; at++)
      void waitFor(context, { name: 'q' }, look).catch(ignoreFailure);
    await stage.a.queue('q').push(0);
    await stage.sleep(500);
    queryCount();
    for (let at = 0; at < 20; at++)
      await stage.a
        .queue('q')
        .push(at)
        .then(() => stage.sleep(5));
    assert.equal(queryCount(), 200);
    await stage.sleep(200);
    assert.equal(queryCount(), 200);
  },
  alone,
);

recipeTest(
  'a node without a replica polls, and one with a replica does not',
  async (stage) => {
    const { cluster, sleep } = stage;
    const counts = cluster.nodeIds.map((nodeId) => {
      const { recipes, queryCount } = counted(stage, nodeId);
      void recipes.queue('q').take().catch(ignoreFailure);
      return queryCount;
    });
    await sleep(pollMs / 2);
    for (const queryCount of counts) queryCount();
    await sleep(10 * pollMs);
    const polling = counts.map((queryCount) => queryCount()).filter((count) => count > 0);
    assert.equal(polling.length, 1);
    assert.ok((polling[0] ?? 0) >= 10);
  },
  { nodes: 4, settings: { replicationFactor: 3 } },
);

recipeTest(
  'a snapshot wakes the calls that wait',
  async ({ a, c, cluster, sleep }) => {
    await a.map('m').set('k', 0);
    const changes = c.map('m').watch();
    await changes.next();
    const next = changes.next();
    cluster.isolate(['c']);
    for (let at = 1; at <= 5; at++) await a.map('m').set('k', at);
    await cluster.node('a').checkpoint(1);
    await sleep(10);
    const restored = new Promise((resolve) => cluster.node('c').on('snapshotRestored', resolve));
    cluster.network.heal();
    await restored;
    assert.equal((await Promise.race([next, sleep(5)]))?.value?.value, 1);
  },
  { settings: { trailingEntries: 0, electionTicks: 100 } },
);

const timedOut = (): Error => new UntypedKommanderError('late', { code: 'PROPOSAL_TIMEOUT' });

recipeTest(
  'a call that has met a transient error tries again without a command',
  async (stage) => {
    const context = { ...counted(stage).context, isTransient: () => true };
    let count = 0;
    const attempt = async (): Promise<number> => (++count < 3 ? Promise.reject(timedOut()) : count);
    assert.equal(await waitFor(context, { name: 'q', timeoutMs: 5 * pollMs }, attempt), 3);
  },
  alone,
);

recipeTest(
  'a take gets the job that it had left to another, whose write has failed',
  async (stage) => {
    const { context } = counted(stage);
    const writes: NodeContext['write'][] = [
      () => stage.sleep(10).then(() => Promise.reject(invalidArgument('name', 'refused'))),
    ];
    const write: NodeContext['write'] = (...given) => (writes.pop() ?? context.write)(...given);
    const queue = sharedRecipes({ ...context, write }).queue('q');
    await stage.a.queue('q').push('mail');
    const [first, second] = [queue.take(), queue.take({ timeoutMs: pollMs })];
    await assert.rejects(first, /refused/);
    assert.equal((await second).value, 'mail');
  },
  alone,
);

recipeTest(
  'a caller that has lost its place in the line of a lock takes a new one at once',
  async (stage) => {
    const { context } = counted(stage);
    await stage.a.lock('l').acquire();
    let joinCount = 0;
    const write: NodeContext['write'] = (call, options) => {
      if (call.kind !== 'lock.join') return Promise.reject(timedOut());
      joinCount += 1;
      return context.write(call, options);
    };
    const lock = sharedRecipes({ ...context, write }).lock('l', { leaseMs: 1_500 });
    // The holder's side gives up after two thirds of the lease.
    await assert.rejects(lock.acquire({ timeoutMs: 1_100 }), { code: 'WAIT_TIMEOUT' });
    assert.equal(joinCount, 2);
  },
  alone,
);

recipeTest(
  'a worker looks again when fewer jobs are held back from it',
  async (stage) => {
    const { context } = counted(stage);
    const worker = { context, request: { name: 'q' } } as object as WorkerState<never>;
    noteGrant(worker, { ready: 0, heldBack: 3 }, false);
    const isFree = (): true | undefined => worker.heldBack === undefined || undefined;
    const waiting = waitFor(context, { name: 'q', timeoutMs: pollMs }, isFree);
    await stage.sleep(1);
    noteGrant(worker, { ready: 0 }, false);
    assert.equal(await waiting, true);
  },
  alone,
);

test('in a worker thread too, a command wakes the calls of its name and no others (slow)', async (t) => {
  const options = { data: temporaryDirectory(t), machines: { recipes: recipeMachine } };
  await using node = await openNode({ ...options, worker: true, logger() {} });
  await using recipes = openRecipes(node);
  await recipes.queue('q').push('makes the partition ready', { delayMs: 3_600_000 });
  const link = linkOf(node, partitionOf(node, recipeMachine, undefined), systemClock);
  const running = startBackgroundWork(link);
  const { context } = running;
  const look = t.mock.fn(() => undefined);
  void waitFor(context, { name: 'idle' }, look).catch(ignoreFailure);
  const taking = sharedRecipes(context).queue('q').take();
  await recipes.queue('q').push('mail', { delayMs: 3 * pollMs });
  assert.equal((await taking).value, 'mail');
  assert.equal(look.mock.callCount(), 1);
  await running.close();
});
