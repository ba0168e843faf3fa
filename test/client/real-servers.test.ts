// `kommander/client` with real servers: in Node.js while answers are lost and the leader is killed,
// and in a browser. The browser loads the built package: `npm test` builds first.
// Slow: it waits for real time-outs, and starts a browser.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { createServer, type RequestListener, request } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { pipeline } from 'node:stream';
import { json } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import { createClient } from '../../src/client/with-recipes.ts';
import { serveProcess } from '../support/node-process.ts';
import { root } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { allReady } from '../support/ready.ts';
import { RealNodes, singleServer } from '../support/real-nodes.ts';
import { skipWithout } from '../support/registry-servers.ts';
import { sized } from '../support/test-size.ts';
import { until } from '../support/until.ts';

const token = 'the-token-of-the-test';

async function listening(t: TestContext, listener: RequestListener): Promise<string> {
  const server = createServer(listener).listen(0, '127.0.0.1');
  t.after(() => server.close().closeAllConnections());
  await once(server, 'listening');
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

/** A proxy that hangs up instead of passing on the answer to a write, where `isLost` says so. */
function lossy(t: TestContext, url: string, isLost: () => boolean): Promise<string> {
  return listening(t, (asked, response) => {
    const { method, headers } = asked;
    const passed = request(url + asked.url, { method, headers }, (answer) => {
      if (method !== 'GET' && method !== 'OPTIONS' && isLost()) response.destroy();
      if (response.destroyed) answer.resume();
      else pipeline(answer, response.writeHead(answer.statusCode ?? 0, answer.headers), () => {});
    });
    asked.pipe(passed.on('error', () => response.destroy()));
  });
}

test('any key and value is written, read, listed, watched and deleted, though every first answer is lost', async (t) => {
  const url = await singleServer(t, { httpToken: token });
  let count = 0;
  const proxy = await lossy(t, url, () => count++ % 2 === 0);
  const client = createClient({ urls: [proxy, proxy], token });
  const keys = ['.', '..', 'a/../b', '//', '%2e', '\\', '+ %&=#?', '\0\n\u2028', '\uFEFF🦊'].sort();
  const events = client.watch();
  assert.equal((await events.next()).value?.type, 'ready');
  for (const key of keys) {
    const { index, repeated } = await client.put(key, key, {
      ifIndex: 0,
      idempotencyKey: `"\\ ${count}`,
    });
    const found = await client.get(key);
    assert.deepEqual([found?.text(), found?.index, repeated], [key, index, true]);
  }
  const listed: string[] = [];
  for await (const { key } of client.list()) listed.push(key);
  assert.deepEqual(listed, keys);
  await assert.rejects(client.put('.', '', { ifIndex: 0 }), {
    code: 'CONDITION_FAILED',
    mayHaveCommitted: false,
  });
  assert.equal((await client.delete('..'))?.repeated, true);
  assert.deepEqual([await client.delete('..'), await client.get('..')], [undefined, undefined]);
  await client.put('bytes', Uint8Array.of(0, 255));
  const expected = [...keys.map((key) => `${key}=${Buffer.from(key).join()}`), '..', 'bytes=0,255'];
  const seen: string[] = [];
  for await (const event of events) {
    if (event.type === 'put') seen.push(`${event.key}=${event.value.join()}`);
    if (event.type === 'delete') seen.push(event.key);
    if (seen.length === expected.length) break;
  }
  assert.deepEqual(seen.sort(), expected.sort());
  await assert.rejects(createClient({ urls: [url] }).status(), { code: 'NOT_AUTHENTICATED' });
});

test('a group whose answer or request is lost before a split takes effect once', async (t) => {
  const url = await singleServer(t, { partitions: 1 });
  let loss: 'answer' | 'request' | undefined;
  const client = createClient({
    urls: [url],
    batch: true,
    async fetch(target, init) {
      const isGroup = Buffer.from((init.body ?? '') as string).includes('"group"');
      const lost = isGroup ? loss : undefined;
      if (lost === undefined) return await fetch(target, init);
      loss = undefined;
      if (lost === 'answer') await (await fetch(target, init)).text();
      await fetch(`${url}/v1/partitions/1/split`, { method: 'POST', body: '{}' });
      throw new TypeError('the connection broke');
    },
  });
  const keys = Array.from({ length: 32 }, (_, at) => `key-${at}`);
  for (const lost of ['answer', 'request'] as const) {
    const before = await Promise.all(keys.map((key) => client.put(key, 'old')));
    loss = lost;
    // A second effect would fail the condition.
    const puts = keys.map((key, at) => client.put(key, lost, { ifIndex: before[at]?.index ?? 0 }));
    const refused = assert.rejects(client.put('key-0', '', { ifIndex: 0 }), {
      code: 'CONDITION_FAILED',
    });
    const written = await Promise.all(puts);
    await refused;
    assert.deepEqual(
      new Set(written.map(({ repeated }) => repeated)),
      new Set([lost === 'answer']),
    );
    for (const [at, key] of keys.entries()) {
      const found = await client.get(key);
      assert.deepEqual([found?.text(), found?.index], [lost, written[at]?.index]);
    }
    assert.equal(loss, undefined);
  }
});

test('calls keep their connections, and a refused one is known to have sent nothing', async (t) => {
  const sockets = new Set<unknown>();
  const url = await listening(t, ({ socket }, response) => {
    sockets.add(socket);
    response.end('{"index":2}');
  });
  const client = createClient({ urls: [url] });
  for (let count = 0; count < 10; count++) await client.delete('k');
  assert.ok(sockets.size <= 2, `${sockets.size} connections`);

  const end = new AbortController();
  const unheard = createClient({
    urls: [`http://127.0.0.1:${(await freePorts(1))[0]}`],
    fetch: (...call) => fetch(...call).finally(() => end.abort()),
  });
  await assert.rejects(unheard.delete('k', { signal: end.signal }), { mayHaveCommitted: false });
});

test('in Node.js calls take the dispatcher of `fetch`, unless the program has replaced `fetch`', async (t) => {
  const seen: unknown[] = [];
  const end = new AbortController();
  const hungUp = Promise.withResolvers<void>();
  const url = await listening(t, ({ headers, url: target = '' }, response) => {
    seen.push(`${target.split('?')[0]} ${headers['sec-fetch-mode'] ? 'fetch' : 'direct'}`);
    if (target.includes('silent')) end.abort(response.once('close', hungUp.resolve));
    else response.setHeader('Idempotent-Replayed', 'true').end('{"index":2}');
  });
  await fetch(url);
  const client = createClient({ urls: [`${url}/base`] });
  assert.equal((await client.delete('k'))?.repeated, true);
  await assert.rejects(client.delete('silent', { signal: end.signal }), { code: 'ABORTED' });
  await hungUp.promise;
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const unheard = createClient({
    urls: [`http://127.0.0.1:${(await freePorts(1))[0]}`],
    timeoutMs: 1,
  });
  await assert.rejects(unheard.delete('k'), { message: /ECONNREFUSED/, mayHaveCommitted: false });
  t.mock.timers.reset();
  t.mock.method(globalThis, 'fetch');
  await client.delete('k');
  assert.deepEqual(seen.slice(1), [
    '/base/v1/kv/k direct',
    '/base/v1/kv/silent direct',
    '/base/v1/kv/k fetch',
  ]);
});

test('every write takes effect once and is watched once, while answers are lost, the partition splits and the leader is killed', async (t) => {
  const [http = '', ...endpoints] = (await freePorts(4)).map((port) => `127.0.0.1:${port}`);
  const members = endpoints.map((endpoint, at) => `${'abc'[at]}=${endpoint}`).join();
  const flags = { members, wal: 'memory', partitions: '1' };
  const written = Object.entries(flags).map(([name, value]) => `--${name}=${value}`);
  const entry = path.join(root, 'dist/server/main.js');
  const a = serveProcess('a', http, [...written, '--stop-with-parent'], { entry });
  t.after(() => a.child.kill('SIGKILL'));
  await using servers = new RealNodes();
  const others = await Promise.all(
    ['b', 'c'].map((id) => servers.serveFlags(id, { ...flags, http: '127.0.0.1:0' })),
  );
  await allReady([a]);
  const change = async (what: string, body: string): Promise<boolean> =>
    (await fetch(`${a.url}/v1/partitions/1/${what}`, { method: 'POST', body })).ok;
  await until('a leads', () => change('transfer', '{"to":"a"}'));
  let answerCount = 0;
  const urls = await Promise.all(
    [a, ...others].map(({ url }) => lossy(t, url, () => ++answerCount % 4 === 0)),
  );
  const client = createClient({ urls, timeoutMs: 120_000 });
  const events = client.watch();
  await events.next();

  const acknowledged: string[] = [];
  let repeatedCount = 0;
  async function writeDuring(trouble: () => Promise<unknown>): Promise<void> {
    const writers = ['v', 'w', 'x', 'y'].map(async (key) => {
      for (let at = 0; at < sized(8, 500); at++) {
        if (key === 'v' && at === 2) await trouble();
        const { index, repeated } = await client.put(key, `${at}`);
        acknowledged.push(`${key}=${at}@${index}`);
        if (repeated) repeatedCount += 1;
      }
    });
    await Promise.all(writers);
  }
  await writeDuring(() => until('it splits', () => change('split', '')));
  await writeDuring(() => a.end('SIGKILL'));
  assert.ok(repeatedCount > 0);

  const seen: string[] = [];
  for await (const event of events) {
    if (event.type === 'put') seen.push(`${event.key}=${event.text()}@${event.index}`);
    if (seen.length === acknowledged.length) break;
  }
  const byKey = (one: string, other: string): number => one.charCodeAt(0) - other.charCodeAt(0);
  assert.deepEqual(seen.sort(byKey), acknowledged.sort(byKey));
});

/** What the client imports, by the path under which the page gets it. */
const packageFiles: Readonly<Record<string, string>> = {
  '/valibot.js': '../node_modules/valibot/dist/index.min.mjs',
  '/croner.js': '../node_modules/croner/dist/croner.js',
};

/** The import map comes late, because the client of keys must load without one. */
const pageOf = (open: string, closed: string): string => `<script type="module">
  const seen = [];
  try {
    const { createClient } = await import('/client/index.js');
    const client = createClient({ urls: ['${open}'], token: '${token}' });
    const { index, repeated } = await client.put('..', '🦊', { ifIndex: 0 });
    seen.push(repeated, (await client.get('..')).text(), (await client.list().next()).value.key);
    seen.push((await Promise.all([client.get('..'), client.get('none')])).map((each) => each?.text()).join());
    for await (const { type } of client.watch({ list: true })) {
      if (type !== 'progress') seen.push(type);
      if (type === 'ready') await client.delete('..', { ifIndex: index });
      if (type === 'delete') break;
    }
    const textContent = '{ "imports": { "valibot": "/valibot.js", "croner": "/croner.js" } }';
    document.head.append(Object.assign(document.createElement('script'), { type: 'importmap', textContent }));
    const full = (await import('/client/with-recipes.js')).createClient({ urls: ['${open}'], token: '${token}' });
    seen.push(await full.lock('l').run(() => full.sequence('s').next()));
    seen.push(await createClient({ urls: ['${open}'] }).status().catch(({ code }) => code));
    seen.push(await fetch('${closed}/v1/status').then(() => 'shown', () => 'hidden'));
  } catch (error) {
    seen.push(error.stack);
  }
  await fetch('/', { method: 'POST', body: JSON.stringify(seen) });
</script>`;

const browserFlags = [
  ...['--headless', '--disable-gpu', '--disable-quic', '--no-first-run', '--no-proxy-server'],
  ...['--disable-background-networking', '--disable-component-update', '--disable-sync'],
  '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1',
  ...(process.getuid?.() === 0 ? ['--no-sandbox'] : []),
];

test('the client runs in a browser, on the pages of a named origin', {
  skip: skipWithout('chromium'),
}, async (t) => {
  const report = Promise.withResolvers<unknown>();
  const origin = await listening(t, (asked, response) => {
    if (asked.method === 'POST') return report.resolve(json(asked));
    const file = /^(?:\/[\w-]+)+\.js$/.exec(asked.url ?? '')?.[0];
    response.setHeader('content-type', `text/${file ? 'javascript' : 'html'}; charset=utf-8`);
    if (file)
      readFile(path.join(root, 'dist', packageFiles[file] ?? file)).then(
        (text) => response.end(text),
        report.reject,
      );
    else response.end(page);
  });
  let count = 0;
  const url = await singleServer(t, { httpToken: token, httpOrigins: [origin] });
  const page = pageOf(await lossy(t, url, () => count++ < 2), await singleServer(t));
  const profile = await mkdtemp(path.join(tmpdir(), 'kommander-browser-'));
  const browser = spawn('chromium', [...browserFlags, `--user-data-dir=${profile}`, origin], {
    stdio: 'ignore',
  });
  const ended = once(browser, 'exit').then(([code]) => `the browser ended with ${code}`);
  t.after(async () => {
    browser.kill();
    await ended;
    await rm(profile, { recursive: true, force: true, maxRetries: 10 });
  });
  assert.deepEqual(await Promise.race([report.promise, ended]), [
    ...[
      true,
      '🦊',
      '..',
      '🦊,',
      'reset',
      'put',
      'ready',
      'delete',
      1,
      'NOT_AUTHENTICATED',
      'hidden',
    ],
  ]);
});
