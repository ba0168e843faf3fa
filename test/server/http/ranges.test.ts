// Transactions and ranges of keys, by HTTP and through the client, on one real server.
// Slow: it starts a node with a port, in a process of its own.

import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { keyValueLimits } from '../../../src/client/protocol/limits.ts';
import { type Client, type Condition, createClient } from '../../../src/client/with-recipes.ts';
import { importBytesMax, transactionBytesMax } from '../../../src/server/keys/routes/limits.ts';
import { transactionItemsMax } from '../../../src/server/keys/store/extended-command.ts';
import { type RealServer, readyServer } from '../../support/real-nodes.ts';
import { assertError } from './support.ts';

const hourMs = 3_600_000;
const largest = new Uint8Array(keyValueLimits.valueBytesMax).fill(255);

let server: RealServer;
let url: string;
let client: Client;

before(async () => {
  server = await readyServer({ partitions: 3, keyRouting: 'prefix' });
  url = server.url;
  client = createClient({ urls: [url] });
});

after(() => server.close());

function send(line: string, body?: string): Promise<Response> {
  const [method = '', path] = line.split(' ');
  return fetch(url + path, { method, body: body ?? null });
}

async function all<Item>(items: AsyncIterable<Item>): Promise<Item[]> {
  const found: Item[] = [];
  for await (const item of items) found.push(item);
  return found;
}

test('conditions compare the index, the existence and the value of a key', async () => {
  const [key, absent] = ['if/key', 'if/absent'];
  const { index } = await client.put(key, 'm');
  const cases: [Condition, boolean][] = [
    [{ key, index }, true],
    [{ key, index: index + 1 }, false],
    [{ key, index, is: 'notEqual' }, false],
    [{ key, index: index + 1, is: 'less' }, true],
    [{ key, index, is: 'less' }, false],
    [{ key, index, is: 'greater' }, false],
    [{ key: absent, index: 0 }, true],
    [{ key, exists: true }, true],
    [{ key, exists: false }, false],
    [{ key: absent, exists: true }, false],
    [{ key, value: Uint8Array.of(109) }, true],
    [{ key, value: 'a', is: 'greater' }, true],
    [{ key, value: 'a', is: 'notEqual' }, true],
    [{ key: absent, value: 'a', is: 'notEqual' }, false],
  ];
  for (const [condition, wanted] of cases) {
    const conditions = [{ key: absent, exists: false }, condition];
    const { succeeded } = await client.transaction({ conditions });
    assert.equal(succeeded, wanted, JSON.stringify(condition));
  }
});

test('one branch runs, each step sees those before it, and all writes get one version', async () => {
  const old = await client.put('run/old', 'old', { ttlMs: hourMs });
  const { expiresAt } = (await client.get('run/old')) ?? {};
  const lease = await client.lease();
  const transaction = {
    conditions: [{ key: 'run/a', exists: false }],
    success: [
      { op: 'get', key: 'run/old' },
      { op: 'delete', key: 'run/old' },
      { op: 'get', key: 'run/old' },
      { op: 'put', key: 'run/a', value: '', ttlMs: hourMs },
      { op: 'put', key: 'run/b', value: 'b', lease: lease.id },
      { op: 'get', key: 'run/b' },
    ],
    failure: [{ op: 'get', key: 'run/a' }],
  } as const;
  const run = async (idempotencyKey: string) => {
    const { results, ...head } = await client.transaction(transaction, { idempotencyKey });
    return { ...head, results, seen: results.map((each) => [each.index, each.text?.()]) };
  };
  const { index, results, seen } = await run('first');
  const [before, none] = [old.index, undefined];
  const written = [index, none];
  assert.deepEqual(seen, [
    [before, 'old'],
    [before, none],
    [0, none],
    written,
    written,
    [index, 'b'],
  ]);
  assert.equal(results[0]?.expiresAt, expiresAt);
  const [again, second] = [await run('first'), await run('second')];
  assert.deepEqual([again.repeated, again.succeeded, again.seen], [true, true, seen]);
  assert.deepEqual([second.succeeded, second.index, second.seen], [false, 0, [[index, '']]]);
  assert.ok(second.results[0]?.expiresAt);
  await lease.revoke();
  assert.equal(await client.get('run/b'), undefined);
  // The other writes of the first run remain, so its repetition must not say that nothing was done.
  const late = await run('first');
  assert.deepEqual([late.repeated, late.seen], [true, seen]);
  await assert.rejects(run('third'), { code: 'LEASE_NOT_FOUND' });
  await assert.rejects(run('third'), { code: 'LEASE_NOT_FOUND' });
});

