// The option `http` of `openNode`: a program's node answers the command line, the probes and the
// dashboard, at a port of its own or inside the program's server.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import type { Server } from 'node:http';
import { createRequire } from 'node:module';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { createClient } from '../../src/client/with-recipes.ts';
import { type KommanderNode, openNode, type StartOptions, systemClock } from '../../src/index.ts';
import { recipeMachine } from '../../src/recipes/index.ts';
import { memoryNetwork } from '../../src/transport/memory.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { runCommand } from '../support/command-line.ts';
import { freePorts } from '../support/ports.ts';
import { isReady } from '../support/ready.ts';
import { shows } from '../support/sqlite-shows.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { expectWarnings } from '../support/warnings.ts';

const token = 'a-token-of-the-operator';
const headers = { authorization: `Bearer ${token}` };
const listen = '127.0.0.1:0';

async function open(t: TestContext, options: Partial<StartOptions>): Promise<KommanderNode> {
  const opened: KommanderNode[] = [];
  // Hooks run in order, and the node must be closed before its directory is removed.
  t.after(() => opened[0]?.close());
  const data = temporaryDirectory(t);
  const node = await openNode({ data, machines: { shows }, tickMs: 10, logger() {}, ...options });
  opened.push(node);
  return node;
}

for (const worker of [false, true]) {
  const name = `the commands of operators reach a node with services (worker: ${worker})`;
  test(worker ? `${name} (slow)` : name, async (t) => {
    expectWarnings(t, 'http-callers-refused');
    const machines = { shows, recipes: recipeMachine };
    const node = await open(t, { machines, worker, http: { listen, tokens: [token] } });
    const url = node.http?.url ?? '';
    await node.service(shows).open('hamlet');
    await until(() => isReady(url));
    async function printed(...words: string[]): Promise<string> {
      const { code, stdout, stderr } = await runCommand([...words, '--url', url], {
        KOMMANDER_HTTP_TOKEN: token,
      });
      assert.equal(code, 0, stderr);
      return stdout;
    }
    const id = node.partitionOf('hamlet', shows);
    assert.match(await printed('partitions', 'split', `${id}`), /hashes 0-2147483647, on local/);
    assert.match(await printed('partitions'), /2147483648-4294967295 +shows +\d+ +local/);
    const explained = await printed('explain', '--service', 'shows', '--for-key', 'hamlet');
    assert.match(explained, new RegExp(`^Partition ${node.partitionOf('hamlet', shows)}\\b`, 'm'));
    assert.match(await printed('status'), /^node local is running/);
    assert.match(await printed('members'), /local/);
    await printed('verify');
    await assert.rejects(createClient({ urls: [url], token }).get('key'), /no key-value store/);
    assert.equal(
      await createClient({ urls: [url], token })
        .sequence('tickets')
        .next(),
      1,
    );

    assert.equal((await fetch(`${url}/metrics`)).status, 401);
    assert.match(await (await fetch(`${url}/metrics`, { headers })).text(), /^kommander_/m);
    assert.match(await (await fetch(url)).text(), /<title>/);
    const log = await fetch(`${url}/v1/partitions/0/log?from=1&end=2`, { headers });
    assert.equal(log.headers.get('kommander-last-index'), '1');
    assert.ok((await log.bytes()).byteLength > 0);

    const [backup, data] = [join(temporaryDirectory(t), 'backup'), temporaryDirectory(t)];
    await printed('backup', '--out', backup);
    const place = ['--node-id', 'a', '--members', 'a=127.0.0.1:8001', '--data', data];
    const { stdout } = await runCommand(['restore', '--from', backup, ...place]);
    assert.match(stdout, /your program,\nwhich has recipes, shows in the option machines/);

    await node.close();
    await assert.rejects(fetch(`${url}/healthz`));
  });
}

interface Express {
  use(...given: unknown[]): Express;
  listen(port: number, host: string): Server;
}

/** The package has no types. */
const loadExpress = () =>
  createRequire(import.meta.url)('express') as (() => Express) & { json(): unknown };

/** Each mounts the handler below /kommander, as the manual shows it. */
const frameworks: Record<string, (node: KommanderNode) => Promise<Server>> = {
  async express({ http }) {
    return loadExpress()()
      .use('/kommander', http?.handler)
      .use(loadExpress().json())
      .listen(0, '127.0.0.1');
  },
  async fastify({ http }) {
    const app = (await import('fastify')).fastify();
    app.addHook('onRequest', async (request, reply) => {
      if (request.url.startsWith('/kommander'))
        await http?.handler(request.raw, reply.hijack().raw);
    });
    await app.listen({ port: 0, host: '127.0.0.1' });
    return app.server;
  },
  async hono({ http }) {
    const { Hono } = await import('hono');
    const { serve } = await import('@hono/node-server');
    const { RESPONSE_ALREADY_SENT } = await import('@hono/node-server/utils/response');
    const app = new Hono<{ Bindings: import('@hono/node-server').HttpBindings }>();
    app.all('/kommander/*', async ({ env }) => {
      await http?.handler(env.incoming, env.outgoing);
      return RESPONSE_ALREADY_SENT;
    });
    const options = { port: 0, hostname: '127.0.0.1', overrideGlobalObjects: false };
    return serve({ fetch: app.fetch, ...options }) as Server;
  },
};

