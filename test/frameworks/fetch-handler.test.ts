// The port as a handler from `Request` to `Response`.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import process from 'node:process';
import { after, test } from 'node:test';
import { createServiceClient, createToken } from '../../src/client/with-recipes.ts';
import { ResponseStreams } from '../../src/http/response-streams.ts';
import { command, defineMachine, query, unchecked } from '../../src/index.ts';
import { streamedBody } from '../../src/net/http/request-body.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { fullToken, openPorts, type Ports } from '../http/services/support.ts';
import { until } from '../support/until.ts';

const keyed = { input: unchecked<string>(), key: (key: string) => key, public: true } as const;
const marks = defineMachine({
  initial: () => new Map<string, number>(),
  commands: { mark: command(keyed, (all, key) => void all.set(key, (all.get(key) ?? 0) + 1)) },
  queries: { count: query(keyed, (all, key) => all.get(key) ?? 0) },
});

const origin = 'https://shop.example';
const base = 'http://app.example/kommander';
const path = '/kommander';
const machines = { marks };
const guarded = await openPorts({
  machines,
  http: { path, tokens: [fullToken], origins: [origin] },
});
after(() => guarded.close());

function fetchOf({ nodes }: Ports) {
  return (url: string, init?: RequestInit) =>
    nodes[0]?.http?.fetch(new Request(url, init)) ?? assert.fail('the node has a port');
}
const ask = fetchOf(guarded);
const authorization = `Bearer ${fullToken}`;
const markUrl = `${base}/v1/services/marks/mark`;
const codeOf = async (response: Response) => ((await response.json()) as { code: string }).code;

test('a client calls and follows a service through the handler, with the keys of its token (slow)', async (t) => {
  const token = await createToken({
    signWith: fullToken,
    service: 'marks',
    read: ['a'],
    write: ['a'],
  });
  const client = createServiceClient({ urls: [base], token, fetch: ask });
  t.after(() => client.close());
  const service = client.service<typeof marks>('marks');
  const counts = service.count.live('a');
  assert.equal((await counts.next()).value, 0);
  await service.mark('a');
  assert.equal((await counts.next()).value, 1);
  await assert.rejects(service.mark('b'), { code: 'PERMISSION_DENIED' });
});

test('a request without a token is refused before its body is read', async () => {
  const body = new ReadableStream({ pull: () => assert.fail('it is read') }, { highWaterMark: 0 });
  const response = await ask(markUrl, { method: 'POST', body, duplex: 'half' });
  assert.equal(response.status, 401);
  assert.match(response.headers.get('www-authenticate') ?? '', /^Bearer/);
});

test('an endless body is refused at the limit of its route', async () => {
  const body = new ReadableStream({ pull: (stream) => stream.enqueue(new Uint8Array(65_536)) });
  const init = { method: 'POST', body, duplex: 'half', headers: { authorization } } as const;
  assert.equal(await codeOf(await ask(markUrl, init)), 'BODY_TOO_LARGE');
});

test('a body that breaks off or finds no room gives its bytes back', async () => {
  const bodyBudget = { bytes: 0, bytesMax: 10 };
  async function* failing(error: Error, length: number) {
    yield* [new Uint8Array(length), new Uint8Array(length)];
    throw error;
  }
  for (const [code, error, length] of [
    ['ABORTED', new Error('gone'), 1],
    ['BODY_TOO_LARGE', Object.assign(new Error('too large'), { status: 413 }), 1],
    ['QUEUE_FULL', new Error('gone'), 6],
  ] as const) {
    const body = ReadableStream.from(failing(error, length));
    await assert.rejects(streamedBody(body, { bytesMax: 100, bodyBudget }), { code });
    assert.equal(bodyBudget.bytes, 0);
  }
});

test('what is no request, or has been read, is answered with advice', async () => {
  const { fetch } = guarded.nodes[0]?.http ?? assert.fail();
  const request = new Request(markUrl, { method: 'POST', body: '"a"', headers: { authorization } });
  assert.match(await (await fetch({ request } as never)).text(), /takes a standard Request/);
  await request.text();
  assert.match(await (await fetch(request)).text(), /has read the body/);
});

