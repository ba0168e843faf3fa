// Entries of maps that expire, and entries that live as long as their process.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { recipeTest, switchedMachine } from '../support/recipe-stage.ts';

const slow = { settings: { tickMs: 50, electionTicks: 6 } };
const alone = { nodes: 1, settings: { tickMs: 50 } };

recipeTest(
  'an entry expires at its time although the leader has died, and watchers see it',
  async ({ b, cluster, sleep }) => {
    const map = b.map('m');
    const endMs = cluster.time.wallMs() + 2_000;
    const revision = await map.set('k', 1, { ttlMs: 2_000 });
    await cluster.crash('a');
    await sleep(1_500);
    assert.equal(await map.get('k'), 1);
    const { value: change } = await map.watch({ after: revision ?? 0 }).next();
    assert.deepEqual(change, { key: 'k', value: undefined, revision: 2 });
    assert.ok(cluster.time.wallMs() >= endMs && cluster.time.wallMs() < endMs + 300);
    assert.deepEqual(await map.entries(), []);
  },
  slow,
);

recipeTest(
  'the last successful write of a key decides whether and when it expires',
  async ({ a, sleep }) => {
    const map = a.map('m');
    for (const key of ['kept', 'longer', 'again', 'refused']) await map.set(key, 1, { ttlMs: 500 });
    await map.set('kept', 2);
    await map.set('longer', 2, { ttlMs: 1_500 });
    await map.delete('again');
    await map.set('again', 2);
    assert.equal(await map.set('refused', 2, { ttlMs: 5_000, ifRevision: 0 }), undefined);
    const keys = async () => (await map.entries()).map(({ key }) => key);
    await sleep(1_000);
    assert.deepEqual(await keys(), ['kept', 'longer', 'again']);
    await sleep(1_000);
    assert.deepEqual(await keys(), ['kept', 'again']);
  },
  alone,
);

recipeTest(
  'a kept entry goes when its node is cut off, comes back with it, and goes when it closes',
  async ({ a, b, cluster, sleep }) => {
    const changes = a.map('m').watch();
    const next = async () => (await changes.next()).value?.value;
    await b.map('m').keepAlive('k', 'here', { ttlMs: 600 });
    assert.equal(await next(), 'here');
    await sleep(2_000);
    assert.equal((await a.map('m').entry('k'))?.revision, 1);
    cluster.isolate(['b']);
    assert.equal(await next(), undefined);
    cluster.network.heal();
    assert.equal(await next(), 'here');
    await b.close();
    assert.equal(await a.map('m').get('k'), undefined);
  },
  slow,
);

recipeTest(
  'a stop leaves an entry that another process has taken over, and bad input is refused',
  async ({ a }) => {
    const map = a.map('m');
    const kept = await map.keepAlive('k', 'old');
    await map.keepAlive('k', 'new');
    await kept.stop();
    assert.equal(await map.get('k'), 'new');
    const code = 'INVALID_ARGUMENT';
    for (const ttlMs of [0, 1.5, 3_654 * 86_400_000, Number.NaN])
      await assert.rejects(map.set('k', 1, { ttlMs }), { code, details: { argument: 'ttlMs' } });
    await assert.rejects(map.set('k'.repeat(4_097), 1, { ttlMs: 1 }), { code });
    await assert.rejects(map.keepAlive('k', 1, { ttlMs: 99 }), { code });
    await assert.rejects(map.keepAlive('k', 1, { ttl: 100 } as never), { code });
    await assert.rejects(map.delete('k', { ttlMs: 1 } as never), { code });
  },
  alone,
);

test('an entry that is replaced or deleted leaves neither its timer nor its size behind', () => {
  const { run, state, timers } = switchedMachine(Date.UTC(2026, 0, 1));
  const write = { name: 'm', key: 'k', value: 1, ttlMs: 1_000 };
  for (const kind of ['map.setExpiring', 'map.keep', 'map.setExpiring']) run(kind, write);
  assert.equal(timers.size, 1);
  run('map.delete', write);
  assert.deepEqual([timers.size, state.size], [0, 0]);
});
