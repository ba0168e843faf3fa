// Who may ask the HTTP API: nobody without a token where one is asked for, and nobody from outside
// where none is.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import type { HttpLimits } from '../../../src/http/limits.ts';
import type { ObservedEvent } from '../../../src/ports/observer.ts';
import type { ServerApi } from '../../../src/server/api.ts';
import { type FakeService, fakeService, openFakeApi } from '../fake-node.ts';
import { assertError, rawClient } from './support.ts';

const token = 'a-token-of-the-test';

interface Fixture {
  readonly url: string;
  readonly api: ServerApi;
  readonly service: FakeService;
  readonly events: ObservedEvent[];
}

async function openGuarded(t: TestContext, limits: Partial<HttpLimits> = {}): Promise<Fixture> {
  const events: ObservedEvent[] = [];
  const observer = (event: ObservedEvent): void => void events.push(event);
  const options = { listen: '127.0.0.1:0', observer, limits, tokens: { token } };
  const api = await openFakeApi(options);
  t.after(() => api.close());
  const service = fakeService();
  api.attach(service);
  return { url: `http://${api.endpoint}`, api, service, events };
}

test('with the token everything is answered, and without it only the health checks', async (t) => {
  const { url, service, events } = await openGuarded(t);
  const authorization = `Bearer ${token}`;
  const written = await fetch(`${url}/v1/kv/k`, {
    method: 'PUT',
    body: 'v',
    headers: { authorization },
  });
  assert.equal(written.status, 200);
  const callCount = service.calls.length;
  const requests: [string, string][] = [
    ...[['GET', '/v1/kv/k'] as [string, string], ['PUT', '/v1/kv/k'] as [string, string]],
    ...[['GET', '/v1/status'] as [string, string], ['POST', '/v1/backup'] as [string, string]],
    ...[['GET', '/nowhere'] as [string, string], ['GET', '/healthz/'] as [string, string]],
  ];
  for (const [method, path] of requests) {
    const refused = await fetch(url + path, { method });
    assert.equal(refused.headers.get('www-authenticate'), 'Bearer realm="kommander"');
    const body = await assertError(refused, 401, 'NOT_AUTHENTICATED');
    assert.equal(body.details.reason, 'no-token');
  }
  assert.equal(service.calls.length, callCount, 'the node hears nothing of it');
  for (const path of ['/healthz', '/readyz']) assert.equal((await fetch(url + path)).status, 200);
  assert.equal(events.length, 1, 'one address, one report');
  assert.equal(events[0]?.name, 'http-callers-refused');
});

test('a wrong token is refused, however near, and appears nowhere', async (t) => {
  const { url, events } = await openGuarded(t);
  const wrong = [token.slice(0, -1), `${token}x`, `x${token}`, token.toUpperCase(), 'x'];
  for (const each of wrong) {
    const headers = { authorization: `Bearer ${each}` };
    const refused = await fetch(`${url}/v1/status`, { headers });
    assert.match(refused.headers.get('www-authenticate') ?? '', /error="invalid_token"/);
    const body = await assertError(refused, 401, 'NOT_AUTHENTICATED');
    assert.equal(body.details.reason, 'wrong-token');
    assert.ok(!JSON.stringify([body, events]).includes(each) || each === 'x');
  }
  for (const authorization of [token, `Basic ${token}`, `Bearer ${token} ${token}`, 'Bearer']) {
    const refused = await fetch(`${url}/v1/status`, { headers: { authorization } });
    const body = await assertError(refused, 401, 'NOT_AUTHENTICATED');
    assert.equal(body.details.reason, 'no-token');
  }
  const lowerCase = { authorization: `bearer  ${token}` };
  assert.equal((await fetch(`${url}/v1/status`, { headers: lowerCase })).status, 200);
});

test('a stranger is answered before the body is there, and cut off when it goes on', async (t) => {
  const { api } = await openGuarded(t, { unauthenticatedBytesDiscardedMax: 100_000 });
  const client = await rawClient(t, api.endpoint);
  client.socket.write('PUT /v1/kv/k HTTP/1.1\r\nhost: x\r\ncontent-length: 900000\r\n\r\n');
  await client.reads('HTTP/1.1 401 ');
  client.socket.write(Buffer.alloc(900_000));
  await client.closed;
});

test('a stranger that asks first is not told to go on', async (t) => {
  const { api } = await openGuarded(t);
  const client = await rawClient(t, api.endpoint);
  const head = 'PUT /v1/kv/k HTTP/1.1\r\nhost: x\r\nexpect: 100-continue\r\ncontent-length: 5\r\n';
  client.socket.write(`${head}\r\n`);
  const answer = await client.reads('HTTP/1.1 401 ');
  assert.ok(!answer.includes('100 Continue'));
  await client.closed;
  const friend = await rawClient(t, api.endpoint);
  friend.socket.write(`${head}authorization: Bearer ${token}\r\n\r\n`);
  await friend.reads('HTTP/1.1 100 Continue');
  friend.socket.write('hello');
  await friend.reads('HTTP/1.1 200 OK');
});

test('an API that other machines reach and that asks nobody who he is does not open', async (t) => {
  for (const listen of ['0.0.0.0:0', '[::]:0', '10.1.2.3:0', 'kommander.example:0']) {
    await assert.rejects(openFakeApi({ listen }), {
      code: 'INVALID_OPTION',
      message: /--http-token-file FILE .*--http-security mtls.*127\.0\.0\.1.*--insecure/,
    });
  }
  for (const options of [{ insecure: true }, { tokens: { token } }]) {
    const api = await openFakeApi({ listen: '0.0.0.0:0', ...options });
    t.after(() => api.close());
  }
});
