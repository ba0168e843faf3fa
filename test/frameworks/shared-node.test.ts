// A node whose module is evaluated several times, as a framework does it.
// Slow: its nodes open and close real directories.

import assert from 'node:assert/strict';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { type TestContext, test } from 'node:test';
import {
  command,
  defineMachine,
  type KommanderNode,
  type ObservedEvent,
  type StartOptions,
  sharedNode,
} from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { openPorts } from '../http/services/support.ts';

/** One evaluation of the module of a service, in which a command adds `step`. */
function counterOf(step: number, more: { name?: string; version?: number } = {}) {
  return defineMachine({
    ...more,
    initial: () => ({ total: 0 }),
    commands: { add: (state) => (state.total += step) },
    queries: { total: ({ total }) => total },
  });
}

function setVariable(t: TestContext, name: string, value: string): void {
  const earlier = process.env[name];
  process.env[name] = value;
  t.after(() => {
    if (earlier === undefined) delete process.env[name];
    else process.env[name] = earlier;
  });
}

function newProject(t: TestContext) {
  const folder = mkdtempSync(join(tmpdir(), 'kommander-shared-'));
  const data = join(folder, 'data');
  const events: ObservedEvent[] = [];
  const opened: KommanderNode[] = [];
  const logger = (event: ObservedEvent): void => void events.push(event);
  function evaluate(step: number, more: Partial<StartOptions> = {}) {
    const machine = counterOf(step);
    const options = { data, machines: { counter: machine }, logger, ...more };
    const node = sharedNode(options, (each) => void opened.push(each));
    return { node, machine, counter: node.service(machine) };
  }
  t.after(async () => {
    await Promise.all(opened.map((node) => node.close()));
    rmSync(folder, { recursive: true });
  });
  const named = (name: string) => events.filter((event) => event.name === name);
  return { folder, data, opened, logger, named, evaluate };
}

test('an edit takes effect at the next call, and earlier handles and live queries go on', async (t) => {
  const { evaluate, opened } = newProject(t);
  const first = evaluate(1);
  assert.equal(await first.counter.add(), 1);
  const totals = first.counter.total.live();
  assert.equal((await totals.next()).value, 1);
  const underWay = Array.from({ length: 100 }, () => first.counter.add());
  const second = evaluate(1_000);
  assert.equal(await second.counter.add(), 1_101);
  assert.equal(Math.max(...(await Promise.all(underWay))), 101);
  assert.equal((await first.counter.add.attempt()).result, 2_101);
  while ((await totals.next()).value !== 2_101);
  assert.equal(await (await first.node.open()).service(first.machine).total(), 2_101);
  assert.equal(opened.length, 2);
  await totals.return();
  await second.node.close();
  await assert.rejects(first.counter.add(), { code: 'NODE_CLOSED', mayHaveCommitted: false });
});

test('a reload lets a call end that still waits for its partition', async (t) => {
  const { evaluate } = newProject(t);
  const early = evaluate(1).counter.add();
  assert.deepEqual(await Promise.all([early, evaluate(10).counter.add()]), [1, 11]);
});

test('a reload does not wait permanently for a call that hangs', async (t) => {
  const { evaluate } = newProject(t);
  const validate = () => new Promise<never>(() => {});
  const input = { '~standard': { version: 1, vendor: 'test', validate } } as const;
  const commands = { hang: command({ input }, () => {}) };
  const counter = defineMachine({ initial: () => ({ total: 0 }), commands });
  const giveUp = new AbortController();
  const { hang } = evaluate(0, { machines: { counter } }).node.service(counter);
  const options = { timeoutMs: 3_600_000, signal: giveUp.signal };
  const ended = assert.rejects(hang(undefined, options));
  assert.equal(await evaluate(1).counter.add(), 1);
  giveUp.abort();
  await ended;
});

test('in production all evaluations share the first node, which stays closed', async (t) => {
  setVariable(t, 'NODE_ENV', 'production');
  const { evaluate, opened } = newProject(t);
  assert.equal(await evaluate(1).counter.add(), 1);
  assert.equal(await evaluate(10).counter.add(), 2);
  assert.equal(opened.length, 1);
  await evaluate(1).node.close();
  await assert.rejects(evaluate(1).node.open(), { code: 'NODE_CLOSED' });
});

test('a member of a cluster keeps its code at a reload, and says so once', async (t) => {
  setVariable(t, 'NODE_ENV', 'development');
  const { evaluate, named } = newProject(t);
  const member = { nodeId: 'a', listen: '127.0.0.1:0', members: ['a'] };
  for (const [at, step] of [1, 10, 100].entries())
    assert.equal(await evaluate(step, member).counter.add(), at + 1);
  assert.equal(named('reload-ignored').length, 1);
});

