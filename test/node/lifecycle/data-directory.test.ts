// `openNode` with a data directory: its defaults, the errors for what has none, and what happens to
// such a directory later. The nodes use real files and ports of this machine.

import assert from 'node:assert/strict';
import { join, resolve } from 'node:path';
import { type TestContext, test } from 'node:test';
import { staticDiscovery } from '../../../src/discovery/static.ts';
import {
  defineMachine,
  type KommanderNode,
  openNode,
  type StartOptions,
  saveBackup,
} from '../../../src/index.ts';
import { withDefaults } from '../../../src/open/defaults.ts';
import { memoryNetwork } from '../../../src/transport/memory.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { runCommand } from '../../support/command-line.ts';
import { freePorts } from '../../support/ports.ts';
import { shows } from '../../support/sqlite-shows.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';

const counter = defineMachine({
  initial: () => ({ total: 0 }),
  apply: (state, amount: number) => (state.total += amount),
});
const secret = 'a secret of the tests that is long enough';

async function open(t: TestContext, options: StartOptions): Promise<KommanderNode> {
  const node = await openNode({ stateMachine: counter, tickMs: 10, logger() {}, ...options });
  t.after(() => node.close());
  return node;
}

function add(node: KommanderNode, amount: number): Promise<number> {
  return node.partition(1, counter).replicate(amount, { retry: true });
}

async function endpoints(count: number): Promise<string[]> {
  return (await freePorts(count)).map((port) => `127.0.0.1:${port}`);
}

for (const worker of [false, true]) {
  test(`a directory is enough for a node that finds its data again (worker: ${worker}) (slow)`, async (t) => {
    const data = temporaryDirectory(t);
    const first = await open(t, { data, worker });
    assert.equal(await add(first, 5), 5);
    await first.close();
    const second = await open(t, { data });
    assert.equal(await add(second, 2), 7);
    await second.close();
  });
}

test('a development node does not wait for an election timeout (slow)', async (t) => {
  const node = await open(t, { data: temporaryDirectory(t), electionTicks: 10_000 });
  assert.equal(await add(node, 1), 1);
  await node.close();
});

test('two development nodes run side by side, but not in one directory', async (t) => {
  const [one, other] = [temporaryDirectory(t), temporaryDirectory(t)];
  const nodes = [await open(t, { data: one }), await open(t, { data: other })];
  assert.deepEqual(await Promise.all(nodes.map((node) => add(node, 1))), [1, 1]);
  await assert.rejects(open(t, { data: one }), { code: 'WAL_LOCKED' });
  await Promise.all(nodes.map((node) => node.close()));
});

test('a development node grows to three, and is found again on other ports (slow)', async (t) => {
  const root = temporaryDirectory(t);
  const data = join(root, 'local');
  const [b = '', c = '', moved = ''] = await endpoints(3);
  let first = await open(t, { data, secret });
  await add(first, 5);
  const joining = { join: [first.status().endpoint], secret };
  const stranger = { ...joining, data: join(root, 'x'), nodeId: 'x', listen: '127.0.0.1:0' };
  await assert.rejects(open(t, { ...stranger, secret: `not ${secret}` }), {
    code: 'NOT_AUTHENTICATED',
  });
  const others = [
    await open(t, { ...joining, data: join(root, 'b'), nodeId: 'b', listen: b }),
    await open(t, { ...joining, data: join(root, 'c'), nodeId: 'c', listen: c }),
  ] as const;
  await until(() => first.status().roster.every(({ voterOf }) => voterOf.length === 2));
  await first.close();
  assert.equal(await add(others[0], 1), 6);
  first = await open(t, { data, secret });
  assert.equal(await add(first, 1), 7);
  await first.close();
  first = await open(t, { data, secret, nodeId: 'local', listen: moved });
  assert.equal(await add(first, 1), 8);
  await Promise.all([first, ...others].map((node) => node.close()));
});

test('the offline commands work on the directory, and a backup comes back under any id (slow)', async (t) => {
  const root = temporaryDirectory(t);
  const [data, backup, converted, restored] = ['data', 'backup', 'converted', 'restored'].map(
    (name) => join(root, name),
  ) as [string, string, string, string];
  // After a checkpoint, only the database in the directory has the state of this service.
  const both = { machines: { counter, shows }, trailingEntries: 0 };
  const node = await open(t, { data, ...both });
  await add(node, 5);
  await node.service(shows).open('hamlet');
  await node.checkpoint(node.partitionOf('hamlet', shows));
  await saveBackup(node.backup(), backup);
  await node.close();
  const [a = ''] = await endpoints(1);
  for (const words of [
    ['wal', 'inspect', data],
    ['wal', 'verify', data],
    ['wal', 'convert', data, converted, '--engine', 'sqlite'],
    ['restore', '--from', backup, '--data', restored, '--node-id', 'a', '--members', `a=${a}`],
  ]) {
    const { code, stderr } = await runCommand(words);
    assert.equal(code, 0, stderr);
  }
  for (const options of [{ data: converted }, { data: restored, nodeId: 'a', members: { a } }]) {
    const copy = await open(t, { ...options, ...both });
    assert.equal(await add(copy, 1), 6);
    assert.equal(await copy.service(shows).count(), 1);
    await copy.close();
  }
});

