// `POST /v1/kv`, by itself and through the client.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { batchLimits, type OutcomeLine } from '../../../src/client/protocol/batch.ts';
import { createClient } from '../../../src/client/with-recipes.ts';
import type { ServerApiOptions } from '../../../src/server/api.ts';
import { singleServer } from '../../support/real-nodes.ts';
import { type FakeService, fakeError, fakeService, openFakeApi } from '../fake-node.ts';
import { assertError } from './support.ts';

const post = (url: string, body: unknown): Promise<Response> =>
  fetch(`${url}/v1/kv`, { method: 'POST', body: JSON.stringify(body) });

/** A word for each outcome, in the order of the operations. */
async function outcomesOf(url: string, operations: readonly unknown[]): Promise<unknown[]> {
  const lines = (await (await post(url, operations)).text()).trimEnd().split('\n');
  const outcomes = lines.flatMap((line) => (JSON.parse(line) as OutcomeLine).outcomes);
  return outcomes
    .sort((one, other) => one.at - other.at)
    .map((outcome) => {
      if ('error' in outcome) return outcome.error.details.argument ?? outcome.error.code;
      if ('repeated' in outcome) return outcome.repeated ? 'repeated' : 'written';
      if ('moved' in outcome) return 'moved';
      if ('result' in outcome) return outcome.result;
      return 'tooLarge' in outcome ? 'tooLarge' : outcome.value;
    });
}

async function fakeServer(
  t: TestContext,
  options: Partial<ServerApiOptions> = {},
): Promise<{ url: string; service: FakeService }> {
  const api = await openFakeApi({ listen: '127.0.0.1:0', ...options });
  t.after(() => api.close());
  const service = fakeService();
  api.attach(service);
  return { url: `http://${api.endpoint}`, service };
}

test('batches on a real node (slow)', async (t) => {
  const url = await singleServer(t);

  await t.test('a group is checked as a whole', async () => {
    const put = { op: 'put', key: 'g', value: 'v' };
    const group = { op: 'group', rangeVersion: 0, idempotencyKey: 'group', writes: [put, put] };
    const spread = Array.from({ length: 32 }, (_, at) => ({ ...put, key: `g${at}` }));
    const cases = [
      [group, 'written'],
      [{ ...group, rangeVersion: 9 }, 'PARTITION_MOVED'],
      [{ ...group, writes: spread }, 'PARTITION_MOVED'],
      [{ ...group, rangeVersion: undefined }, 'rangeVersion'],
      [{ ...group, idempotencyKey: undefined }, 'idempotencyKey'],
      [{ ...group, key: 'g' }, 'key'],
      [{ ...group, writes: [] }, 'writes'],
      [{ ...group, writes: Array(batchLimits.operationsMax + 1).fill(put) }, 'writes'],
      [{ ...group, writes: [{ op: 'get', key: 'g' }] }, 'writes'],
      [{ ...group, writes: [{ ...put, idempotencyKey: 'own' }] }, 'writes'],
      [{ ...group, writes: [{ ...put, lease: 'a'.repeat(32) }] }, 'writes'],
      [{ ...group, writes: [group] }, 'op'],
    ];
    assert.deepEqual(
      await outcomesOf(
        url,
        cases.map(([operation]) => operation),
      ),
      cases.map(([, outcome]) => outcome),
    );
  });

  await t.test('each operation is checked, and succeeds or fails, by itself', async () => {
    const put = { op: 'put', key: 'k', value: 'v' };
    const once = { ...put, idempotencyKey: 'once', sequence: 2 };
    const headers = { 'idempotency-key': 'once', 'idempotency-sequence': '2' };
    await fetch(`${url}/v1/kv/k`, { method: 'PUT', headers, body: 'v' });
    const cases = [
      [put, 'written'],
      [once, 'repeated'],
      [{ ...once, value: 'w' }, 'IDEMPOTENCY_KEY_REUSED'],
      [{ ...once, ageMs: 1e9 }, 'SESSION_EXPIRED'],
      [{ ...put, ifIndex: 0 }, 'CONDITION_FAILED'],
      [{ op: 'get', key: 'k' }, 'v'],
      [{ op: 'get', key: 'k', consistency: 'bounded', maxStalenessMs: 9 }, 'v'],
      [{ op: 'get', key: 'none' }, 'KEY_NOT_FOUND'],
      [{ op: 'delete', key: 'none' }, 'KEY_NOT_FOUND'],
      [{ op: 'get', key: 'k', maxStalenessMs: 9 }, 'maxStalenessMs'],
      [null, 'op'],
      [{ ...put, key: '' }, 'key'],
      [{ ...put, ifindex: 0 }, 'ifindex'],
      [{ ...put, ifIndex: null }, 'ifIndex'],
      [{ ...put, sequence: 1 }, 'idempotencyKey'],
      [{ ...put, op: 'delete' }, 'value'],
      [{ ...put, value: '\uD800' }, 'value'],
      [{ ...put, valueBase64: '' }, 'value'],
      [{ op: 'put', key: 'k' }, 'value'],
      [{ op: 'put', key: 'k', valueBase64: 'a=b!' }, 'valueBase64'],
      [{ ...put, value: 'v'.repeat(batchLimits.valueBytesMax + 1) }, 'BODY_TOO_LARGE'],
    ];
    assert.deepEqual(
      await outcomesOf(
        url,
        cases.map(([operation]) => operation),
      ),
      cases.map(([, outcome]) => outcome),
    );
    for (const body of [put, [], Array(batchLimits.operationsMax + 1).fill(put)])
      await assertError(await post(url, body), 400, 'INVALID_ARGUMENT');
    await assertError(await post(url, 'v'.repeat(batchLimits.bytesMax)), 413, 'BODY_TOO_LARGE');
  });

  await t.test('any value returns as it was, and an answer has a bounded size', async () => {
    const client = createClient({ urls: [url] });
    const largest = Buffer.alloc(batchLimits.valueBytesMax, 'v');
    const values = [
      largest,
      `${largest.toString()}v`,
      '',
      '"\\',
      '\uFEFF🦊\u2028\n',
      Buffer.of(0, 255),
    ];
    const written = await Promise.all(values.map((value, at) => client.put(`${at}`, value)));
    const found = await Promise.all(values.map((_, at) => client.get(`${at}`)));
    assert.deepEqual(
      found.map((each) => [each?.value, each?.index]),
      values.map((value, at) => [new Uint8Array(Buffer.from(value)), written[at]?.index]),
    );
    const outcomes = await outcomesOf(url, Array(66).fill({ op: 'get', key: '0' }));
    assert.equal(outcomes.filter((each) => each === 'tooLarge').length, 2);
  });
});

