// `kommander serve FILE`: which exports it runs, and what an edit does under `--watch`.
// Alone: its servers are processes, and it takes long.

import assert from 'node:assert/strict';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { createClient } from '../../src/client/with-recipes.ts';
import { readServeOptions } from '../../src/server/options/serve.ts';
import { openServer } from '../../src/server/serve/serve.ts';
import { importMachines, warningsOf } from '../../src/server/serve/services.ts';
import { runCommand } from '../support/command-line.ts';
import { NodeProcess, serveProcess } from '../support/node-process.ts';
import { freePorts } from '../support/ports.ts';
import { allReady } from '../support/ready.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { expectWarnings } from '../support/warnings.ts';

/** Built, because the sources take long to load at each restart. */
const entryFile = join(import.meta.dirname, '../../dist/server/main.js');
const library = JSON.stringify(new URL('../../dist/index.js', import.meta.url));
const head = `import { defineMachine } from ${library};
  const initial = () => ({ total: 0 });
  const commands = { add: (state) => (state.total += 1) };\n`;

async function fileWith(t: TestContext, code: string): Promise<string> {
  const file = join(temporaryDirectory(t), 'shop.mjs');
  writeFileSync(file, head + code);
  return file;
}

const optionsOf = (flags: Record<string, string | boolean>) =>
  readServeOptions({ flags, environment: {} });

test('the services of a file are its export machines, or its exports without earlier versions', async (t) => {
  const namesOf = async (code: string) =>
    Object.keys(await importMachines(await fileWith(t, code)));
  const versions = `export const v1 = defineMachine({ initial, commands });
    export const shop = defineMachine({ version: 2, previous: v1, initial, commands });
    export const priceOf = () => 5;`;
  assert.deepEqual(await namesOf(versions), ['shop']);
  assert.deepEqual(await namesOf(`${versions} export const machines = { store: shop };`), [
    'store',
  ]);
  const refusals = {
    'export default defineMachine({ initial, commands });': /exports no service by name/,
    'throw new Error("no database")': /cannot be imported: Error: no database\n.*shop\.mjs:4/,
  };
  for (const [code, message] of Object.entries(refusals))
    await assert.rejects(namesOf(code), { code: 'INVALID_OPTION', message });
  await assert.rejects(importMachines(import.meta.dirname), /is not a file/);
});

test('a file alone makes a development node, and only such a node may be watched', () => {
  const { nodeId, data, members } = optionsOf({ machines: 'shop.ts', watch: true });
  assert.deepEqual([nodeId, data, members], ['local', './data', { local: '127.0.0.1:8001' }]);
  const member = { machines: 'shop.ts', nodeId: 'a', members: 'a=127.0.0.1:8001', data: 'a' };
  assert.throws(() => optionsOf({ ...member, watch: true }), /deploy a new version/);
  assert.throws(() => optionsOf({ ...member, watchesMax: '5' }), /no effect without the key-value/);
});

test('the directory of a key-value server is not served with a file (slow)', async (t) => {
  const [port] = await freePorts(1);
  const data = temporaryDirectory(t);
  const flags = { nodeId: 'a', members: `a=127.0.0.1:${port}`, data, http: '127.0.0.1:0' };
  const keys = await openServer(optionsOf(flags), () => {});
  await createClient({ urls: [`http://${keys.http}`] }).put('greeting', 'hello');
  await keys.close();
  const machines = await fileWith(t, 'export const shop = defineMachine({ initial, commands });');
  await assert.rejects(
    openServer(optionsOf({ ...flags, machines }), () => {}).then((server) => server.close()),
    { code: 'INVALID_OPTION', message: /has data of the key-value store/ },
  );
});

