// The HTTP API's contract against a node without consensus: every row of its table, every status.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ErrorCode } from '../../../src/base/errors.ts';
import { httpStatusOf } from '../../../src/base/http-errors.ts';
import { decodeRun } from '../../../src/ports/run.ts';
import { fakeError } from '../fake-node.ts';
import { assertError, openFixture, rawClient } from './support.ts';

function put(url: string, body: string | Uint8Array<ArrayBuffer>): Promise<Response> {
  return fetch(url, { method: 'PUT', body });
}

test('a put answers with partition, index, term and timestamp, and a get returns the bytes', async (t) => {
  const { url } = await openFixture(t);
  const written = await put(`${url}/v1/kv/greeting`, 'hello\n');
  assert.equal(written.status, 200);
  assert.deepEqual(await written.json(), { partition: 1, index: 1, term: 3, timestamp: 1_001 });
  const read = await fetch(`${url}/v1/kv/greeting`);
  assert.equal(read.status, 200);
  assert.equal(read.headers.get('kommander-partition'), '1');
  assert.equal(read.headers.get('kommander-index'), '1');
  assert.equal(read.headers.get('kommander-term'), '3');
  assert.equal(read.headers.get('content-type'), 'application/octet-stream');
  assert.equal(await read.text(), 'hello\n');
});

test('values of 0 bytes and of 1 MiB, binary ones too, come back unchanged (slow)', async (t) => {
  const { url } = await openFixture(t);
  const large = new Uint8Array(1_048_576).map((_, at) => at * 7);
  for (const value of [new Uint8Array(0), new Uint8Array([0]), large]) {
    assert.equal((await put(`${url}/v1/kv/value`, value)).status, 200);
    const read = await fetch(`${url}/v1/kv/value`);
    assert.deepEqual(new Uint8Array(await read.arrayBuffer()), value);
  }
});

test('the log of a partition is served as runs of what is applied, in pieces of a bounded size', async (t) => {
  const { url } = await openFixture(t);
  for (let at = 0; at < 5; at++) await put(`${url}/v1/kv/k-${at}`, 'v');
  const ask = (partition: number, query: string): Promise<Response> =>
    fetch(`${url}/v1/partitions/${partition}/log?${query}`);
  const whole = await ask(2, 'from=2&end=4');
  assert.equal(whole.status, 200);
  const entries = decodeRun(new Uint8Array(await whole.arrayBuffer()));
  assert.deepEqual(
    entries.map(({ index, term }) => [index, term]),
    [
      [2, 3],
      [3, 3],
    ],
  );
  const names = ['cluster', 'partition', 'first-index', 'last-index'];
  assert.deepEqual(
    names.map((name) => whole.headers.get(`kommander-${name}`)),
    ['fake-cluster', '2', '2', '3'],
  );
  const piece = await ask(2, 'from=1&end=1000');
  assert.equal(piece.headers.get('kommander-last-index'), '3', 'three entries are below 1 MiB');
  const rest = await ask(2, 'from=4&end=1000');
  assert.equal(rest.headers.get('kommander-last-index'), '5', 'no further than what is applied');
  for (const query of ['from=1', 'end=3', 'from=0&end=3', 'from=3&end=3', 'from=x&end=3', 'a=1'])
    await assertError(await ask(2, query), 400, 'INVALID_ARGUMENT');
  const beyond = await assertError(await ask(2, 'from=6&end=7'), 400, 'INVALID_ARGUMENT');
  assert.deepEqual([beyond.details.compactedIndex, beyond.details.lastApplied], [0, 5]);
  await assertError(await ask(77, 'from=1&end=2'), 404, 'UNKNOWN_PARTITION');
});

test('HEAD answers like GET without the body', async (t) => {
  const { url } = await openFixture(t);
  await put(`${url}/v1/kv/k`, 'four');
  const head = await fetch(`${url}/v1/kv/k`, { method: 'HEAD' });
  assert.equal(head.status, 200);
  assert.equal(head.headers.get('content-length'), '4');
  assert.equal(head.headers.get('kommander-index'), '1');
  assert.equal(await head.text(), '');
  assert.equal((await fetch(`${url}/v1/kv/none`, { method: 'HEAD' })).status, 404);
});

