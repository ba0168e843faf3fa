// `kommander serve FILE` with workflows, a worker that has only a client, and `kommander runs`.
// Slow: none of its cases is quick.

import assert from 'node:assert/strict';
import { rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { createClient } from '../../src/client/with-recipes.ts';
import { readServeOptions } from '../../src/server/options/serve.ts';
import { openServer } from '../../src/server/serve/serve.ts';
import { defineWorkflow, openWorkflows } from '../../src/workflows/index.ts';
import { runCommand } from '../support/command-line.ts';
import { freePorts } from '../support/ports.ts';
import { readyServer } from '../support/real-nodes.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const source = `
import { defineWorkflow } from '${new URL('../../src/workflows/index.ts', import.meta.url).href}';
export const order = defineWorkflow('order', async (flow, count) => {
  const total = await flow.step('price', () => BigInt(count) * 3n);
  return { total, parcel: await flow.waitFor('shipped') };
});`;

test('a served file runs its workflows, and a client runs others', async (t) => {
  const machines = join(temporaryDirectory(t), 'shop.mjs');
  await writeFile(machines, source);
  const server = await readyServer({ machines, partitions: 1 });
  const { url } = server;
  const client = createClient({ urls: [url] });
  const flows = openWorkflows(client);
  t.after(async () => {
    await flows.close();
    await client.close();
    await server.close();
  });
  const runs = async (line: string): Promise<string> => {
    const { stdout, stderr } = await runCommand(['runs', ...line.split(' ')], {
      KOMMANDER_URL: url,
    });
    return stdout + stderr;
  };

  await flows.start('order', 2, { id: 'o1' });
  for (const name of ['shiped', 'paid']) await runs(`signal order o1 ${name}`);
  assert.match(await runs('show order o1'), /^unread signals +shiped, paid$/m);
  assert.equal(await runs('signal order o1 shipped {"id":"P4"}'), '');
  assert.deepEqual(await flows.result('order', 'o1'), { total: 6n, parcel: { id: 'P4' } });
  assert.match(await runs('show order o1'), /completed since.*price +step +done .* 6n\n/s);
  assert.match(await runs('show order o1 --output json'), /"result":\{"total":"6"/);

  let isBroken = true;
  const large = 'x'.repeat(100_000);
  const remote = defineWorkflow('remote', async (flow) => {
    const text = await flow.step('large', () => large);
    await flow.sleep('nap', 1);
    await flow.step('mail', () => assert.ok(!isBroken, 'mail is down'), { attempts: 1 });
    return text;
  });
  const naive = defineWorkflow('naive', (flow) =>
    flow.step('a', () => flows.signal('order', 'o1', 'x')),
  );
  flows.work([remote, naive]);
  await assert.rejects(flows.run(naive), /calls the command signal.*use flow.call/);
  await assert.rejects(flows.run(remote, undefined, { id: 'r1' }), /mail is down/);
  assert.match(await runs('list remote --status failed'), /remote +r1 +failed .* mail is down\n$/);
  isBroken = false;
  assert.equal(await runs('retry remote r1'), '');
  assert.equal(await flows.result(remote, 'r1'), large);
  assert.match(await runs('cancel remote r1'), /has ended already/);
  assert.match(await runs('count'), /remote( +0){4} +1 +0 +0\n/);
  assert.equal(await runs('remove remote r1'), '');
  assert.match(await runs('retry remote r1'), /never started, or is no longer kept/);
});

test('a restored copy gets no worker until it is to replace the cluster', async (t) => {
  const folder = temporaryDirectory(t);
  const [machines, from, data] = [
    join(folder, 'shop.mjs'),
    join(folder, 'b'),
    join(folder, 'then'),
  ];
  await writeFile(machines, source);
  const listen = `127.0.0.1:${(await freePorts(1))[0]}`;
  const events: string[] = [];
  const serve = async (given: Record<string, string>) => {
    const flags = { ...given, machines, listen, http: '127.0.0.1:0' };
    const options = readServeOptions({ flags, environment: {} });
    const server = await openServer(options, ({ name }) => events.push(name));
    const flows = openWorkflows(server.node);
    return {
      flows,
      url: server.http,
      [Symbol.asyncDispose]: () => flows.close().then(() => server.close()),
    };
  };
  const ship = async (flows: ReturnType<typeof openWorkflows>, id: string): Promise<void> => {
    await flows.start('order', 2, { id });
    await flows.signal('order', id, 'shipped', 'box');
  };
  {
    await using original = await serve({ data: join(folder, 'now'), worker: 'false' });
    await ship(original.flows, '1');
    assert.equal((await runCommand(['backup', '--url', original.url, '--out', from])).code, 0);
  }
  assert.equal((await runCommand(['restore', '--from', from, '--data', data])).code, 0);
  {
    await using copy = await serve({ data });
    const result = copy.flows.result('order', '1', { timeoutMs: 500 });
    await assert.rejects(result, { code: 'WAIT_TIMEOUT' });
    assert.partialDeepStrictEqual(await copy.flows.list(), [{ status: 'ready' }]);
  }
  {
    await using asked = await serve({ data, worker: 'true' });
    assert.deepEqual(await asked.flows.result('order', '1'), { total: 6n, parcel: 'box' });
  }
  await rm(join(data, 'restored-copy.txt'));
  await using successor = await serve({ data });
  await ship(successor.flows, '2');
  assert.deepEqual(await successor.flows.result('order', '2'), { total: 6n, parcel: 'box' });
  assert.equal(events.filter((name) => name === 'restored-copy').length, 1);
});
