// Keys of the HTTP API that URLs and terminals have another meaning for.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { openServer } from '../../src/server/serve/serve.ts';
import { freePorts } from '../support/ports.ts';
import { type FakeService, fakeService, openFakeApi } from './fake-node.ts';
import { assertError } from './http/support.ts';
import { serveOptions } from './support.ts';

async function openFake(t: TestContext): Promise<{ url: string; service: FakeService }> {
  const api = await openFakeApi({ listen: '127.0.0.1:0' });
  t.after(() => api.close());
  const service = fakeService();
  api.attach(service);
  return { url: `http://${api.endpoint}`, service };
}

function put(url: string, body: string): Promise<Response> {
  return fetch(url, { method: 'PUT', body });
}

test('a key in the parameter `key` is any key, also one that clients take out of a path', async (t) => {
  const { url, service } = await openFake(t);
  for (const key of ['.', '..', 'a/../b', '//', '+ %&=#?', '\u0000', '\uFFFD', '🦊']) {
    const path = `${url}/v1/kv/?key=${encodeURIComponent(key)}`;
    assert.equal((await put(path, key)).status, 200, key);
    assert.equal(await (await fetch(path)).text(), key);
    assert.equal((await fetch(path, { method: 'DELETE' })).status, 200);
  }
  const callCount = service.calls.length;
  for (const [path, argument] of [
    ['?key=', 'key'],
    ['?forward=true', 'key'],
    ['?key=a&key=b', 'key'],
    ['a?key=b', 'key'],
    ['?key=%ff', 'query'],
    ['?key=%ED%A0%80', 'query'],
  ]) {
    const response = await put(`${url}/v1/kv/${path}`, 'x');
    const body = await assertError(response, 400, 'INVALID_ARGUMENT');
    assert.equal(body.details.argument, argument, path);
  }
  assert.equal(service.calls.length, callCount, 'a bad key never reaches the node');
});

test('no key in an answer steers a terminal', async (t) => {
  const { url } = await openFake(t);
  const key = 'a\u001b[2J\u009b2J\u202e';
  await put(`${url}/v1/kv/${encodeURIComponent(key)}`, '');
  for (const path of ['/v1/kv', `/v1/kv/${encodeURIComponent(`${key}b`)}`]) {
    const text = await (await fetch(url + path)).text();
    assert.match(text, /a\\u001b\[2J\\u009b2J\\u202e/);
    assert.ok(JSON.stringify(JSON.parse(text)).includes(JSON.stringify(key).slice(1, -1)));
  }
});

test('a node without a cluster does not pass for an empty store (slow)', async (t) => {
  const [a, b] = await freePorts(2);
  const members = { a: `127.0.0.1:${a}`, b: `127.0.0.1:${b}` };
  const server = await openServer(serveOptions('a', members), () => {});
  t.after(() => server.close());
  const paths = ['/v1/kv', '/v1/kv/k?consistency=local'];
  const answers = await Promise.all(paths.map((path) => fetch(`http://${server.http}${path}`)));
  for (const answer of answers) {
    assert.equal(answer.status, 503);
    assert.match(await answer.text(), /NO_LEADER.*has not formed yet: this node waits for/);
  }
});