test('in development, another data closes the earlier node and its live queries', async (t) => {
  setVariable(t, 'NODE_ENV', 'development');
  const { evaluate, folder } = newProject(t);
  const first = evaluate(1);
  await first.counter.add();
  const totals = first.counter.total.live();
  await totals.next();
  const closed = { code: 'NODE_CLOSED', message: /moved its machines to .*other/ };
  const second = evaluate(10, { data: join(folder, 'other') });
  await assert.rejects(first.counter.add(), closed);
  await assert.rejects(totals.next(), closed);
  assert.equal(await second.counter.add(), 10);
  assert.equal(await evaluate(100).counter.add(), 101);
  await assert.rejects(second.counter.add(), { code: 'NODE_CLOSED' });
});

test('nodes of one evaluation, or with other machines, do not close each other', async (t) => {
  setVariable(t, 'NODE_ENV', 'development');
  const { evaluate, folder } = newProject(t);
  const other = evaluate(0, { data: join(folder, 'other'), machines: { other: counterOf(1) } });
  const node = await other.node.open();
  for (const total of [1, 2]) {
    const both = ['eu', 'us'].map((name) => evaluate(1, { data: join(folder, name) }));
    for (const { counter } of both) assert.equal(await counter.add(), total);
  }
  assert.equal(await other.node.open(), node);
});

test('outside development, nodes with the same machines run side by side', async (t) => {
  const { evaluate, folder } = newProject(t);
  const first = evaluate(1);
  await first.counter.add();
  await evaluate(1, { data: join(folder, 'other') }).counter.add();
  assert.equal(await first.counter.add(), 2);
});

test('a mounted handler without tokens is not told to listen on loopback', async (t) => {
  const { node } = newProject(t).evaluate(1, { http: { path: '/kommander' } });
  await assert.rejects(node.open(), { message: /give http.tokens[^;]*; or give http.insecure/ });
});

test('an edit that cannot open fails its calls, and the next edit finds the data', async (t) => {
  const { evaluate } = newProject(t);
  function withTable(schema: string) {
    const rows = defineMachine({
      initial: sqlite({ schema }),
      commands: { add: (db) => Number(db.run('INSERT INTO t DEFAULT VALUES').lastInsertRowid) },
    });
    return evaluate(0, { machines: { rows } }).node.service(rows);
  }
  assert.equal(await withTable('CREATE TABLE t (a)').add(), 1);
  await assert.rejects(withTable('CREATE TABLE t (a, b)').add(), /Nothing is lost/);
  assert.equal(await withTable('CREATE TABLE t (a)').add(), 2);
});

test('an opening that has failed is tried again, and leaves nothing open', async (t) => {
  const { data, logger } = newProject(t);
  let count = 0;
  const node = sharedNode({ data, logger }, () => assert.ok(++count > 1, 'not yet'));
  await assert.rejects(node.open(), /not yet/);
  await node.open();
  await assert.rejects(node.http.fetch(new Request('http://localhost/')), /option http is missing/);
  await node.close();
});

for (const [name, value, advice] of [
  ['NEXT_PHASE', 'phase-production-build', /^no node is opened.*await connection\(\)/],
  ['SVELTEKIT_FORK', 'true', /Do not prerender/],
] as const) {
  test(`a build opens no node: ${name}`, async (t) => {
    setVariable(t, name, value);
    const { evaluate, data } = newProject(t);
    await assert.rejects(evaluate(1).counter.total(), { code: 'INVALID_OPTION', message: advice });
    assert.equal(existsSync(data), false);
  });
}

test('sharedNode refuses at once what it cannot put off', (t) => {
  const { data } = newProject(t);
  assert.throws(() => sharedNode({} as never), { code: 'INVALID_OPTION', message: /data/ });
  assert.throws(() => sharedNode({ data }, 1 as never), { code: 'INVALID_ARGUMENT' });
  assert.throws(() => sharedNode({ data }).service('a' as never), { code: 'INVALID_ARGUMENT' });
});

test('a definition finds the service of its name and version, unless it has more', async (t) => {
  setVariable(t, 'NODE_ENV', 'development');
  const name = 'counter';
  const ports = await openPorts({ machines: { counter: counterOf(1, { name }) } });
  t.after(() => ports.close());
  const node = ports.nodes[0] as KommanderNode;
  const copy = counterOf(10, { name });
  assert.equal(await node.service(copy).add(), 1);
  assert.equal(await node.partition(copy).read(({ total }) => total), 1);
  assert.equal(node.route('a', copy).partitionId, node.partitionOf('a', copy));
  assert.equal(ports.events.filter((event) => event.name === 'reload-ignored').length, 1);
  for (const other of [
    counterOf(1),
    counterOf(1, { name: 'b' }),
    counterOf(1, { name, version: 2 }),
  ])
    assert.throws(() => node.service(other), /not given the machine.*sharedNode/);
  const larger = defineMachine({ name, initial: () => ({}), commands: { reset() {} } });
  assert.throws(() => node.service(larger), /lacks "reset"/);
});