test('keys are URL-encoded UTF-8 of 1 to 1,024 bytes, and everything else is refused', async (t) => {
  const { url, service } = await openFixture(t);
  const keys = ['a/b?c#d %', 'été', '\u0000', '🦊', 'k'.repeat(1_024), 'é'.repeat(512)];
  for (const key of keys) {
    const path = `${url}/v1/kv/${encodeURIComponent(key)}`;
    assert.equal((await put(path, key)).status, 200, key);
    assert.equal(await (await fetch(path)).text(), key);
  }
  await put(`${url}/v1/kv/with/slashes`, 'plain slashes belong to the key');
  assert.equal((await fetch(`${url}/v1/kv/with%2Fslashes`)).status, 200);
  const callCount = service.calls.length;
  for (const path of ['', 'k'.repeat(1_025), 'é'.repeat(513), '%ff', '%ED%A0%80', '%4', '%zz']) {
    const encoded = path.startsWith('%') ? path : encodeURIComponent(path);
    const body = await assertError(await fetch(`${url}/v1/kv/${encoded}`), 400, 'INVALID_ARGUMENT');
    assert.equal(body.details.argument, 'key');
  }
  assert.equal(service.calls.length, callCount, 'a bad key never reaches the node');
});

test('a connection that is idle for longer than headers or a request may take stays open, as long as was said', async (t) => {
  const limits = { headersTimeoutMs: 500, requestTimeoutMs: 500, keepAliveTimeoutMs: 900_000 };
  const { api } = await openFixture(t, limits);
  const client = await rawClient(t, api.endpoint);
  const request = 'GET /healthz HTTP/1.1\r\nhost: x\r\nconnection: keep-alive\r\n\r\n';
  for (let count = 0; count < 2; count++) {
    client.socket.write(request);
    assert.match(await client.reads('HTTP/1.1 200 '), /\r\nkeep-alive: timeout=900\r\n/i);
    await new Promise((resolve) => setTimeout(resolve, 1_700));
  }
});

test('a put with a condition that fails is 412 with the present index, and 0 means “must not exist”', async (t) => {
  const { url } = await openFixture(t);
  const key = `${url}/v1/kv/k`;
  assert.equal((await put(`${key}?if-index=0`, 'first')).status, 200);
  const exists = await assertError(await put(`${key}?if-index=0`, 'x'), 412, 'CONDITION_FAILED');
  assert.equal(exists.details.presentIndex, 1);
  assert.equal((await put(`${key}?if-index=1`, 'second')).status, 200);
  const stale = await assertError(await put(`${key}?if-index=1`, 'x'), 412, 'CONDITION_FAILED');
  assert.equal(stale.details.presentIndex, 3);
  const missing = await put(`${url}/v1/kv/x?if-index=5`, 'x');
  assert.equal((await assertError(missing, 412, 'CONDITION_FAILED')).details.presentIndex, 0);
  assert.equal(await (await fetch(key)).text(), 'second');
});

test('a delete removes the key, honours its condition, and is 404 when there is none', async (t) => {
  const { url } = await openFixture(t);
  const key = `${url}/v1/kv/k`;
  await put(key, 'v');
  const refused = await fetch(`${key}?if-index=9`, { method: 'DELETE' });
  await assertError(refused, 412, 'CONDITION_FAILED');
  const deleted = await fetch(`${key}?if-index=1`, { method: 'DELETE' });
  assert.deepEqual(await deleted.json(), { partition: 2, index: 3, term: 3, timestamp: 1_003 });
  await assertError(await fetch(key), 404, 'KEY_NOT_FOUND');
  await assertError(await fetch(key, { method: 'DELETE' }), 404, 'KEY_NOT_FOUND');
});

test('reads are linearizable unless they ask for local, and forward unless they refuse', async (t) => {
  const { url, service } = await openFixture(t);
  await put(`${url}/v1/kv/k?forward=false`, 'v');
  await fetch(`${url}/v1/kv/k`);
  await fetch(`${url}/v1/kv/k?consistency=local&forward=true`);
  await fetch(`${url}/v1/kv/k?consistency=linearizable&forward=false`);
  assert.deepEqual(
    service.calls.map(({ name, consistency, forward }) => [name, consistency, forward]),
    [
      ['replicate', undefined, false],
      ['read', 'linearizable', true],
      ['read', 'local', true],
      ['read', 'linearizable', false],
    ],
  );
});

