// When a partition of the recipes switches to a later version, and what happens while it cannot.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import { openRecipes, type Recipes, recipeMachine } from '../../src/recipes/index.ts';
import { emptyState } from '../../src/recipes/state.ts';
import type { AnyDefinition } from '../../src/services/definition.ts';
import { versionsOf as versionsIn } from '../../src/services/service/versions.ts';
import { codeOf, type NodeCluster, nodeCluster } from '../support/node-cluster.ts';
import { recipeTest, switchedMachine } from '../support/recipe-stage.ts';

const recipesOn = (cluster: NodeCluster, nodeId: string): Recipes =>
  openRecipes(cluster.node(nodeId), { clock: must(cluster.seat(nodeId).clock, 'it runs') });

const versionsOf = (cluster: NodeCluster): unknown[] =>
  cluster.nodeIds.map((id) => cluster.node(id).status().partitions.at(-1)?.machineVersion);

for (const [option, settings] of Object.entries({
  stateMachine: { stateMachine: recipeMachine },
  machines: { machines: { recipes: recipeMachine } },
})) {
  test(`with ${option}, the recipes stay in version 1 until a caller needs version 2 (slow)`, async () => {
    await using cluster = nodeCluster({ settings });
    await cluster.openAll();
    const sequence = recipesOn(cluster, 'b').sequence('s');
    await cluster.drive(sequence.next());
    await cluster.drive(cluster.node('a').upgradeStatus());
    await cluster.run(500);
    assert.deepEqual(versionsOf(cluster), [undefined, undefined, undefined]);
    const id = must(cluster.node('b').partitionIds().at(-1), 'it exists');
    await cluster.drive(cluster.node('b').requireVersion(id, 2), 200);
    assert.equal(await cluster.drive(sequence.next()), 2);
    await cluster.run(100);
    assert.deepEqual(versionsOf(cluster), [2, 2, 2]);
    const tooHigh = await cluster.driveFailure(cluster.node('b').requireVersion(id, 5));
    assert.equal(tooHigh.code, 'INVALID_ARGUMENT');
  });
}

test('a demand that was refused does not switch the partition later (slow)', async () => {
  await using cluster = nodeCluster({ settings: { stateMachine: recipeMachine } });
  await cluster.openAll();
  await cluster.restart('c', { holdVersions: { stateMachine: 1 } });
  await cluster.makeLeader('a');
  const refusal = await cluster.driveFailure(cluster.node('b').requireVersion(1, 2), 1_000);
  assert.equal(refusal.code, 'MACHINE_VERSION');
  assert.match(refusal.message, /"c" holds version 1/);
  await cluster.run(500);
  await cluster.restart('c');
  await cluster.run(500);
  assert.deepEqual(versionsOf(cluster), [undefined, undefined, undefined]);
});

test('the recipes switch while a member of this release is down, and it follows later', async () => {
  await using cluster = nodeCluster({ settings: { stateMachine: recipeMachine } });
  await cluster.openAll();
  await cluster.makeLeader('a');
  await cluster.crash('c');
  await cluster.drive(recipesOn(cluster, 'b').queue('q').push(1, { delayMs: 1 }), 1_000);
  await cluster.restart('c');
  await cluster.until(() => versionsOf(cluster).join() === '2,2,2', 'all have switched');
});

test('a schedule says once that it waits for version 2, and runs after the switch (slow)', async () => {
  await using cluster = nodeCluster({ settings: { stateMachine: recipeMachine, tickMs: 50 } });
  await cluster.openAll();
  await cluster.restart('c', { holdVersions: { stateMachine: 1 } });
  await cluster.makeLeader('a');
  const told: string[] = [];
  const onError = (error: unknown): number => told.push(codeOf(error));
  const schedule = recipesOn(cluster, 'b').schedule('s', '* * * * * *', () => told.push('run'), {
    onError,
  });
  assert.equal((await cluster.driveFailure(schedule.status())).code, 'MACHINE_VERSION');
  await cluster.run(2_500);
  await cluster.restart('c');
  await cluster.until(() => told.includes('run'), 'the task runs');
  assert.deepEqual(told, ['MACHINE_VERSION', 'run']);
});

