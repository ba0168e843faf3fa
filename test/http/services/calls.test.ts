// The typed client and the plain routes of a service, against one node with four partitions.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { inspect } from 'node:util';
import { batchLimits } from '../../../src/client/protocol/batch.ts';
import { keptNamesMax } from '../../../src/client/services/proxy.ts';
import { command, defineMachine, isKommanderError } from '../../../src/index.ts';
import { assertError } from '../../server/http/support.ts';
import { shop } from './shop.ts';
import { openPorts, prefixToken } from './support.ts';

const hidden = defineMachine({ initial: () => ({}), commands: { wipe: () => 1 } });
const ports = await openPorts({ machines: { shop, hidden }, partitions: 4 });
after(() => ports.close());
const remote = ports.client().service<typeof shop>('shop');
const path = '/v1/services/shop';

test('a client has the results, refusals and consistencies of node.service', async () => {
  assert.equal(await remote.offer({ show: 'hamlet', seats: 5 }), 5);
  const { free } = await remote.book({ show: 'hamlet', seats: 2 });
  assert.equal(free, 3);
  const attempt = await remote.book.attempt({ show: 'hamlet', seats: 4 });
  assert.equal(attempt.refusal === 'SOLD_OUT' && attempt.details.free, 3);
  await assert.rejects(remote.book({ show: 'hamlet', seats: 4 }), {
    code: 'COMMAND_REFUSED',
    details: { refusal: 'SOLD_OUT' },
    cause: { free: 3 },
  });
  await assert.rejects(remote.note({ show: 'hamlet', note: 'throw' }), { code: 'COMMAND_FAILED' });
  assert.equal(await remote.free('hamlet'), 3);
  assert.equal(await remote.free('hamlet', { consistency: 'bounded', maxStalenessMs: 1_000 }), 3);
  assert.equal(await remote.total(), 3);
});

test('values that JSON would change arrive as they were, both ways', async () => {
  const bytes = new Uint8Array([9, 1, 2, 9]).subarray(1, 3);
  const notes = [
    undefined,
    null,
    'd',
    Number.POSITIVE_INFINITY,
    2n ** 70n,
    bytes,
    new Uint8Array(0),
    [undefined],
  ];
  const nested = { at: new Date(5), seats: new Map([[1n, new Set(['a'])]]), none: undefined };
  for (const note of [...notes, nested]) {
    assert.deepEqual(await remote.note({ show: 'values', note }), note);
    assert.deepEqual(await remote.noteOf('values'), note);
  }
  await assert.rejects(remote.note({ show: 'values', note: Number.NaN }), /would store NaN/);
});

test('bad input is refused without effect', async () => {
  const refused = { code: 'INVALID_ARGUMENT', mayHaveCommitted: false };
  await assert.rejects(remote.book({ show: 'hamlet', seats: -1 }), refused);
  await assert.rejects(remote.note({ show: 'bad', note: { run() {} } }), {
    ...refused,
    message: /at input\.note\.run/,
  });
  await assert.rejects(remote.note({ show: 'bad', note: 'x'.repeat(1_100_000) }), {
    code: 'BODY_TOO_LARGE',
  });
  const seats = { show: 'bad', seats: 1 };
  await assert.rejects(remote.offer(seats, { consistency: 'local' } as object), refused);
  await assert.rejects(remote.offer(seats, { sequence: 1 }), { code: 'INVALID_OPTION' });
  assert.deepEqual([await remote.noteOf('bad'), await remote.free('bad')], [undefined, 0]);
});

test('even a token with full access reaches only what is public', async () => {
  const unknown = { code: 'ROUTE_NOT_FOUND', mayHaveCommitted: false };
  // @ts-expect-error It is not public.
  const reset = remote.reset as (show: string) => Promise<unknown>;
  await assert.rejects(reset('hamlet'), { ...unknown, message: /it has offer, book, / });
  for (const name of ['shops', 'hidden'])
    await assert.rejects(ports.client().service<typeof shop>(name).free('hamlet'), {
      ...unknown,
      message: /; it has shop\./,
    });
  for (const name of ['reset', '_page', 'constructor', '__proto__'])
    await assertError(await ports.post(`${path}/${name}`, '"hamlet"'), 404, 'ROUTE_NOT_FOUND');
  assert.equal(await remote.free('hamlet'), 3);
});

test('a wrong name fails soon, also while a node cannot be reached', async () => {
  let count = 0;
  const client = ports.client({
    urls: [...ports.urls, 'http://127.0.0.1:1'],
    fetch(url, init) {
      count += 1;
      if (url.startsWith(`${ports.urls[0]}/`)) return fetch(url, init);
      throw Object.assign(new Error('refused'), { code: 'ECONNREFUSED' });
    },
  });
  await assert.rejects(client.service<typeof shop>('shops').total(), { code: 'ROUTE_NOT_FOUND' });
  assert.equal(count, 7);
});

test('the proxy can be awaited and printed, and keeps a bounded number of names', async () => {
  assert.equal(await Promise.resolve(remote), remote);
  assert.deepEqual([JSON.stringify(remote), inspect(remote)], ['{}', 'Proxy({})']);
  assert.throws(() => ports.client().service(shop as never), { code: 'INVALID_ARGUMENT' });
  const any = ports.client().service('any') as Record<string, unknown>;
  for (let at = 0; at < keptNamesMax; at++) assert.equal(any[`m${at}`], any[`m${at}`]);
  assert.notEqual(any.further, any.further);
});