test('bad and unknown query parameters are refused by name', async (t) => {
  const { url, service } = await openFixture(t);
  const cases: [string, string, string][] = [
    ['PUT', '/v1/kv/k?if-index=-1', 'if-index'],
    ['PUT', '/v1/kv/k?if-index=1.5', 'if-index'],
    ['PUT', '/v1/kv/k?if-index=', 'if-index'],
    ['PUT', '/v1/kv/k?if-index=9007199254740991', 'if-index'],
    ['PUT', '/v1/kv/k?if-index=1&if-index=2', 'if-index'],
    ['PUT', '/v1/kv/k?ifIndex=1', 'ifIndex'],
    ['PUT', '/v1/kv/k?forward=no', 'forward'],
    ['GET', '/v1/kv/k?consistency=strong', 'consistency'],
    ['DELETE', '/v1/kv/k?consistency=local', 'consistency'],
    ['GET', '/v1/kv?limit=0', 'limit'],
    ['GET', '/v1/kv?limit=10001', 'limit'],
    ['GET', '/v1/status?verbose=1', 'verbose'],
  ];
  for (const [method, path, argument] of cases) {
    const body = await assertError(await fetch(url + path, { method }), 400, 'INVALID_ARGUMENT');
    assert.equal(body.details.argument, argument, path);
  }
  assert.equal(service.calls.length, 0);
});

test('a listing merges all partitions in ascending order and goes on behind `after`', async (t) => {
  const { url } = await openFixture(t);
  for (const key of ['b1', 'b22', 'a', 'b333', 'c']) await put(`${url}/v1/kv/${key}`, key);
  const keysOf = async (query: string): Promise<[string[], boolean]> => {
    const response = await fetch(`${url}/v1/kv${query}`);
    assert.equal(response.status, 200);
    const body = (await response.json()) as { keys: { key: string }[]; truncated: boolean };
    return [body.keys.map(({ key }) => key), body.truncated];
  };
  assert.deepEqual(await keysOf(''), [['a', 'b1', 'b22', 'b333', 'c'], false]);
  assert.deepEqual(await keysOf('?prefix=b'), [['b1', 'b22', 'b333'], false]);
  assert.deepEqual(await keysOf('?prefix=b&limit=2'), [['b1', 'b22'], true]);
  assert.deepEqual(await keysOf('?prefix=b&limit=2&after=b22'), [['b333'], false]);
  assert.deepEqual(await keysOf('?prefix=x'), [[], false]);
  const response = await fetch(`${url}/v1/kv?prefix=b333`);
  assert.deepEqual(await response.json(), {
    keys: [{ key: 'b333', partition: 1, index: 2, term: 3, bytes: 4 }],
    truncated: false,
  });
});

test('status tells node, cluster, roster and every partition, absent values as null', async (t) => {
  const { url, service } = await openFixture(t);
  await put(`${url}/v1/kv/k`, 'v');
  service.leader = undefined;
  const response = await fetch(`${url}/v1/status`);
  assert.equal(response.status, 200);
  const status = (await response.json()) as Record<string, unknown> & { partitions: unknown[] };
  assert.equal(status.node, 'a');
  assert.equal(status.clusterId, 'fake-cluster');
  assert.deepEqual(status.roster, [
    { node: 'a', endpoint: '127.0.0.1:8001', reachable: true, phase: 'member' },
  ]);
  assert.deepEqual(status.partitions[1], {
    partition: 2,
    role: 'leader',
    term: 3,
    leader: null,
    commitIndex: 1,
    lastApplied: 1,
    lastIndex: 1,
    compactedIndex: 0,
    log: {
      entries: 1,
      firstIndex: 1,
      checkpointIndex: 0,
      entriesSinceCheckpoint: 1,
      bytesSinceCheckpoint: 64,
      holds: [{ owner: 'reader', fromIndex: 1 }],
      keptBy: { reason: 'slowestReplica', nodeId: null },
    },
    queuedProposals: 0,
    keys: 1,
    stateBytes: null,
    lagging: false,
    stopped: null,
    hasReplica: true,
  });
});

test('a transfer is 200 when the other node leads, and says why when it does not', async (t) => {
  const { url, service } = await openFixture(t);
  const transfer = (partition: number | string, body: string): Promise<Response> =>
    fetch(`${url}/v1/partitions/${partition}/transfer`, { method: 'POST', body });
  const done = await transfer(1, '{"to":"b"}');
  assert.equal(done.status, 200);
  assert.deepEqual(await done.json(), { partition: 1, leader: 'b' });
  assert.equal(service.leader, 'b');
  for (const body of ['', '{', '[]', '{"to":1}', '{"to":""}', '{"to":"b","now":true}', '\xff']) {
    await assertError(await transfer(1, body), 400, 'INVALID_ARGUMENT');
  }
  await assertError(await transfer(99, '{"to":"b"}'), 404, 'UNKNOWN_PARTITION');
  await assertError(await transfer('x', '{"to":"b"}'), 404, 'ROUTE_NOT_FOUND');
  await assertError(await transfer(1, `{"to":"${'b'.repeat(5_000)}"}`), 413, 'BODY_TOO_LARGE');
  for (const code of ['TRANSFER_REFUSED', 'UNKNOWN_NODE'] as const) {
    service.fail(fakeError(code, { reason: 'a learner' }));
    const body = await assertError(await transfer(1, '{"to":"c"}'), 409, code);
    assert.equal(body.details.reason, 'a learner');
  }
  service.fail(fakeError('TRANSFER_TIMEOUT'));
  await assertError(await transfer(1, '{"to":"c"}'), 504, 'TRANSFER_TIMEOUT');
});