test('a transaction that is misspelt, too large or spread over partitions writes nothing (slow)', async () => {
  const put = { op: 'put', key: 'bad/written', value: '' } as const;
  for (const [body, argument] of [
    [[put], 'body'],
    [{}, 'body'],
    [{ success: [put], else: [] }, 'else'],
    [{ success: Array(transactionItemsMax + 1).fill(put) }, 'success'],
    [{ success: [put, { op: 'get' }] }, 'success[1].key'],
    [{ success: [put, { ...put, ifIndex: 0 }] }, 'success[1].ifIndex'],
    [{ success: [put], failure: [{ op: 'cut', key: 'a' }] }, 'failure[0].op'],
    [{ success: [put], conditions: [{ key: 'bad/a' }] }, 'conditions[0].index'],
    [
      { success: [put], conditions: [{ key: 'bad/a', exists: true, is: 'less' }] },
      'conditions[0].is',
    ],
  ] as const) {
    const response = await send('POST /v1/transaction', JSON.stringify(body));
    const { details } = await assertError(response, 400, 'INVALID_ARGUMENT');
    assert.equal(details.argument, argument);
  }
  const padded = ' '.repeat(transactionBytesMax + 1);
  await assertError(await send('POST /v1/transaction', padded), 413, 'BODY_TOO_LARGE');
  const large = { op: 'put', key: 'bad/large', value: largest } as const;
  const get = { op: 'get', key: large.key } as const;
  assert.deepEqual(
    (await client.transaction({ success: [large, get] })).results[1]?.value,
    largest,
  );
  const spread = 'abcdefgh'.split('').map((key) => ({ ...put, key }));
  for (const [success, wanted] of [
    [[put, large, large], { code: 'ENTRY_TOO_LARGE' }],
    [[put, get, get], { code: 'READS_TOO_LARGE' }],
    [[put, ...spread], { code: 'CROSS_PARTITION', message: /routes by prefix: only the text/ }],
  ] as const)
    await assert.rejects(client.transaction({ success }), { ...wanted, mayHaveCommitted: false });
  assert.equal(await client.get(put.key), undefined);
});

test('a range is listed and deleted by its bounds, and no bound may be empty', async () => {
  await Promise.all('abcdef'.split('').map((name) => client.put(`range-${name}`, name)));
  const range = { prefix: 'range-', from: 'range-b', before: 'range-e' };
  const listed = await all(client.list({ ...range, after: 'range-b', values: true }));
  assert.deepEqual(
    listed.map((each) => each.text()),
    ['c', 'd'],
  );
  for (const query of ['', 'prefix=', 'prefix=range-&from=', 'all=false', 'all=true&prefix=r'])
    await assertError(await send(`DELETE /v1/kv?${query}`), 400, 'INVALID_ARGUMENT');
  await assert.rejects(client.deleteRange({ prefix: '' }), { message: /all: true/ });
  await assert.rejects(client.deleteRange({ prefix: undefined }), { message: /all: true/ });
  assert.deepEqual(await client.deleteRange(range), { deleted: 3 });
  const response = await send('DELETE /v1/kv?prefix=range-');
  assert.deepEqual(await response.json(), { deleted: 3, cursor: null, truncated: false });
});

test('any key and value, and the time of its expiry, survive an export and an import (slow)', async () => {
  await client.deleteRange({ all: true });
  const texts = [
    '..',
    'a\nb',
    '\0',
    '"\\',
    '\uFEFF',
    '\u2028',
    '\uFFFD',
    ' 🦊 ',
    'k'.repeat(1_024),
  ];
  await Promise.all(texts.map((key) => client.put(key, key)));
  await Promise.all(['large-1', 'large-2'].map((key) => client.put(key, largest)));
  await client.put('empty', '');
  await client.put('timed', 'x', { ttlMs: hourMs });
  const state = async () =>
    (await all(client.list({ values: true }))).map(({ key, value }) => [key, value]);
  const [wanted, expiresAt = 0] = [await state(), (await client.get('timed'))?.expiresAt];
  const lease = await client.lease();
  await client.put('leased', 'x', { lease: lease.id });
  const exported = await (await send('GET /v1/export')).text();
  assert.equal((await all(client.export())).join(''), exported);
  await lease.revoke();
  const file = `${exported}{"key":"over","value":"","expiresAt":${Date.now() - 1}}`;
  for (const load of [
    () => client.import(file),
    async () => (await send('POST /v1/import', file)).json(),
  ]) {
    assert.deepEqual(await client.deleteRange({ all: true }), { deleted: wanted.length });
    assert.deepEqual(await load(), { written: wanted.length, skipped: 1 });
    assert.deepEqual(await state(), wanted);
    const lateMs = ((await client.get('timed'))?.expiresAt ?? 0) - expiresAt;
    assert.ok(Math.abs(lateMs) < hourMs / 60, `${lateMs}`);
  }
});

test('an import by HTTP writes nothing if a line is bad, or its body too large', async () => {
  const line = '{"key":"not-imported","value":""}\n';
  const { details } = await assertError(
    await send('POST /v1/import', `${line}{}`),
    400,
    'INVALID_LINE',
  );
  assert.deepEqual(details, { line: 2 });
  await assertError(
    await send('POST /v1/import', line.padEnd(importBytesMax + 1)),
    413,
    'BODY_TOO_LARGE',
  );
  assert.equal(await client.get('not-imported'), undefined);
});