test('under --watch an edit keeps the state, unless it changes its shape (slow)', async (t) => {
  expectWarnings(t, 'state-put-aside');
  const commands = `{ add: command({ public: true }, (state) => (state.total += 1)) }`;
  const file = await fileWith(
    t,
    `import { command } from ${library};
    export const shop = defineMachine({ initial, commands: ${commands} });`,
  );
  const [port, http] = (await freePorts(2)).map((each) => `127.0.0.1:${each}`) as [string, string];
  const data = join(temporaryDirectory(t), 'data');
  const flags = ['--watch', '--data', data, '--listen', port, '--http', http];
  const node = new NodeProcess([entryFile, 'serve', file, ...flags], { t });
  async function addAfter(before = '', after = ''): Promise<unknown> {
    const seen = node.output.length;
    if (before !== '') writeFileSync(file, readFileSync(file, 'utf8').replace(before, after));
    await node.prints('kommander ready', seen);
    const url = `http://${http}/v1/services/shop/add`;
    return (await fetch(url, { method: 'POST' })).json();
  }
  assert.equal(await addAfter(), 1);
  assert.match(node.output, /Production needs one/);
  assert.equal(
    await addAfter('true }, (state) => (state.total += 1', 'true }, (state) => (state.total += 10'),
    11,
  );
  assert.equal(await addAfter('total: 0', 'total: 0, sold: []'), 10);
  assert.match(node.output, /does not fit the edited code/);
  assert.ok(existsSync(`${data}.1`));
  node.child.kill();
  assert.equal(await node.exited, 0);
});

test('the setting worker is not taken for the thread in silence', () => {
  const namesOf = (flags: Record<string, string | boolean>): string[] =>
    warningsOf(optionsOf({ machines: 'shop.ts', ...flags })).map(({ name }) => name);
  assert.deepEqual(namesOf({ worker: 'true' }), ['worker-is-no-thread']);
  for (const flags of [{}, { worker: 'false' }, { worker: 'true', workerThread: true }])
    assert.deepEqual(namesOf(flags), []);
  assert.throws(() => namesOf({ workerThread: true, wal: 'memory' }), /needs a log on disk/);
});

test('--check ends although the module has started a timer (slow)', async (t) => {
  const code = `setInterval(() => {}, 1000);
    export const shop = defineMachine({ initial, commands });`;
  const words = [entryFile, 'serve', await fileWith(t, code), '--check'];
  assert.equal(await new NodeProcess(words, { t }).exited, 0);
});

test('with a thread, a node counts for the quorum while its service blocks (slow)', async (t) => {
  const signals = temporaryDirectory(t);
  const begun = join(signals, 'begun');
  const file = await fileWith(
    t,
    `import { writeFileSync } from 'node:fs';
    import { query } from ${library};
    const block = query({ public: true }, () => {
      writeFileSync(${JSON.stringify(begun)}, '');
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300_000);
    });
    export const shop = defineMachine({ initial, commands, queries: { block } });`,
  );
  const [listenA, listenB, httpA, httpB] = (await freePorts(4)).map((port) => `127.0.0.1:${port}`);
  const start = (nodeId: string, http = '', ...more: string[]): NodeProcess => {
    const cluster = ['--members', `a=${listenA},b=${listenB}`, '--data', join(signals, nodeId)];
    return serveProcess(nodeId, http, [file, ...cluster, ...more], { t });
  };
  const [a, b] = [start('a', httpA, '--worker-thread'), start('b', httpB)];
  await allReady([a, b]);
  const atB = (...words: string[]) => runCommand([...words, '--url', b.url]);
  assert.equal((await atB('call', 'shop', 'add')).stdout, '1\n');
  // A blocked leader would hold the command back.
  await until(async () => {
    const { partitions } = (await (await fetch(`${b.url}/v1/status`)).json()) as {
      partitions: { partition: number; machine?: string; leader: string | null }[];
    };
    const shop = partitions.find(({ machine }) => machine === 'shop');
    if (shop?.leader === 'b') return true;
    const transfer = { method: 'POST', body: JSON.stringify({ to: 'b' }) };
    await (await fetch(`${a.url}/v1/partitions/${shop?.partition}/transfer`, transfer)).text();
    return false;
  }, 200);
  void fetch(`${a.url}/v1/services/shop/block`, { method: 'POST' }).catch(() => {});
  await until(() => existsSync(begun), 20);
  const { stdout, stderr } = await atB('call', 'shop', 'add');
  assert.equal(stdout, '2\n', stderr);
});