test('healthz is live while the node has not failed; readyz tells why the node is not ready', async (t) => {
  const { url, service } = await openFixture(t);
  const statusesOf = async (): Promise<number[]> => [
    (await fetch(`${url}/healthz`)).status,
    (await fetch(`${url}/readyz`)).status,
  ];
  assert.deepEqual(await statusesOf(), [200, 200]);
  service.lagging = true;
  assert.deepEqual(await statusesOf(), [200, 503]);
  const reasons = ['the node does not keep up with its peers'];
  assert.deepEqual(await (await fetch(`${url}/readyz`)).json(), { ready: false, reasons });
  service.lagging = false;
  service.state = 'forming';
  assert.deepEqual(await statusesOf(), [200, 503]);
  service.state = 'failed';
  assert.deepEqual(await statusesOf(), [503, 503]);
});

test('every failure of the node has its status, its code and says whether the write may stand', async (t) => {
  const { url, service } = await openFixture(t);
  const expected: Partial<Record<ErrorCode, number>> = {
    NOT_LEADER: 421,
    NO_LEADER: 503,
    QUEUE_FULL: 429,
    PROPOSAL_DROPPED: 503,
    PROPOSAL_LOST: 503,
    PROPOSAL_TIMEOUT: 504,
    OUTCOME_UNKNOWN: 504,
    ENTRY_TOO_LARGE: 413,
    UNKNOWN_PARTITION: 404,
    NODE_CLOSED: 503,
    REPLICA_STOPPED: 503,
    WAL_FAILED: 503,
  };
  for (const [code, status] of Object.entries(expected) as [ErrorCode, number][]) {
    service.fail(fakeError(code, { leader: 'b' }));
    const response = await put(`${url}/v1/kv/k`, 'v');
    const body = await assertError(response, status, code);
    assert.equal(body.details.leader, 'b');
    const isWaitWorthwhile = status === 429 || status === 503;
    assert.equal(response.headers.get('retry-after'), isWaitWorthwhile ? '1' : null, code);
  }
  service.fail(fakeError('READ_TIMEOUT'));
  await assertError(await fetch(`${url}/v1/kv/k`), 504, 'READ_TIMEOUT');
  for (const status of Object.values(httpStatusOf)) assert.ok(status >= 400 && status < 600);
});

test('a bug of the server is 500, its details stay in the log', async (t) => {
  const { url, service, events } = await openFixture(t);
  service.fail(new TypeError('secret detail'));
  const body = await assertError(await put(`${url}/v1/kv/k`, 'v'), 500, 'INTERNAL_ERROR');
  assert.ok(!JSON.stringify(body).includes('secret'));
  assert.equal(events[0]?.name, 'http-request-failed');
  assert.match(String(events[0]?.fields.error), /secret detail/);
});

test('unknown paths are 404, and a known path with another method is 405 with the ones it takes', async (t) => {
  const { url } = await openFixture(t);
  for (const path of ['/v', '/v1', '/v1/kvs', '/v2/kv/k', '/v1/status/', '/healthz/x']) {
    await assertError(await fetch(url + path), 404, 'ROUTE_NOT_FOUND');
  }
  const cases: [string, string, string][] = [
    ['POST', '/v1/kv/k', 'GET, HEAD, PUT, DELETE'],
    ['PUT', '/v1/kv', 'GET, HEAD, POST, DELETE'],
    ['GET', '/v1/partitions/1/transfer', 'POST'],
    ['DELETE', '/healthz', 'GET, HEAD'],
  ];
  for (const [method, path, allow] of cases) {
    const response = await fetch(url + path, { method });
    assert.equal(response.headers.get('allow'), allow);
    await assertError(response, 405, 'METHOD_NOT_ALLOWED');
  }
});