recipeTest(
  'a write that waits for the switch has the value of the moment of its call',
  async ({ a, sleep }) => {
    const value = { n: 1 };
    const [queue, map] = [a.queue('q'), a.map('m')];
    const writes = [
      queue.push(value, { attempts: 1 }),
      map.set('set', value, { ttlMs: 10_000 }),
      map.keepAlive('kept', value, { ttlMs: 400 }),
    ];
    value.n = 2;
    await Promise.all(writes);
    await sleep(200);
    const values = [(await queue.take()).value, await map.get('set'), await map.get('kept')];
    assert.deepEqual(values, [{ n: 1 }, { n: 1 }, { n: 1 }]);
  },
  { nodes: 1 },
);

recipeTest(
  'a value that JSON cannot keep is refused without a switch',
  async ({ a, cluster }) => {
    await assert.rejects(a.queue('q').push(new Map(), { delayMs: 1 }), {
      code: 'INVALID_ARGUMENT',
    });
    assert.deepEqual(versionsOf(cluster), [undefined]);
  },
  { nodes: 1 },
);

recipeTest(
  'a call that can do nothing in version 1 does not switch',
  async ({ a, cluster }) => {
    const queue = a.queue('q');
    const found = [queue.retryFailed(1), queue.removeFailed(1), a.removeSchedule('s')];
    assert.deepEqual(await Promise.all(found), [false, false, false]);
    const id = await queue.push(1);
    const idle = [queue.cancel(id + 1), queue.promote(id), queue.resume(), a.queue('r').drain()];
    assert.deepEqual(await Promise.all(idle), [false, false, false, 0]);
    assert.equal((await queue.find(id))?.state, 'ready');
    assert.equal((await a.listQueues()).length, 1);
    assert.deepEqual(versionsOf(cluster), [undefined]);
  },
  { nodes: 1 },
);

test('version 1 ignores the fields of a command that 0.2.0 ignores', () => {
  const [{ definition } = assert.fail()] = versionsIn(
    recipeMachine.definition as object as AnyDefinition,
  ).all;
  const { apply } = definition as { apply: (...given: unknown[]) => unknown };
  const state = emptyState();
  const run = (kind: string, fields: object) => apply(state, { kind, ...fields }, { index: 1 });
  const request = { name: 'q', nodeId: 'a', leaseMs: 100 };
  for (const name of ['other', 7]) {
    run('queue.push', { name: 'q', value: 1 });
    const take = () => run('queue.take', request) as { token: number; attempt: number };
    const { token } = take();
    assert.equal(run('lease.renew', { name, token }), true);
    run('lease.release', { name, token, isUnused: true });
    const again = take();
    assert.deepEqual([again.attempt, run('queue.finish', { name, token: again.token })], [2, true]);
  }
  assert.throws(() => run('schedule.later', {}), /no recipe has such an operation/);
});

test('the last version stops at a command of a later release, whatever its recipe', () => {
  for (const recipe of ['lease', 'lock', 'map', 'queue', 'schedule', 'sequence'])
    assert.throws(() => switchedMachine(Date.UTC(2030, 0)).run(`${recipe}.later`, {}), {
      code: 'APPLY_FAILED',
    });
});

test('version 2 stops at the commands of version 3, as 0.3.0 does', () => {
  const { all } = versionsIn(recipeMachine.definition as object as AnyDefinition);
  const entry = { partitionId: 1, index: 1, term: 1, timestamp: 0 };
  for (const kind of ['queue.cancel', 'queue.promote', 'queue.pause', 'queue.drain'])
    assert.throws(() => all[1]?.definition.apply?.(emptyState(), { kind }, entry), {
      code: 'APPLY_FAILED',
    });
});

test('version 3 waits for its own demand, but not for a member that is down (slow)', async () => {
  await using cluster = nodeCluster({ settings: { stateMachine: recipeMachine } });
  await cluster.openAll();
  await cluster.makeLeader('a');
  const queue = recipesOn(cluster, 'b').queue('q');
  await cluster.drive(queue.push(1, { delayMs: 1 }), 1_000);
  await cluster.run(500);
  assert.deepEqual(versionsOf(cluster), [2, 2, 2]);
  await cluster.crash('c');
  assert.equal(await cluster.drive(queue.pause(), 1_000), true);
  await cluster.open('c');
  await cluster.run(500);
  assert.deepEqual(versionsOf(cluster), [3, 3, 3]);
});