test('only the listed origins get a preflight', async () => {
  const allowed = async (from: string) =>
    (await ask(markUrl, { method: 'OPTIONS', headers: { origin: from } })).headers.get(
      'access-control-allow-origin',
    );
  assert.deepEqual([await allowed(origin), await allowed('https://other.example')], [origin, null]);
});

test('without tokens the handler needs insecure, and then still refuses foreign pages', async (t) => {
  const local = await openPorts({ machines, http: { path, listen: '127.0.0.1:0' } });
  const open = await openPorts({ machines, http: { path, insecure: true } });
  t.after(() => Promise.all([local.close(), open.close()]));
  const post = (ports: Ports, headers = {}) =>
    fetchOf(ports)(markUrl, { method: 'POST', body: '"a"', headers });
  assert.match(await (await post(local)).text(), /PERMISSION_DENIED.*give http\.tokens/);
  assert.equal((await post(open, { origin: 'http://app.example' })).status, 200);
  assert.equal((await post(open, { origin })).status, 403);
  await open.close();
  assert.equal(await codeOf(await post(open)), 'SERVER_CLOSING');
});

test('the dashboard lies below the path, at an address that no framework redirects (slow)', async () => {
  const address = new URL((await ask(base)).headers.get('location') ?? '', base).href;
  assert.equal(address, `${base}/index.html`);
  assert.match(await (await ask(address)).text(), /dashboard\/main\.js/);
  assert.equal((await ask(`${base}/dashboard/main.js`)).status, 200);
});

test('no answer is compressed, since a framework may drop the header that says so', async () => {
  const headers = { authorization, 'accept-encoding': 'gzip' };
  assert.match(await (await ask(`${base}/v1/cluster`, { headers })).text(), /"partitions"/);
});

function endlessStream(stalledMs = 600_000) {
  const streams = new ResponseStreams(systemClock, stalledMs);
  const clientGone = new AbortController();
  const made = { count: 0, isFreed: false };
  async function* source() {
    try {
      for (;;) yield new Uint8Array([++made.count]);
    } finally {
      made.isFreed = true;
    }
  }
  return { streams, made, ...streams.begin(source(), { clientGone, isEndless: false }) };
}

test('a source is read as fast as its caller takes it, and freed when the caller goes', async () => {
  const { body, sent, made } = endlessStream();
  const reader = body.getReader();
  for (let count = 1; count <= 5; count++) assert.equal((await reader.read()).value?.[0], count);
  await new Promise(setImmediate);
  assert.equal(made.count, 6);
  await reader.cancel();
  await sent;
  assert.ok(made.isFreed);
});

test('an answer that nobody takes, or whose port closes, is broken off and not ended', async () => {
  const [stalled, closed] = [endlessStream(1), endlessStream()];
  closed.streams.close();
  for (const { body, made } of [stalled, closed]) {
    await until(() => made.isFreed);
    await assert.rejects(body.getReader().read());
  }
});

test('a signal ends the streams of events, and the process unless it listens itself (slow)', async () => {
  const program = `
    import { openNode, defineMachine, query } from '${new URL('../../src/index.ts', import.meta.url).href}';
    import { memoryWal } from '${new URL('../../src/wal/memory.ts', import.meta.url).href}';
    import { tmpdir } from 'node:os';
    const queries = { one: query({ public: true }, () => 1) };
    const machines = { a: defineMachine({ initial: () => ({}), commands: {}, queries }) };
    const node = await openNode({ data: tmpdir(), wal: memoryWal(), machines, http: { insecure: true } });
    const follow = () => node.http.fetch(new Request('http://localhost/v1/services/stream', { method: 'POST', body: '{"add":[]}' }));
    if (process.argv[1] === 'listens') process.on('SIGTERM', () => {});
    const first = await follow();
    process.kill(process.pid, 'SIGTERM');
    await first.text();
    const second = await follow();
    await new Promise((resolve) => setTimeout(resolve, 100));
    console.log(first.status, second.status, second.headers.get('connection'));
    await node.close();`;
  async function run(word: string) {
    const child = spawn(process.execPath, ['--input-type=module', '--eval', program, word]);
    const [output, ending] = await Promise.all([child.stdout.toArray(), once(child, 'exit')]);
    return [output.join(''), ...(ending as unknown[])];
  }
  assert.deepEqual(await run('listens'), ['200 503 close\n', 0, null]);
  assert.deepEqual(await run('plain'), ['', null, 'SIGTERM']);
});
