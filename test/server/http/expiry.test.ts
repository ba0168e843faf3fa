// Keys that expire and leases, by HTTP and through the client, on one real server.
// Slow: it starts a node with a port, in a process of its own.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { errorIn, fieldsIn } from '../../../src/client/protocol/answers.ts';
import { keyTtls, leaseTtls } from '../../../src/client/protocol/lifetimes.ts';
import {
  type Client,
  createClient,
  isKommanderError,
  type WatchEvent,
} from '../../../src/client/with-recipes.ts';
import { type RealServer, readyServer } from '../../support/real-nodes.ts';

const hourMs = 3_600_000;
const unknownLease = '0'.repeat(32);

let server: RealServer;
let url: string;
let client: Client;

before(async () => {
  server = await readyServer({ partitions: 3 });
  url = server.url;
  client = createClient({ urls: [url] });
});

after(() => server.close());

async function send(line: string, body?: unknown, headers = {}) {
  const [method = '', path] = line.split(' ');
  const text = body === undefined ? null : JSON.stringify(body);
  const response = await fetch(url + path, { method, headers, body: text });
  return { status: response.status, headers: response.headers, text: await response.text() };
}

async function keysWith(prefix: string): Promise<string[]> {
  const keys: string[] = [];
  for await (const { key } of client.list({ prefix })) keys.push(key);
  return keys;
}

test('a key expires at its time for reads, conditions, listings and watchers', async () => {
  const watch = client.watch({ prefix: 'timed/' });
  await watch.next();
  await client.put('timed/deleted', 'x', { ttlMs: hourMs });
  await client.delete('timed/deleted');
  const startMs = Date.now();
  const { index } = await client.put('timed/brief', 'x', { ttlMs: 100 });
  const deletes: WatchEvent[] = [];
  for await (const event of watch) if (event.type === 'delete' && deletes.push(event) === 2) break;
  assert.ok(Date.now() >= startMs + 100);
  const told = deletes.map((event) => 'key' in event && [event.key, 'expired' in event]);
  assert.deepEqual(Object.fromEntries(told as [string, boolean][]), {
    'timed/deleted': false,
    'timed/brief': true,
  });
  assert.equal(await client.get('timed/brief'), undefined);
  assert.deepEqual(await keysWith('timed/'), []);
  await assert.rejects(client.put('timed/brief', 'y', { ifIndex: index }), {
    code: 'CONDITION_FAILED',
  });
  await client.put('timed/brief', 'y', { ifIndex: 0 });
});

test('every way to put takes a lifetime, and every way to get tells it (slow)', async () => {
  const lease = await client.lease();
  const alone = createClient({ urls: [url], batch: false });
  const keys = Array.from({ length: 12 }, (_, at) => `ways/${at}`);
  for (const writer of [alone, client, client]) {
    for (const options of [{ ttlMs: hourMs }, { lease: lease.id }, {}]) {
      const startMs = Date.now();
      await Promise.all(keys.map((key) => writer.put(key, 'x', options)));
      for (const found of await Promise.all(keys.map((key) => writer.get(key)))) {
        assert.equal(found?.leased, 'lease' in options || undefined);
        assert.equal((found?.expiresAt ?? 0) >= startMs + hourMs, 'ttlMs' in options);
      }
    }
  }
  await send(`PUT /v1/kv/ways/0?ttl-ms=${hourMs}`, 'x', { 'if-match': '*' });
  assert.ok((await client.get('ways/0'))?.expiresAt);
  await lease.revoke();
  assert.equal((await keysWith('ways/')).length, keys.length);
});

test('a revocation deletes the keys of all partitions before it answers, and may be repeated', async () => {
  const lease = await client.lease();
  const keys = Array.from({ length: 12 }, (_, at) => `held/${at}`);
  const written = await Promise.all(keys.map((key) => client.put(key, '', { lease: lease.id })));
  assert.equal(new Set(written.map(({ partition }) => partition)).size, 3);
  assert.ok(!JSON.stringify([...(await send('GET /v1/kv/held/0')).headers]).includes(lease.id));
  const state = fieldsIn((await send(`GET /v1/leases/${lease.id}`)).text);
  assert.deepEqual(state, { lease: lease.id, ttlMs: 10_000, expiresAt: state.expiresAt });
  await lease.revoke();
  assert.ok(isKommanderError(lease.signal.reason, 'LEASE_LOST'));
  assert.deepEqual(await keysWith('held/'), []);
  await lease.revoke();
  const puts = keys.map((key) => client.put(key, '', { lease: lease.id }));
  await Promise.all(puts.map((put) => assert.rejects(put, { code: 'LEASE_NOT_FOUND' })));
  assert.deepEqual(await keysWith('held/'), []);
});

test('a lifetime or a lease that is not valid is refused, and the error names it', async () => {
  const refused = {
    'PUT /v1/kv/bad?ttl-ms=0': 'ttl-ms',
    [`PUT /v1/kv/bad?ttl-ms=${keyTtls.max + 1}`]: 'ttl-ms',
    'PUT /v1/kv/bad?lease=7': 'lease',
    [`PUT /v1/kv/bad?ttl-ms=5&lease=${unknownLease}`]: 'lease',
    'DELETE /v1/kv/bad?ttl-ms=5': 'ttl-ms',
    'POST /v1/leases': 'ttl-ms',
    [`POST /v1/leases?ttl-ms=${leaseTtls.min - 1}`]: 'ttl-ms',
    [`POST /v1/leases?ttl-ms=${leaseTtls.max + 1}`]: 'ttl-ms',
    'POST /v1/leases/7/renew': 'lease',
  };
  for (const [line, argument] of Object.entries(refused)) {
    const { status, text } = await send(line);
    assert.deepEqual([status, errorIn(url, status, text).details.argument], [400, argument], line);
  }
  for (const line of [`GET /v1/leases/${unknownLease}`, `POST /v1/leases/${unknownLease}/renew`])
    assert.equal(fieldsIn((await send(line)).text).code, 'LEASE_NOT_FOUND');
  const batch = await send('POST /v1/kv', [{ op: 'put', key: 'bad', value: '', ttlMs: 0.5 }]);
  assert.match(batch.text, /"argument":"ttlMs"/);
  for (const options of [{ ttlMs: 0 }, { lease: '7' }, { ttlMs: 5, lease: unknownLease }])
    await assert.rejects(client.put('bad', '', options), { code: 'INVALID_OPTION' });
  await assert.rejects(client.lease({ ttlMs: 10 }), { code: 'INVALID_OPTION' });
  assert.equal(await client.get('bad'), undefined);
});