test('a token with prefixes works on the key that the node computes', async () => {
  const limited = ports.client({ token: prefixToken }).service<typeof shop>('shop');
  assert.equal(await limited.offer({ show: 'own/a', seats: 1 }), 1);
  assert.equal(await limited.free('seen/a'), 0);
  const denied = { code: 'PERMISSION_DENIED' };
  await assert.rejects(limited.offer({ show: 'seen/a', seats: 1 }), denied);
  await assert.rejects(limited.free('hamlet'), denied);
  await assert.rejects(limited.total(), { ...denied, message: /may not read all keys/ });
  await assert.rejects(limited.open({}), denied);
});

test('the hook decides, at once or later, and one that throws denies', async () => {
  const denied = { code: 'PERMISSION_DENIED', details: { reason: 'not-authorized' } };
  await assert.rejects(remote.book({ show: 'hamlet', seats: 13 }), denied);
  await assert.rejects(remote.offer({ show: 'later', seats: 1 }), denied);
  assert.equal(await remote.free('later'), 0);
  await assert.rejects(
    remote.free('broken'),
    (error) => isKommanderError(error, 'PERMISSION_DENIED') && !error.message.includes('secret'),
  );
  const event = ports.events.find(({ name }) => name === 'authorize-failed');
  assert.match(String(event?.fields.error), /a secret of the hook/);
});

test('a later version cannot drop the hook unnoticed', () => {
  const { initial, commands } = { initial: () => ({}), commands: { a: command({}, () => 1) } };
  const previous = defineMachine({ initial, commands, authorize: () => false });
  assert.throws(() => defineMachine({ initial, commands, version: 2, previous }), /authorize/);
});

test('commands that begin together are grouped, and each keeps its own outcome (slow)', async () => {
  const paths: string[] = [];
  let groupCount = 0;
  const counting = ports.client({
    batch: true,
    fetch(url, init) {
      paths.push(new URL(url).pathname);
      groupCount +=
        Buffer.from(init.body as Uint8Array)
          .toString()
          .split('"commands"').length - 1;
      return fetch(url, init);
    },
  });
  const service = counting.service<typeof shop>('shop');
  const shows = Array.from({ length: 40 }, (_, at) => `group${at}`);
  await Promise.all(shows.map((show) => service.book.attempt({ show, seats: 1 })));
  await Promise.all(shows.map((show) => service.offer({ show, seats: 2 })));
  [paths.length, groupCount] = [0, 0];
  const outcomes = await Promise.allSettled(
    shows.map((show, at) => service.book({ show, seats: [1, 3, 13, 0][at % 4] ?? 0 })),
  );
  const codes = outcomes.map((each) =>
    each.status === 'fulfilled' ? each.value.free : (each.reason as { code: string }).code,
  );
  const expected = [1, 'COMMAND_REFUSED', 'PERMISSION_DENIED', 'INVALID_ARGUMENT'];
  assert.deepEqual(codes, Array<unknown>(10).fill(expected).flat());
  assert.deepEqual([groupCount, paths[0]], [4, '/v1/batch']);
});

test('an answer that is too large for a batch is fetched alone', async () => {
  const note = 'x'.repeat(batchLimits.bytesMax);
  await ports.nodes[0]?.service(shop).note({ show: 'large', note });
  const [large, small] = await Promise.all([remote.noteOf('large'), remote.free('hamlet')]);
  assert.deepEqual([large === note, small], [true, 3]);
});

test('an idempotency key holds over clients and plain requests, also with a drawn key', async () => {
  const options = { idempotencyKey: 'order-1' };
  const seats = { show: 'once', seats: 1 };
  assert.equal(await remote.offer(seats, options), 1);
  const again = await ports.post(`${path}/offer`, JSON.stringify(seats), {
    'idempotency-key': 'order-1',
  });
  assert.deepEqual([await again.json(), again.headers.get('idempotent-replayed')], [1, 'true']);
  await assert.rejects(remote.offer({ ...seats, seats: 2 }, options), {
    code: 'IDEMPOTENCY_KEY_REUSED',
  });
  const drawn = { idempotencyKey: 'order-2' };
  assert.equal(await remote.open({}, drawn), await remote.open({}, drawn));
});

test('a plain route takes the input and gives the result as JSON', async () => {
  assert.equal(
    await (await ports.post(`${path}/free?consistency=local`, '"hamlet"')).text(),
    '3\n',
  );
  assert.equal(typeof (await (await ports.post(`${path}/total`)).json()), 'number');
  const refused = await ports.post(`${path}/book`, '{"show":"hamlet","seats":9}');
  const { details, cause } = (await refused.json()) as Record<string, unknown>;
  assert.deepEqual([refused.status, details, cause], [409, { refusal: 'SOLD_OUT' }, { free: 3 }]);
  for (const body of ['hamlet', '{"show":"a","note":9007199254740993}', '{"__proto__":1}', 'd[1]'])
    await assertError(await ports.post(`${path}/note`, body), 400, 'INVALID_ARGUMENT');
});

test('a plain route converts what JSON lacks, and says so if it cannot', async () => {
  const note = [new Date(0), 5n, Buffer.from('hi'), new Map([['a', new Set([1])]]), undefined];
  const local = ports.nodes[0]?.service(shop);
  await local?.note({ show: 'plain', note });
  assert.deepEqual(await (await ports.post(`${path}/noteOf`, '"plain"')).json(), [
    '1970-01-01T00:00:00.000Z',
    '5',
    'aGk=',
    [['a', [1]]],
    null,
  ]);
  const cycle: unknown[] = [];
  cycle.push(cycle);
  await local?.note({ show: 'plain', note: cycle });
  await assertError(await ports.post(`${path}/noteOf`, '"plain"'), 400, 'REQUEST_REFUSED');
  assert.deepEqual(await remote.noteOf('plain'), cycle);
});
