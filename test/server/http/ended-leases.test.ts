// Writes that name a lease which has ended or never existed, on a real server.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { fieldsIn } from '../../../src/client/protocol/answers.ts';
import { createClient } from '../../../src/client/with-recipes.ts';
import { readyServer } from '../../support/real-nodes.ts';
import { until } from '../../support/until.ts';

const unknownLease = '1'.repeat(32);

async function opened(t: TestContext) {
  const { node, url } = await readyServer({ partitions: 2 }, t);
  async function send(line: string, headers = {}): Promise<unknown> {
    const [method = '', path] = line.split(' ');
    const response = await fetch(url + path, { method, headers });
    const { code, index } = fieldsIn(await response.text());
    return code ?? index;
  }
  return { node, url, send, client: createClient({ urls: [url] }) };
}

test('a repeated put gets its first answer, also when its lease has ended since (slow)', async (t) => {
  const { client, send, url } = await opened(t);
  const lease = await client.lease();
  const put = (key: string, headers = {}) =>
    send(`PUT /v1/kv/${key}?lease=${lease.id}`, { 'idempotency-key': key, ...headers });
  await client.put('replaced', 'old');
  const putBoth = async () => [await put('plain'), await put('replaced', { 'if-match': '*' })];
  const first = await putBoth();
  assert.ok(first.every(Number.isInteger));

  // The answers to a client's batches are lost, and the lease ends before they are repeated.
  let losing: Promise<void> | undefined;
  const unlucky = createClient({
    urls: [url],
    batch: true,
    async fetch(...given) {
      const response = await fetch(...given);
      if (losing === undefined) return response;
      await Promise.all([response.text(), losing]);
      throw new TypeError('the connection broke');
    },
  });
  const keys = 'abcdefgh'.split('');
  const putAll = (options = {}) => Promise.all(keys.map((key) => unlucky.put(key, '', options)));
  await putAll();
  const areLeased = async () =>
    (await Promise.all(keys.map((key) => client.get(key)))).every((found) => found?.leased);
  losing = until('the puts have taken effect', areLeased).then(async () => {
    await lease.revoke();
    losing = undefined;
  });
  await putAll({ lease: lease.id });

  assert.deepEqual(await putBoth(), first);
  assert.deepEqual([await put('new'), await put('new')], Array(2).fill('LEASE_NOT_FOUND'));
  const other = await send(`PUT /v1/kv/new?lease=${unknownLease}`, { 'idempotency-key': 'new' });
  assert.equal(other, 'IDEMPOTENCY_KEY_REUSED');
});

test('a request that can only be refused or do nothing keeps a downgrade possible (slow)', async (t) => {
  const { client, send, node } = await opened(t);
  await node.splitPartition(1);
  const once = { 'idempotency-key': 'once' };
  for (const headers of [{}, once])
    assert.equal(await send(`PUT /v1/kv/k?lease=${unknownLease}`, headers), 'LEASE_NOT_FOUND');
  assert.equal(await send(`POST /v1/leases/${unknownLease}/renew`), 'LEASE_NOT_FOUND');
  assert.equal(await send(`DELETE /v1/leases/${unknownLease}`), undefined);
  const put = (key: string) => ({ op: 'put', key, value: '', ttlMs: 1_000 }) as const;
  const leased = { op: 'put', key: 'k', value: '', lease: unknownLease } as const;
  await assert.rejects(client.transaction({ success: [leased] }), { code: 'LEASE_NOT_FOUND' });
  const keys = 'abcdefghijklmnop'.split('');
  for (const key of keys.slice(0, 6)) {
    const spread = client.transaction({ success: [key, ...keys].map(put) });
    await assert.rejects(spread, { code: 'CROSS_PARTITION' });
  }
  assert.equal(await send('POST /v1/locks/l/renew?token=1'), 'LEASE_LOST');
  assert.equal(await send('POST /v1/queues/q/fail?token=1'), 'LEASE_LOST');
  assert.equal(await client.queue('q').tryTake(), undefined);
  assert.equal(await client.queue('q').retryFailed(1), false);
  assert.equal(await client.removeSchedule('s'), false);
  const versions = node.status().partitions.map(({ machineVersion = 1 }) => machineVersion);
  assert.deepEqual([node.partitionIds(), Math.max(...versions)], [[0, 1, 2, 3], 1]);
});