test('listed members listen where the list says, and tell who is missing (slow)', async (t) => {
  const root = temporaryDirectory(t);
  const [a = '', b = ''] = await endpoints(2);
  const lines: string[] = [];
  t.mock.method(console, 'error', (line: string) => lines.push(line));
  const options = { members: { a, b }, stateMachine: counter, tickMs: 5, electionTicks: 10 };
  const first = await openNode({ ...options, data: join(root, 'a'), nodeId: 'a' });
  t.after(() => first.close());
  await until(() =>
    lines.includes("kommander a warn cluster-waits-for-first-members missing=[ 'b' ]"),
  );
  const second = await open(t, { members: { a, b }, data: join(root, 'b'), nodeId: 'b' });
  assert.equal(await add(second, 3), 3);
  assert.deepEqual([first.status().endpoint, second.status().endpoint], [a, b]);
  assert.ok(!lines.some((line) => line.includes('log-store-chosen')));
  await Promise.all([first.close(), second.close()]);
});

test('a node with an id does not form a cluster of one when its members are missing', async (t) => {
  const options = { data: temporaryDirectory(t), nodeId: 'a', listen: '127.0.0.1:0' };
  await assert.rejects(open(t, options), { details: { option: 'members' } });
  const withIds = { ...options, members: ['a', 'b'] };
  await assert.rejects(open(t, withIds), { details: { option: 'discovery' } });
});

test('the option security reaches the transport', async (t) => {
  const files = { certificateFile: 'no.pem', keyFile: 'no.key', caFile: 'no-ca.pem' };
  const options = { data: temporaryDirectory(t), security: { mode: 'mtls', ...files } } as const;
  await assert.rejects(open(t, options), { code: 'INVALID_OPTION', message: /no\.(?:pem|key)/ });
});

test('every default gives way to its option', async () => {
  const own = {
    wal: memoryWal(),
    transport: memoryNetwork().transport(),
    logger() {},
    listen: '127.0.0.1:9',
    evidenceDirectory: '/elsewhere',
  };
  const options = await withDefaults({ data: '/data', ...own });
  for (const [name, value] of Object.entries(own)) assert.equal(Reflect.get(options, name), value);
  assert.equal(
    (await withDefaults({ data: '/data' })).evidenceDirectory,
    resolve('/data/evidence'),
  );
});

test('what has no safe default is refused by its name, before anything is opened', async () => {
  const members = { a: '192.0.2.1:8101', b: '192.0.2.2:8101' };
  const data = '/data';
  const refused: [options: unknown, option: string, message: RegExp][] = [
    [undefined, 'data', /is missing/],
    [{ stateMachine: counter }, 'data', /is missing/],
    [{ data, member: members }, 'member', /is not known; the options are .*data.*secret/],
    [{ data, members }, 'nodeId', /with members/],
    [{ data, join: [members.a] }, 'nodeId', /with join/],
    [{ data, nodeId: 'c', members }, 'members', /does not list this node/],
    [{ data, nodeId: 'c', join: [members.a] }, 'listen', /is missing/],
    [{ data, nodeId: 'c', discovery: staticDiscovery(members) }, 'listen', /names all nodes/],
    [{ data, nodeId: 'a', members }, 'secret', /can reach 192.0.2.1:8101.*TLS/],
    [{ data, listen: '0.0.0.0:8101' }, 'secret', /is missing/],
    [{ data, secret: 'short' }, 'secret', /^(?!.*short).*32 characters/],
    [{ data, secret, security: { mode: 'insecure' } }, 'secret', /leave one of them out/],
    [{ data, secret, transport: memoryNetwork().transport() }, 'secret', /has no effect/],
  ];
  for (const [options, option, message] of refused)
    await assert.rejects(withDefaults(options as StartOptions), { details: { option }, message });
  await withDefaults({ data, nodeId: 'a', members, secret });
});

test('the default log says what the state machine has thrown (slow)', async (t) => {
  const lines: string[] = [];
  t.mock.method(console, 'error', (line: string) => lines.push(line));
  const stateMachine = () => ({ apply: () => assert.fail('no such pool') });
  await using node = await openNode({ data: temporaryDirectory(t), stateMachine });
  await assert.rejects(node.replicate(1, 'lease', 'x'), { code: 'APPLY_FAILED' });
  assert.match(lines.join('\n'), /replica-stopped .* restart the node.*; caused by .*no such pool/);
});
