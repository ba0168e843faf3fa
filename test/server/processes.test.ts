// Servers as processes with a durable log: what a signal, a kill and a restart may and may not do.
// Slow: it starts and kills processes.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { createClient } from '../../src/client/with-recipes.ts';
import { openProcesses, serveProcess } from '../support/node-process.ts';
import { freePorts } from '../support/ports.ts';
import { allReady } from '../support/ready.ts';
import { until } from '../support/until.ts';
import { assertKeys, statusOf, writeKeys } from './support.ts';

test('a cluster of processes', async (t) => {
  const nodes = await openProcesses(t);
  await t.test(
    'SIGTERM hands leadership over, ends with 0, and a restart has everything',
    async () => {
      const [a, b] = nodes;
      await writeKeys(a, 'before', 20);
      const status = await statusOf(a?.url ?? '');
      const leader = status?.partitions.find(({ partition }) => partition === 1)?.leader;
      const leaving = nodes.find(({ nodeId }) => nodeId === leader);
      const staying = nodes.filter((node) => node !== leaving);
      assert.ok(leaving !== undefined);
      assert.match(
        leaving.stdout,
        /^kommander ready node=. http=http:\S+ raft=\S+ partitions=3 wal=segment data=\S+\n$/,
      );

      const exit = await leaving.end('SIGTERM');
      assert.equal(exit, 0, leaving.stderr);
      const seen = await Promise.all(staying.map((node) => statusOf(node.url)));
      const led = seen.flatMap((each) =>
        (each?.partitions ?? [])
          .filter(({ role }) => role === 'leader')
          .map(({ partition }) => partition),
      );
      assert.deepEqual(
        led.sort((one, other) => one - other),
        [0, 1, 2, 3],
        'the others lead everything as soon as it has ended',
      );
      await writeKeys(staying[0], 'during', 20);
      leaving.restart();
      await allReady([leaving]);
      await assertKeys(leaving, 'before', 20);
      await assertKeys(leaving, 'during', 20);
      await writeKeys(b, 'after', 5);
    },
  );

  await t.test(
    'a cluster whose processes were all killed has every acknowledged write again',
    async () => {
      const [a, b, c] = nodes;
      await writeKeys(a, 'one', 10);
      await writeKeys(b, 'two', 10);
      for (const node of nodes) assert.equal(await node.end('SIGKILL'), 'SIGKILL');
      for (const node of nodes) node.restart();
      await allReady(nodes);
      await assertKeys(c, 'one', 10);
      await assertKeys(a, 'two', 10);
    },
  );

  await t.test('the locks, jobs and schedules of clients outlast a killed leader', async () => {
    const urls = nodes.map(({ url }) => url);
    const [one, other] = [createClient({ urls }), createClient({ urls })];
    const leaseMs = 60_000;
    const held = await one.lock('l', { leaseMs }).acquire();
    const leading = await one.election('e', { leaseMs }).campaign('one');
    let isReleased = false;
    const next = other.lock('l', { leaseMs }).run(({ token }) => [isReleased, token > held.token]);
    const elected = other.election('e', { leaseMs }).campaign('other');
    const worked: number[] = [];
    other
      .queue<number>('q', { leaseMs })
      .work(({ value }) => worked.push(value), { concurrency: 4 });
    const push = (value: number): Promise<number> => one.queue('q').push(value);
    await push(0);
    await until('the worker works', () => worked.length === 1);
    const dueTimes: number[] = [];
    const schedules = [one, other].map((client) =>
      client.schedule('s', '* * * * * *', ({ dueMs }) => dueTimes.push(dueMs), { leaseMs }),
    );
    await until('the schedule runs', () => dueTimes.length > 0);

    const status = await statusOf(urls[0] ?? '');
    const leader = nodes.find(({ nodeId }) => nodeId === status?.partitions.at(-1)?.leader);
    const values = Array.from({ length: 200 }, (_, at) => at + 1);
    const pushing = Promise.all(values.map((value) => sleep(value).then(() => push(value))));
    await sleep(50);
    assert.equal(await leader?.end('SIGKILL'), 'SIGKILL');
    const killedMs = Date.now();
    await pushing;
    await until('the schedule goes on', () => dueTimes.some((ms) => ms > killedMs));
    await Promise.all(schedules.map((schedule) => schedule.stop()));
    assert.deepEqual(
      dueTimes,
      dueTimes.map((_, at) => (dueTimes[0] ?? 0) + at * 1_000),
    );
    assert.equal((await one.scheduleStatus('s'))?.last?.dueMs, dueTimes.at(-1));

    assert.deepEqual(await other.election('e').leader(), { value: 'one', token: leading.token });
    assert.ok(held.isHeld());
    isReleased = true;
    await Promise.all([held.release(), leading.release()]);
    assert.deepEqual(await next, [true, true]);
    const { token } = await elected;
    assert.deepEqual(await one.election('e').leader(), { value: 'other', token });
    await until('all jobs are done', () => worked.length > values.length);
    await other.close();
    assert.deepEqual(await one.queue('q').size(), { ready: 0, taken: 0 });
    assert.deepEqual(
      worked.sort((a, b) => a - b),
      [0, ...values],
    );
  });
});

test('a single process', async (t) => {
  const [node] = await openProcesses(t, ['a']);
  assert.ok(node !== undefined);
  await t.test(
    'a data directory that another process has open is refused with a readable message',
    async () => {
      const second = node.another();
      assert.equal(await second.exited, 1);
      assert.match(second.stderr, /^kommander: .*\(WAL_LOCKED\)$/m);
      assert.equal((await fetch(`${node.url}/healthz`)).status, 200);
    },
  );

  await t.test(
    'a server goes on after signals that are not meant for its end, and takes a repeated one once',
    async () => {
      for (const signal of ['SIGHUP', 'SIGUSR1', 'SIGUSR2', 'SIGPIPE'] as const)
        node.child.kill(signal);
      await until('it says so', () => /"signal":"SIGUSR2"/.test(node.stderr));
      await until('it reloads', () => /settings-reloaded/.test(node.stderr));
      assert.equal((await fetch(`${node.url}/readyz`)).status, 200);
      assert.doesNotMatch(node.stderr, /Debugger/);
      const ended = node.end('SIGQUIT');
      node.child.kill('SIGQUIT');
      assert.equal(await ended, 0, node.stderr);
      assert.match(node.stderr, /"isOrderly":true,"msg":"server-closed"/);
    },
  );
});

test('a server that follows its parent ends when its standard input does', async (t) => {
  const [node] = await openProcesses(t, ['a']);
  assert.ok(node !== undefined);
  const exited = once(node.child, 'exit');
  node.child.stdin?.end();
  const [code] = (await exited) as [number | null];
  assert.equal(code, 0, node.stderr);
});

test('a second signal ends a server at once, with 1', async (t) => {
  const [node] = await openProcesses(t, ['a']);
  assert.ok(node !== undefined);
  const ended = node.end('SIGTERM');
  node.child.kill('SIGINT');
  assert.equal(await ended, 1, node.stderr);
});

test('a server without the other first members says whom the cluster waits for', async (t) => {
  const [one, other, http] = await freePorts(3);
  const members = `a=127.0.0.1:${one},b=127.0.0.1:${other}`;
  const flags = ['--members', members, '--wal', 'memory', '--tick-ms', '5'];
  const node = serveProcess('a', `127.0.0.1:${http}`, flags, { t });
  await node.until('it says so', () =>
    /"missing":\["b"\],"msg":"cluster-waits-for-first-members"/.test(node.stderr),
  );
});