async function urlOf(t: TestContext, server: Server): Promise<string> {
  t.after(() => server.close().closeAllConnections());
  if (!server.listening) await once(server, 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}/kommander`;
}

for (const [name, mount] of Object.entries(frameworks)) {
  test(`the handler serves the port below a path of ${name} (slow)`, async (t) => {
    expectWarnings(t, 'http-callers-refused');
    const machines = { recipes: recipeMachine };
    const node = await open(t, { machines, http: { path: '/kommander', tokens: [token] } });
    assert.equal(node.http?.url, undefined);
    const url = await urlOf(t, await mount(node));
    assert.equal(
      await createClient({ urls: [url], token })
        .sequence('tickets')
        .next(),
      1,
    );
    const status = await runCommand(['status', '--url', url], { KOMMANDER_HTTP_TOKEN: token });
    assert.match(status.stdout, /^node local is running/, status.stderr);
    assert.equal((await fetch(`${url}/v1/status`)).status, 401);
    assert.equal((await fetch(url)).url, `${url}/`);
    assert.equal((await fetch(`${url}/dashboard/main.js`)).status, 200);
    await node.close();
    assert.equal((await fetch(`${url}/v1/status`, { headers })).status, 503);
  });
}

test('a request whose body a parser has taken is refused, and does not hang (slow)', async (t) => {
  const { http } = await open(t, { http: { insecure: true } });
  const app = loadExpress()().use(loadExpress().json()).use('/kommander', http?.handler);
  const url = await urlOf(t, app.listen(0, '127.0.0.1'));
  const json = { 'content-type': 'application/json' };
  const answer = await fetch(`${url}/v1/balance`, { method: 'POST', headers: json, body: '{}' });
  assert.equal(answer.status, 400);
  assert.match(await answer.text(), /mount the handler before any parser/);
});

test('mistakes in the options of the port and of splits are refused in their own words', async (t) => {
  const cases: [object, RegExp][] = [
    [{ http: ':7101' }, /http .*an object, such as/],
    [{ http: { listen: 7101 } }, /http\.listen .*an address/],
    [{ http: { listen: ':7101' } }, /other hosts can reach .* give http\.tokens/],
    [{ http: {} }, /may reach the handler/],
    [{ http: { listen, token } }, /http\.token .*tokens/],
    [{ http: { listen, tokens: [undefined] } }, /none of them undefined/],
    [{ http: { listen, tokens: ['short'] } }, /http\.tokens: line 1 is not a token/],
    [{ http: { listen, tokens: [] } }, /it has no token/],
    [{ http: { listen, origins: ['*'] } }, /origins without a path/],
    [{ http: { tls: {}, insecure: true } }, /no effect without http\.listen/],
    [{ splitBytes: 65_536, machines: { recipes: recipeMachine } }, /no service .* can be split/],
    [{ partitionsMin: 2 }, /no effect without splitBytes/],
  ];
  const adapters = { wal: memoryWal(), transport: memoryNetwork().transport() };
  for (const [options, message] of cases)
    await assert.rejects(open(t, { ...adapters, ...options }), { code: 'INVALID_OPTION', message });
});

test('a node that cannot be opened leaves its port free', async (t) => {
  const first = await open(t, { http: { listen } });
  const http = { listen: new URL(first.http?.url ?? '').host };
  await assert.rejects(open(t, { http }), { code: 'TRANSPORT_FAILED' });
  await first.close();
  await assert.rejects(open(t, { http, tickMs: -1 }), { code: 'INVALID_OPTION' });
  await assert.rejects(open(t, { http, holdVersions: { other: 1 } }), { code: 'INVALID_OPTION' });
  assert.equal((await open(t, { http })).http?.url, first.http?.url);
});

test('calls wait while a lone node listens for a former cluster, and probes do not', async (t) => {
  const [port] = await freePorts(1);
  const url = `http://127.0.0.1:${port}`;
  const listening = Promise.withResolvers<void>();
  const probed = Promise.withResolvers<void>();
  const opening = open(t, {
    listen: 'a:1',
    transport: Object.assign(memoryNetwork().transport(), { _reconnectMs: 0 }),
    http: { listen: `127.0.0.1:${port}` },
    logger({ name }) {
      if (name === 'listening-for-former-cluster') listening.resolve();
    },
    // The node listens until the probes are done, however slow the host is.
    clock: {
      ...systemClock,
      setTimer: (ms, fire) => systemClock.setTimer(ms, () => void probed.promise.then(fire)),
    },
  });
  await listening.promise;
  const call = fetch(`${url}/v1/status`);
  const readiness = await fetch(`${url}/readyz`);
  const { stdout } = await runCommand(['explain', '--url', url]);
  probed.resolve();
  await opening;
  assert.equal(readiness.status, 503);
  assert.match(stdout, /listens for a former cluster/);
  assert.equal((await call).status, 200);
});
