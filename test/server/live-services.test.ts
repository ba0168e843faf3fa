// A registry of live services from programs that run no node, with real processes: the client,
// plain HTTP and `kommander keep`, through a killed leader.
// Slow: it waits for real leases to end.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { fieldsIn } from '../../src/client/protocol/answers.ts';
import { createClient } from '../../src/client/with-recipes.ts';
import { entryFile, runCommand } from '../support/command-line.ts';
import { openProcesses } from '../support/node-process.ts';
import { singleServer } from '../support/real-nodes.ts';
import { until } from '../support/until.ts';

test('a registry keeps the live services through a killed leader, and drops the silent one', async (t) => {
  const nodes = await openProcesses(t);
  const client = createClient({ urls: nodes.map(({ url }) => url) });
  const watch = client.watch({ prefix: 'services/' });
  await watch.next();
  const lease = await client.lease({ ttlMs: 12_000 });
  t.after(() => lease.revoke({ timeoutMs: 1 }).catch(() => {}));
  const live = 'abcdef'.split('').map((name) => `services/${name}`);
  await Promise.all(live.map((key) => client.put(key, 'here', { lease: lease.id })));

  const asked = await fetch(`${nodes[0]?.url}/v1/leases/${lease.id}`);
  const leader = nodes.find(({ nodeId }) => nodeId === asked.headers.get('kommander-leader'));
  const url = nodes.find((node) => node !== leader)?.url;
  const ask = async (method: string, path: string) =>
    (await (await fetch(url + path, { method })).json()) as { lease: string; expiresAt: number };
  const silent = await ask('POST', '/v1/leases?ttl-ms=3000');
  await client.put('services/silent', 'here', { lease: silent.lease });
  await (leader ?? assert.fail('the lease has a leader')).end('SIGKILL');
  const killedMs = Date.now();

  for await (const event of watch) {
    if (event.type !== 'delete') continue;
    assert.deepEqual([event.key, event.expired], ['services/silent', true]);
    assert.ok(Date.now() >= silent.expiresAt);
    break;
  }
  await until('the lease is renewed by another leader', async () => {
    return (await ask('GET', `/v1/leases/${lease.id}`)).expiresAt > killedMs + lease.ttlMs;
  });
  assert.equal(lease.signal.aborted, false);
  for (const key of live) assert.equal((await client.get(key))?.leased, true);
  await lease.revoke();
  assert.equal((await client.list({ prefix: 'services/' }).next()).done, true);
});

test('keep writes its key again after a lost lease, and deletes it at its end', async (t) => {
  const url = await singleServer(t, { partitions: 2 });
  const watch = createClient({ urls: [url] }).watch();
  t.after(() => watch.return());
  await watch.next();
  const nextChange = async (): Promise<string> => {
    const { value: event } = await watch.next();
    if (event?.type === 'put') return 'put';
    return event?.type === 'delete' ? (event.expired ? 'expiry' : 'delete') : await nextChange();
  };
  const words = ['keep', 'k', 'v', '--ttl', '2s', '--url', url, '--output', 'json'];
  const keeper = spawn(process.execPath, [entryFile, ...words]);
  t.after(() => keeper.kill('SIGKILL'));
  const errors = text(keeper.stderr);
  assert.equal(fieldsIn(String((await once(keeper.stdout, 'data'))[0])).key, 'k');
  keeper.kill('SIGSTOP');
  assert.deepEqual([await nextChange(), await nextChange()], ['put', 'expiry']);
  keeper.kill('SIGCONT');
  assert.equal(await nextChange(), 'put');
  keeper.kill('SIGTERM');
  assert.deepEqual(await once(keeper, 'exit'), [0, null]);
  assert.match(await nextChange(), /delete|expiry/);
  assert.match(await errors, /the lease is lost/);

  const { code } = await runCommand(['keep', 'k', 'v', '--url', url, '--', 'sh', '-c', 'exit 7']);
  assert.deepEqual([code, await nextChange(), await nextChange()], [7, 'put', 'delete']);
});

test('the commands of a lease work with its id, and name what is not valid', async (t) => {
  const env = { KOMMANDER_URL: await singleServer(t, { partitions: 1 }) };
  const run = (line: string) => runCommand(line.split(' '), env);
  const json = async (line: string) => fieldsIn((await run(`${line} --output json`)).stdout);
  const lease = (await run('lease grant --ttl 1m')).stdout.trim();
  await run(`put held v --lease ${lease}`);
  await run('put timed v --ttl 1h');
  assert.equal((await json('get held')).leased, true);
  assert.ok(Number((await json('get timed')).expiresAt) > Date.now());
  for (const name of ['renew', 'show'])
    assert.equal((await json(`lease ${name} ${lease}`)).ttlMs, 60_000);
  assert.equal((await json(`lease revoke ${lease}`)).lease, lease);
  const { stdout } = await run('watch held --from 0 --count 2');
  assert.match(stdout, /"type":"delete","key":"held","index":\d+,"expired":true/);
  for (const [line, error] of [
    ['put k v --ttl 0', /--ttl: "0" is not valid/],
    ['put k v --lease 7', /--lease: "7" is not valid/],
    [`put k v --ttl 1s --lease ${lease}`, /cannot be used with/],
    ['keep k v --ttl 10ms', /from 1s to 24h/],
    [`lease renew ${lease}`, /the lease has ended/],
  ] as const)
    assert.match((await run(line)).stderr, error);
});
