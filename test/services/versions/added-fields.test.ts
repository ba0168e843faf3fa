// A field that is added to `initial` never reaches a command as undefined, and the refusal leaves a
// way on that keeps the data.
// Slow: it restarts nodes in real time, because only these remember the fields.

import assert from 'node:assert/strict';
import { cpSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import {
  command,
  defineMachine,
  type KommanderNode,
  openNode,
  type StartOptions,
} from '../../../src/index.ts';
import { memoryNetwork } from '../../../src/transport/memory.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';

type State = Record<string, unknown>;

function tillOf(initial: State, more: object = {}) {
  return defineMachine({
    initial: () => structuredClone(initial),
    commands: {
      add: (state: State, name: string) => (state[name] = Number(state[name]) + 1),
      drop: (state: State, name: string) => delete state[name],
    },
    ...more,
  });
}
type Till = ReturnType<typeof tillOf>;

const first = tillOf({ sales: 0, limits: {} });
const grown = { sales: 0, limits: { daily: 5 }, refunds: 0 };
const edited = tillOf(grown);
const refusal = { code: 'INVALID_OPTION', message: /gained refunds, limits\.daily without a new/ };

const deployed = { nodeId: 'a', members: ['a'], listen: '127.0.0.1:0' };
const unnamed: object = { nodeId: undefined, members: undefined, listen: undefined };

/** Starts a node on one directory for each call. */
function starter(t: TestContext, options: Partial<StartOptions> = {}) {
  const data = options.data ?? temporaryDirectory(t);
  const open = (till: Till): Promise<KommanderNode> =>
    openNode({ data, machines: { till }, tickMs: 10, logger() {}, ...deployed, ...options });
  async function call(till: Till, command: 'add' | 'drop', name: string): Promise<unknown> {
    await using node = await open(till);
    return await node.service(till)[command](name);
  }
  return { data, open, call };
}

/** The directory as a crash after one sale would leave it, without a snapshot. */
async function crashedDirectory(t: TestContext, till: Till = first): Promise<string> {
  const { data, open } = starter(t);
  await using node = await open(till);
  await node.service(till).add('sales');
  const copy = temporaryDirectory(t);
  cpSync(data, copy, { recursive: true, filter: (path) => !/lock/i.test(path.slice(data.length)) });
  return copy;
}

async function storedIn(path: string): Promise<unknown> {
  const wal = durableWal({ path });
  const contents = await wal.open();
  await wal.close();
  return contents;
}

/** Leaves the directory as a restore or a release before 0.13.0 does. */
async function forgetFields(path: string): Promise<void> {
  const wal = durableWal({ path });
  await wal.open();
  await wal.write({ writes: [], meta: new Map([['initial-fields', undefined]]), sync: true });
  await wal.close();
}

const lacking = { code: 'INVALID_OPTION', message: /"till", whose stored state lacks refunds,/ };

for (const worker of [false, true])
  test(`without a record, the snapshot shows a new field (worker: ${worker})`, async (t) => {
    const { data, open, call } = starter(t, { worker });
    await call(first, 'add', 'sales');
    await forgetFields(data);
    // A record of the first refused start would let the second pass.
    for (const _ of [1, 2]) await assert.rejects(open(edited), lacking);
    const migrate = ({ sales }: State): State => ({ ...grown, sales });
    await assert.rejects(open(tillOf(grown, { version: 2, previous: edited, migrate })), lacking);
    const second = tillOf(grown, { version: 2, previous: first, migrate });
    assert.equal(await call(second, 'add', 'refunds'), 1);
    assert.equal(await call(second, 'add', 'sales'), 2);
  });

test('without a record, a field that a command has deleted must leave initial', async (t) => {
  const { data, open, call } = starter(t);
  await call(edited, 'add', 'sales');
  await call(edited, 'drop', 'refunds');
  await forgetFields(data);
  await assert.rejects(open(edited), lacking);
  await assert.rejects(open(edited), /take it out of that version's initial/);
  assert.equal(await call(first, 'add', 'sales'), 2);
});

for (const worker of [false, true])
  test(`a version can be corrected until a partition has it (worker: ${worker})`, async (t) => {
    const { data, open, call } = starter(t, { worker });
    const secondOf = (more: State): Till =>
      tillOf(
        { ...grown, ...more },
        {
          version: 2,
          previous: first,
          migrate: ({ sales }: State) => ({ ...grown, ...more, sales }),
        },
      );
    await call(first, 'add', 'sales');
    await (await starter(t, { data, holdVersions: { till: 1 } }).open(secondOf({}))).close();
    assert.equal(await call(secondOf({ fees: 0 }), 'add', 'fees'), 1);
    await assert.rejects(open(secondOf({ fees: 0, tips: 0 })), /has gained tips/);
  });

test('the removal of a field can be rolled back on nodes without snapshots', async (t) => {
  const members = { a: 'a:1', b: 'b:1', c: 'c:1' };
  const data = temporaryDirectory(t);
  // With this listener, a node that closes takes no snapshot.
  const listeners = { entryRestored() {} };
  for (const [at, till] of [edited, first, edited].entries()) {
    const network = memoryNetwork();
    const openMember = async (nodeId: string): Promise<KommanderNode> => {
      const own = { nodeId, data: `${data}/${nodeId}`, transport: network.transport() };
      const node = await starter(t, { ...unnamed, ...own, members, listeners, tickMs: 20 }).open(
        till,
      );
      t.after(() => node.close());
      return node;
    };
    const nodes = await Promise.all(Object.keys(members).map(openMember));
    assert.equal(await nodes[0]?.service(till).add('sales'), at + 1);
    await Promise.all(nodes.map((node) => node.close()));
  }
});

test('a removed field does not return to a snapshot that lacks it', async (t) => {
  const { open, call } = starter(t, { data: await crashedDirectory(t, edited) });
  assert.equal(await call(first, 'add', 'sales'), 2);
  await assert.rejects(open(edited), { code: 'INVALID_OPTION', message: /refunds, limits\.daily/ });
});

test('the refusal of a key of a dictionary names a way on', async (t) => {
  const { open, call } = starter(t);
  await call(tillOf({ sales: 0, byDay: { monday: 0 } }), 'add', 'sales');
  await assert.rejects(open(tillOf({ sales: 0, byDay: { tuesday: 0 } })), /dictionary.*a Map/);
  assert.equal(await call(tillOf({ sales: 0, byDay: {} }), 'add', 'sales'), 2);
});

for (const worker of [false, true])
  test(`a new field is refused until a version adds it (worker: ${worker})`, async (t) => {
    const { data, call } = starter(t, { worker });
    assert.equal(await call(first, 'add', 'sales'), 1);
    const before = await storedIn(data);
    await assert.rejects(call(edited, 'add', 'refunds'), refusal);
    assert.deepEqual(await storedIn(data), before);
    assert.equal(await call(first, 'add', 'sales'), 2);
    const migrate = ({ sales }: State): State => ({ ...grown, sales });
    const withEdited = tillOf(grown, { version: 2, previous: edited, migrate });
    await assert.rejects(call(withEdited, 'add', 'refunds'), refusal);
    const second = tillOf(grown, { version: 2, previous: first, migrate });
    assert.equal(await call(second, 'add', 'refunds'), 1);
    assert.equal(await call(second, 'add', 'sales'), 3);
  });

test('the option stateMachine is checked too, also with apply', async (t) => {
  const data = temporaryDirectory(t);
  async function startWith(initial: State): Promise<void> {
    const stateMachine = defineMachine({ initial: () => structuredClone(initial), apply() {} });
    await using node = await openNode({ ...deployed, data, stateMachine, tickMs: 10, logger() {} });
    await node.checkpoint(1);
  }
  await startWith({ sales: 0, limits: {} });
  await assert.rejects(startWith(grown), { ...refusal, details: { option: 'stateMachine' } });
});

test('a program whose command has deleted a field goes on starting', async (t) => {
  const { call } = starter(t);
  await call(edited, 'drop', 'refunds');
  for (const count of [1, 2]) assert.equal(await call(edited, 'add', 'sales'), count);
});

test('the removal of a field can be rolled back', async (t) => {
  const { call } = starter(t);
  await call(edited, 'add', 'refunds');
  await call(tillOf({ sales: 0 }), 'add', 'sales');
  assert.equal(await call(edited, 'add', 'refunds'), 2);
});

test('the fields of a service are remembered while an image lacks it, until it is removed', async (t) => {
  const other = tillOf({});
  const { data, call } = starter(t);
  {
    await using node = await starter(t, { data, machines: { till: first, other } }).open(first);
    await Promise.all([first, other].map((each) => node.service(each).drop('none')));
  }
  const without = starter(t, { data, machines: { other } });
  await (await without.open(first)).close();
  await assert.rejects(call(edited, 'add', 'refunds'), refusal);
  {
    await using node = await without.open(first);
    await node.waitForLeader(0);
    await node.removeMachine('till');
  }
  const again = starter(t, { data, machines: { till: edited, other } });
  assert.equal(await again.call(edited, 'add', 'refunds'), 1);
});

for (const worker of [false, true])
  test(`a development node fills a new field in, once${worker ? ', in a worker thread' : ''}`, async (t) => {
    const { open, call } = starter(t, { ...unnamed, worker });
    await call(first, 'add', 'sales');
    await (await open(edited)).close();
    assert.equal(await call(edited, 'add', 'refunds'), 1);
    assert.equal(await call(edited, 'drop', 'refunds'), true);
    await assert.rejects(call(edited, 'add', 'refunds'), /would store NaN at \$\.refunds/);
    assert.equal(await call(edited, 'add', 'sales'), 2);
  });

test('a development node does not fill in the entries of a keyed Map', async (t) => {
  const keyedTill = (initial: State) =>
    tillOf(initial, { keyed: true, commands: { add: command({ key: String }, () => 1) } });
  const { open, call } = starter(t, unnamed);
  await call(keyedTill({ a: new Map() }), 'add', 'k');
  await assert.rejects(open(keyedTill({ a: new Map(), b: new Map([['k', 1]]) })), /lacks b,/);
  assert.equal(await call(keyedTill({ a: new Map(), b: new Map() }), 'add', 'k'), 1);
});

test('a state that is only in the log of one node gets the field, unless it has a backup', async (t) => {
  const data = await crashedDirectory(t);
  const withBackup = starter(t, { data, backup: { to: temporaryDirectory(t) } });
  await assert.rejects(withBackup.open(edited), refusal);
  const { call } = starter(t, { data });
  assert.equal(await call(edited, 'add', 'refunds'), 1);
  assert.equal(await call(edited, 'add', 'sales'), 2);
});

test("a rolling deployment halts at its first node, and a peer's snapshot stops no node", async (t) => {
  const network = memoryNetwork();
  const members = { a: 'a:1', b: 'b:1', c: 'c:1' };
  const directories = new Map(['a', 'b', 'c', 'd'].map((id) => [id, temporaryDirectory(t)]));
  async function open(nodeId: string, till: Till, more: object = { members }) {
    const node = await openNode({
      ...{ nodeId, data: String(directories.get(nodeId)), transport: network.transport() },
      // With this listener, a node that closes takes no snapshot.
      listeners: nodeId === 'c' ? { entryRestored() {} } : {},
      ...{ machines: { till }, tickMs: 20, trailingEntries: 0, logger() {}, ...more },
    });
    t.after(() => node.close());
    return node;
  }
  const [a, b, c] = await Promise.all([open('a', first), open('b', first), open('c', first)]);
  await c.service(first).add('sales');
  await c.close();
  await assert.rejects(open('c', edited), refusal);
  assert.equal(await a.service(first).add('sales'), 2);
  await a.checkpoint(a.partitionOf('', first));
  const d = await open('d', edited, { listen: 'd:1', join: ['a:1'] });
  await until(async () => {
    const { findings } = await d.explain();
    return findings.some(({ cause }) => cause === 'state-lacks-fields');
  }, 20);
  assert.equal(await d.service(edited).add('sales'), 3);
  await Promise.all([a, b, d].map((node) => node.close()));
});

test('a version whose migration leaves out a nested field does not take over', async (t) => {
  const failures: string[] = [];
  const { open, call } = starter(t, {
    logger: ({ name, fields }) => {
      if (name === 'migration-failed') failures.push(String(fields.error));
    },
  });
  await call(first, 'add', 'sales');
  const second = tillOf({ sales: 0, limits: { daily: 5 } }, { version: 2, previous: first });
  await using node = await open(second);
  await until(() => failures.length > 0);
  assert.match(
    String(failures[0]),
    /must give the state the field limits\.daily.*dictionary.*a Map/,
  );
  assert.equal(await node.service(second).add('sales'), 2);
});
