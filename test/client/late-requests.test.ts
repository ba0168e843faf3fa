// Every way to a real node dates its writes: a date that is hours off is refused, and corrected.
// Slow: it opens real nodes and sockets.

import assert from 'node:assert/strict';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { on, once } from 'node:events';
import { type IncomingMessage, request } from 'node:http';
import type { Socket } from 'node:net';
import { text } from 'node:stream/consumers';
import { type TestContext, test } from 'node:test';
import { WebSocket as RawWebSocket } from 'ws';
import { clientKeyPrefix } from '../../src/base/client-keys.ts';
import { postOnce } from '../../src/cli/remote/once.ts';
import type { Target } from '../../src/cli/remote/target.ts';
import { socketPath, socketProtocol } from '../../src/client/protocol/socket.ts';
import { packValue } from '../../src/client/protocol/values.ts';
import { createClient } from '../../src/client/with-recipes.ts';
import { RequestDates } from '../../src/http/request-dates.ts';
import { command, defineMachine, openNode, systemClock } from '../../src/index.ts';
import { recipeMachine } from '../../src/recipes/index.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';

const counter = defineMachine({
  initial: () => ({ count: 0 }),
  commands: { add: command({ public: true }, (state: { count: number }) => ++state.count) },
});

async function openCounter(t: TestContext, options: { sessionMs?: number } = {}) {
  const node = await openNode({
    ...options,
    data: temporaryDirectory(t),
    http: { listen: '127.0.0.1:0' },
    machines: { counter, recipes: recipeMachine },
    logger() {},
  });
  await node.waitForReady();
  let aheadMs = 0;
  Object.assign(node, { _timeMs: () => systemClock.wallMs() + aheadMs });
  const { mock } = t.mock.method(RequestDates.prototype, 'admit');
  return {
    url: node.http?.url ?? '',
    /** Makes the caller's clock wrong, as after a suspension of its host. */
    async checkCorrects(write: () => Promise<unknown>): Promise<void> {
      for (const hours of [3, -3]) {
        aheadMs = hours * 3_600_000;
        mock.resetCalls();
        await write();
        await write();
        const refusals = mock.calls.map(({ error }) => error !== undefined);
        assert.deepEqual(refusals, [true, false, false]);
      }
    },
    [Symbol.asyncDispose]: () => node.close(),
  };
}

test('commands and recipes are dated on a WebSocket', async (t) => {
  await using served = await openCounter(t);
  const client = createClient({ urls: [served.url] });
  t.after(() => client.close());
  const service = client.service<typeof counter>('counter');
  const { mock } = t.mock.method(WebSocket.prototype, 'send');
  await until(async () => (await service.add()) > 0 && mock.callCount() > 0);
  await served.checkCorrects(() => service.add());
  await served.checkCorrects(() => client.queue('mails').push('hello'));
});

test('the writes of the command line are dated', async (t) => {
  await using served = await openCounter(t);
  const target = { urls: [served.url], credentials: {} } as Target;
  const body = { service: 'counter', name: 'add' };
  await served.checkCorrects(() => postOnce(target, '/v1/call', { body, timeoutMs: 60_000 }));
});

test('a plain request with an old date has no effect, and one without a date is run', async (t) => {
  await using served = await openCounter(t);
  const add = (headers: Record<string, string>) =>
    fetch(`${served.url}/v1/services/counter/add`, { method: 'POST', headers });
  const old = await add({ 'idempotency-key': 'a', 'kommander-sent-ms': `${Date.now() - 420_000}` });
  assert.match(await old.text(), /SESSION_EXPIRED/);
  assert.equal(await (await add({ 'idempotency-key': 'b' })).json(), 1);
});

test('a node with a short sessionMs refuses a request that is older than its own memory', async (t) => {
  await using served = await openCounter(t, { sessionMs: 4_000 });
  const add = (key: string, agoMs: number) =>
    fetch(`${served.url}/v1/services/counter/add`, {
      method: 'POST',
      headers: { 'idempotency-key': key, 'kommander-sent-ms': `${Date.now() - agoMs}` },
    });
  assert.match(await (await add(`${clientKeyPrefix}late`, 6_000)).text(), /SESSION_EXPIRED/);
  assert.equal(await (await add(`${clientKeyPrefix}prompt`, 0)).json(), 1);
});

