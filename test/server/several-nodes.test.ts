// `kommander serve --nodes` and `startNodes`: the options of each node, and real processes.
// Slow: its nodes are processes.

import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { availableParallelism, totalmem } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { createClient } from '../../src/client/with-recipes.ts';
import { type StartNodesOptions, startNodes } from '../../src/index.ts';
import { readServeOptions, type ServeOptions } from '../../src/server/options/serve.ts';
import { plannedNodes } from '../../src/server/serve/several-nodes.ts';
import { serveProcess } from '../support/node-process.ts';
import { freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { expectWarnings } from '../support/warnings.ts';

/** The first of two free ports in a row. */
async function portPair(): Promise<number> {
  const [first = 0, second] = await freePorts(2);
  return second === first + 1 ? first : portPair();
}

function planned(given: Record<string, string | undefined>): ServeOptions[] {
  const members = 'a=10.0.0.1:8001,b=10.0.0.2:8001';
  const flags = { nodes: '3', nodeId: 'a', members, data: 'no-data', ...given };
  const sources = { flags, environment: {} };
  return plannedNodes(readServeOptions(sources), sources).map(({ options }) => options);
}

test('the first node is the listed member, and the others join with ids, ports and files of their own', () => {
  const [first, , third] = planned({ tlsCertificate: 'certs/a.pem', tlsKey: 'all.key' });
  assert.deepEqual([first?.nodeId, first?.host, first?.data], ['a', 'a', join('no-data', 'a')]);
  assert.deepEqual(third, {
    ...first,
    nodeId: 'a.3',
    members: undefined,
    join: ['10.0.0.1:8001', '10.0.0.2:8001'],
    bootstrapExpect: undefined,
    listen: '10.0.0.1:8003',
    advertise: '10.0.0.1:8003',
    http: '127.0.0.1:7103',
    data: join('no-data', 'a.3'),
    tlsCertificate: join('certs', 'a.3.pem'),
  });
  assert.ok((first?.memoryBytesMax ?? Infinity) <= totalmem() / 3);
  assert.equal(planned({ nodes: 'cores' }).length, availableParallelism());
  const [, founded] = planned({ members: undefined, bootstrapExpect: '1' });
  assert.deepEqual([founded?.bootstrapExpect, founded?.join], [undefined, ['127.0.0.1:8001']]);
});

test('a number of nodes, ids and ports that cannot work are refused before anything starts', () => {
  for (const [given, message] of [
    [{ nodes: '257' }, /--nodes.* from 1 to 256/],
    [{ nodes: 'all' }, /--nodes.* from 1 to 256, or cores/],
    [{ members: 'a=127.0.0.1:8001,b=127.0.0.1:8002' }, /has "b", .* leave 3 ports/],
    [{ members: 'a=127.0.0.1:8001,a.3=127.0.0.1:9001' }, /has "a.3"/],
    [{ http: '127.0.0.1:65534' }, /http leaves no port for node 3/],
    [{ nodeId: 'x'.repeat(63), members: undefined, bootstrapExpect: '1' }, /too long/],
  ] as const)
    assert.throws(() => planned(given), { code: 'INVALID_OPTION', message });
});

test('a start that would leave stored data unused is refused', (t) => {
  const data = temporaryDirectory(t);
  mkdirSync(join(data, 'a.4'));
  writeFileSync(join(data, 'a.4', 'KOMMANDER'), '');
  assert.throws(() => planned({ data }), /nodes is 3, but .* has the data of a\.4: start as many/);
  assert.equal(planned({ data, nodes: '5' }).length, 5);
  const renamed = { data, nodeId: 'b', members: 'b=127.0.0.1:7001' };
  assert.throws(() => planned(renamed), /holds the data of a\.4, and none of b: start with/);
  writeFileSync(join(data, 'KOMMANDER'), '');
  assert.throws(() => planned({ data, nodes: '5' }), /holds a single node/);
});

test('one command runs two nodes, restarts one that is killed, and passes signals on', async (t) => {
  expectWarnings(t, 'node-restarting');
  const [raft, http] = [await portPair(), await portPair()];
  const server = serveProcess('a', `127.0.0.1:${http}`, [
    ...['--nodes', '2', '--members', `a=127.0.0.1:${raft}`, '--data', temporaryDirectory(t)],
    ...['--partitions', '2', '--tick-ms', '20'],
  ]);
  t.after(() => server.child.kill('SIGKILL'));
  const readyCount = (): number => server.stdout.split('kommander ready node=a.2 ').length - 1;
  await until(() => readyCount() === 1 && server.stdout.includes('ready node=a '));
  const client = createClient({ urls: [`http://127.0.0.1:${http + 1}`] });
  await client.put('key', 'value');
  server.child.kill('SIGHUP');
  for (const node of ['a', 'a.2'])
    await until(() => new RegExp(`"node":"${node}".*settings-reloaded`).test(server.stderr));
  const [, pid] = /"node":"a.2","pid":(\d+)/.exec(server.stderr) ?? [];
  process.kill(Number(pid), 'SIGKILL');
  await until(() => server.stdout.split('kommander ready').length === 4);
  assert.match(server.stderr, /"reason":"SIGKILL","msg":"node-restarting"/);
  assert.equal((await client.get('key'))?.text(), 'value');
  assert.equal(await server.end('SIGTERM'), 0, server.stderr);
  await assert.rejects(fetch(`http://127.0.0.1:${http + 1}/healthz`), TypeError);
});

async function startOptions(t: TestContext): Promise<StartNodesOptions> {
  const module = new URL('../fixtures/started-node.ts', import.meta.url);
  const members = { a: `127.0.0.1:${await portPair()}` };
  return { module, nodes: 2, nodeId: 'a', members, data: temporaryDirectory(t), logger() {} };
}

test('one call runs a module for each node, and closes what the modules have opened', async (t) => {
  const options = await startOptions(t);
  const nodes = await startNodes(options);
  await nodes.close();
  const closed = nodes.nodeIds.map((id) =>
    readFileSync(join(options.data, `${id}.closed`), 'utf8'),
  );
  assert.deepEqual(closed, ['0/2 of 2', '1/2 of 2']);
  await assert.rejects(startNodes({ ...options, nodes: 1 }), /has the data of a\.2/);
});

test('startNodes refuses bad options, and fails with a module that ends', async (t) => {
  const options = await startOptions(t);
  for (const bad of [{ nodes: 0 }, { module: '' }, { members: ['a'] }, { partitions: 4 }])
    await assert.rejects(startNodes({ ...options, ...bad }), { code: 'INVALID_OPTION' });
  const module = join(options.data, 'ending.mjs');
  writeFileSync(module, 'process.exit(7);');
  await assert.rejects(startNodes({ ...options, module, nodes: 1 }), {
    code: 'PROCESS_FAILED',
    details: { nodeId: 'a', reason: 'exit code 7' },
  });
});