test('a slow operation holds back no other, and counts as a request until it ends', async (t) => {
  const { url, service } = await fakeServer(t, { limits: { requestsMax: 4 } });
  const release = service.hold();
  const route = service.node.route('fast');
  t.mock.method(service.node, 'route', (key: string) => {
    if (key === 'fast') service.hold()();
    return route;
  });
  const client = createClient({ urls: [url] });
  const slow = client.put('slow', '');
  assert.equal((await client.put('fast', '')).index, 1);
  const three = Array(3).fill({ op: 'put', key: 'k', value: '' });
  assert.deepEqual(await outcomesOf(url, three), ['written', 'QUEUE_FULL', 'QUEUE_FULL']);
  release();
  assert.equal((await slow).index, 3);
  assert.deepEqual(await outcomesOf(url, three), ['written', 'written', 'written']);
});

test('reads of a partition share one read, unless its range or its replica moves meanwhile', async (t) => {
  const { url, service } = await fakeServer(t);
  const { node, calls } = service;
  await outcomesOf(
    url,
    ['k', 'l'].map((key) => ({ op: 'put', key, value: key })),
  );
  const route = node.route('k');
  t.mock.method(node, 'route', () => route);
  for (const [meanwhile, queryCount] of [
    [async () => {}, 0],
    [async () => service.changeMap(), 2],
    [() => Promise.reject(fakeError('NO_REPLICA')), 2],
  ] as const) {
    route.read = (reader) => meanwhile().then(() => reader(route.partitionId));
    calls.length = 0;
    assert.deepEqual(
      await outcomesOf(
        url,
        ['k', 'l'].map((key) => ({ op: 'get', key })),
      ),
      ['k', 'l'],
    );
    assert.equal(calls.length, queryCount);
  }
});

test('an unexpected error of an operation is logged, and ends its batch', async (t) => {
  const events: string[] = [];
  const { url, service } = await fakeServer(t, { observer: ({ name }) => void events.push(name) });
  service.fail(new TypeError('a bug'));
  await assertError(await post(url, [{ op: 'delete', key: 'k' }]), 500, 'INTERNAL_ERROR');
  assert.deepEqual(events, ['http-request-failed']);
});