const settings = { sessionMs: 160_000 };
/** More than a quarter of `sessionMs`, and less than a socket may be idle. */
const lateMs = 41_000;

/** Returns a function that lets `lateMs` pass at once. */
function skippedTime(t: TestContext): () => void {
  let skippedMs = 0;
  t.mock.method(systemClock, 'monotonicMs', () => performance.now() + skippedMs);
  t.mock.method(systemClock, 'wallMs', () => Date.now() + skippedMs);
  return () => {
    skippedMs += lateMs;
  };
}

const addCall = { op: 'service', service: 'counter', name: 'add', input: packValue(undefined) };

test('a request whose head arrives in time is run after a slow body, on every route', async (t) => {
  const skip = skippedTime(t);
  const call = { kind: 'sequence.reserve', name: 'orders', count: 1 };
  for (const [path, body] of Object.entries({
    'services/counter/add': null,
    services: { ...addCall, idempotencyKey: 'a' },
    batch: [{ ...addCall, idempotencyKey: 'a' }],
    recipes: { op: 'recipe', call, idempotencyKey: 'a' },
    call: { service: 'counter', name: 'add', idempotencyKey: 'a' },
  })) {
    await using served = await openCounter(t, settings);
    const headers = {
      expect: '100-continue',
      'idempotency-key': 'a',
      'kommander-sent-ms': systemClock.wallMs(),
    };
    const sending = request(`${served.url}/v1/${path}`, { method: 'POST', headers });
    await once(sending, 'continue');
    skip();
    sending.end(JSON.stringify(body));
    const [answer] = (await once(sending, 'response')) as [IncomingMessage];
    const answered = await text(answer);
    assert.match(answered, /^1\n|"result":/, `${path}: ${answered}`);
  }
});

test('on a WebSocket, a request arrives with its first bytes', async (t) => {
  const skip = skippedTime(t);
  await using served = await openCounter(t, settings);
  let nodeEnd: Socket | undefined;
  const noteSocket = (message: unknown): void => {
    nodeEnd = (message as { socket: Socket }).socket;
  };
  subscribe('net.server.socket', noteSocket);
  t.after(() => unsubscribe('net.server.socket', noteSocket));
  const socket = new RawWebSocket(served.url + socketPath, socketProtocol, { autoPong: false });
  t.after(() => socket.terminate());
  await once(socket, 'message');
  let id = 0;
  /** @param between is called when the first part of the message has arrived */
  async function add(sentMs: number, between = (): void => {}): Promise<string> {
    const line = ['request', ++id, 'POST', '/v1/services', { 'kommander-sent-ms': `${sentMs}` }];
    const bytesRead = nodeEnd?.bytesRead;
    socket.send(`${JSON.stringify(line)}\n`, { fin: false });
    await until(() => nodeEnd?.bytesRead !== bytesRead);
    between();
    socket.send(JSON.stringify({ ...addCall, idempotencyKey: `key-${id}` }));
    for await (const [message] of on(socket, 'message'))
      if (String(message).startsWith('["answer"')) return String(message);
    return '';
  }
  assert.match(await add(systemClock.wallMs()), /"result":/);
  assert.match(await add(systemClock.wallMs(), skip), /"result":/);
  // The bytes of an earlier message, ping or pong are not those of the request.
  assert.match(await add(systemClock.wallMs() - lateMs), /SESSION_EXPIRED/);
  for (const name of ['ping', 'pong'] as const) {
    const bytesRead = nodeEnd?.bytesRead;
    socket[name]();
    await until(() => nodeEnd?.bytesRead !== bytesRead);
    skip();
    assert.match(await add(systemClock.wallMs() - lateMs), /SESSION_EXPIRED/);
  }
});
