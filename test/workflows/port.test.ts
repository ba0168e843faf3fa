// `kommander serve FILE` with workflows, a worker that has only a client, and `kommander runs`.

import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { singleText } from '../../src/cli/text/restore.ts';
import { createClient } from '../../src/client/with-recipes.ts';
import { readServeOptions } from '../../src/server/options/serve.ts';
import { openServer } from '../../src/server/serve/serve.ts';
import { defineWorkflow, openWorkflows } from '../../src/workflows/index.ts';
import { newFolder } from '../cli/support.ts';
import { serveOptions } from '../server/support.ts';
import { runCommand } from '../support/command-line.ts';
import { freePorts } from '../support/ports.ts';

const source = `
import { defineWorkflow } from '${new URL('../../src/workflows/index.ts', import.meta.url).href}';
export const order = defineWorkflow('order', async (flow, count) => {
  const total = await flow.step('price', () => BigInt(count) * 3n);
  return { total, parcel: await flow.waitFor('shipped') };
});`;

test('a served file runs its workflows, and a client runs others (slow)', async (t) => {
  const machines = join(newFolder(t), 'shop.mjs');
  await writeFile(machines, source);
  const members = { a: `127.0.0.1:${(await freePorts(1))[0]}` };
  const server = await openServer(
    serveOptions('a', members, { machines, partitions: 1 }),
    () => {},
  );
  const url = `http://${server.http}`;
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

test('the command that is advised for a restored copy starts no worker (slow)', async (t) => {
  const folder = newFolder(t);
  const machines = join(folder, 'shop.mjs');
  await writeFile(machines, source);
  const restored = {
    clusterId: 'c',
    partitions: 1,
    time: new Date(0),
    versions: [],
    machines: ['workflows'],
  };
  const advice = singleText(restored, serveOptions('a', {}, { data: join(folder, 'then') }));
  const advised = Array.from(
    advice.matchAll(/ --(\w+) (\S+)/g),
    ([, name = '', value]) => [name, value] as const,
  );
  const listen = `127.0.0.1:${(await freePorts(1))[0]}`;
  const flags = { ...Object.fromEntries(advised), machines, listen, http: '127.0.0.1:0' };
  const server = await openServer(readServeOptions({ flags, environment: {} }), () => {});
  try {
    await using flows = openWorkflows(server.node);
    const id = await flows.start('order', 2);
    await assert.rejects(flows.result('order', id, { timeoutMs: 500 }), { code: 'WAIT_TIMEOUT' });
    assert.partialDeepStrictEqual(await flows.list(), [{ status: 'ready' }]);
  } finally {
    await server.close();
  }
});
