// Entity tags and conditional requests (RFC 9110 §13) against a real node.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { conditionalWritesMax } from '../../../src/server/keys/routes/conditional-writes.ts';
import { commandEntryType, encodeCommand } from '../../../src/server/keys/store/command.ts';
import { singleServer } from '../../support/real-nodes.ts';
import { assertError, openFixture } from './support.ts';

type Fields = Readonly<Record<string, string>>;

function ask(url: string, method: string, headers: Fields = {}, body = 'new'): Promise<Response> {
  return fetch(url, { method, headers, body: method === 'PUT' ? body : null });
}

test('conditional requests (slow)', async (t) => {
  const server = await singleServer(t);
  const url = `${server}/v1/kv/k`;

  await t.test('each method does what its conditions allow, and nothing else', async () => {
    // TAG is that of the key. The statuses are for GET, PUT and DELETE, and then for PUT of a
    // missing key.
    for (const [ifMatch, ifNoneMatch, expected] of [
      ['TAG', undefined, [200, 200, 200, 412]],
      ['"1000", ,"a,b",TAG , "1001"', undefined, [200, 200, 200, 412]],
      ['"0", "1000", W/TAG', undefined, [412, 412, 412, 412]],
      ['*', undefined, [200, 200, 200, 412]],
      [undefined, '*', [304, 412, 412, 200]],
      [undefined, '"1000", W/TAG', [304, 412, 412, 200]],
      [undefined, '"0", "1000"', [200, 200, 200, 200]],
      ['"1000"', 'TAG', [412, 412, 412, 412]],
      ['*', '*', [304, 412, 412, 412]],
      ['7', undefined, [400, 400, 400, 400]],
      [undefined, '*, "7"', [400, 400, 400, 400]],
    ] as const) {
      const statuses: number[] = [];
      for (const [at, method] of ['GET', 'PUT', 'DELETE', 'PUT'].entries()) {
        const tag = (await ask(url, 'PUT', {}, 'old')).headers.get('etag') ?? '';
        if (at === 3) await ask(url, 'DELETE');
        const { status } = await ask(url, method, {
          ...(ifMatch && { 'if-match': ifMatch.replace('TAG', tag) }),
          ...(ifNoneMatch && { 'if-none-match': ifNoneMatch.replace('TAG', tag) }),
        });
        statuses.push(status);
        const isSame = (await ask(url, 'HEAD')).headers.get('etag') === (at === 3 ? null : tag);
        assert.equal(isSame, method === 'GET' || status !== 200);
      }
      assert.deepEqual(statuses, expected, `${ifMatch} and ${ifNoneMatch}`);
    }
  });

  await t.test(
    'a missing key is 404 first, 304 has no length, and if-index counts too',
    async () => {
      for (const method of ['GET', 'DELETE'])
        for (const tags of ['*', '"5"'])
          await assertError(
            await ask(`${url}-no`, method, { 'if-match': tags }),
            404,
            'KEY_NOT_FOUND',
          );
      const tag = (await ask(url, 'PUT')).headers.get('etag') ?? '';
      const { status, headers } = await ask(url, 'GET', { 'if-none-match': tag });
      assert.deepEqual(
        [status, headers.get('etag'), headers.get('content-length')],
        [304, tag, null],
      );
      const exact = `${url}?if-index=${tag.slice(1, -1)}`;
      assert.equal((await ask(`${url}?if-index=1000`, 'PUT', { 'if-match': tag })).status, 412);
      assert.equal((await ask(exact, 'PUT', { 'if-none-match': tag })).status, 412);
      assert.equal((await ask(exact, 'PUT', { 'if-match': '*' })).status, 200);
    },
  );

  await t.test('of concurrent writes, all pass that may, and only those', async () => {
    const passedCount = async (headers: Fields): Promise<number> => {
      const all = await Promise.all(Array.from({ length: 8 }, () => ask(url, 'PUT', headers)));
      return all.filter(({ ok }) => ok).length;
    };
    assert.equal(await passedCount({ 'if-match': '*' }), 8);
    const tag = (await ask(url, 'HEAD')).headers.get('etag');
    assert.equal(await passedCount({ 'if-match': `"1", ${tag}` }), 1);
  });

  await t.test('a repetition gets the first answer, whatever has become of the key', async () => {
    const once = { 'if-match': '*', 'idempotency-key': 'once' };
    const [first, twin] = await Promise.all([ask(url, 'PUT', once), ask(url, 'PUT', once)]);
    await ask(url, 'DELETE');
    const again = await ask(url, 'PUT', once);
    assert.deepEqual([again.status, again.headers.get('idempotent-replayed')], [200, 'true']);
    assert.equal(new Set([first, twin, again].map(({ headers }) => headers.get('etag'))).size, 1);
    await assertError(await ask(url, 'PUT', once, 'other'), 422, 'IDEMPOTENCY_KEY_REUSED');
    const refused = { ...once, 'idempotency-key': 'refused' };
    assert.equal((await ask(url, 'PUT', refused)).status, 412);
    await ask(url, 'PUT');
    assert.equal((await ask(url, 'PUT', refused)).status, 412);
  });

  await t.test('a route without tags does nothing under a false condition', async () => {
    const body = '[{"op":"delete","key":"k"}]';
    for (const headers of [{ 'if-match': '"2"' }, { 'if-match': '*' }, { 'if-none-match': '*' }]) {
      const response = await fetch(`${server}/v1/kv`, { method: 'POST', headers, body });
      await assertError(response, 412, 'CONDITION_FAILED');
    }
    assert.equal((await ask(url, 'GET')).status, 200);
    assert.equal((await ask(`${server}/v1/kv`, 'GET', { 'if-match': '"2"' })).status, 412);
    assert.equal((await ask(`${server}/v1/kv`, 'GET', { 'if-none-match': '*' })).status, 304);
    assert.equal((await ask(`${server}/v1/kv`, 'GET', { 'if-none-match': '"2"' })).status, 200);
  });
});

test('a condition is tested again after each write that comes between, up to a limit', async (t) => {
  const { api, service } = await openFixture(t);
  const route = service.node.route('k');
  const value = new Uint8Array();
  const rival = encodeCommand({ operation: 'put', key: 'k', value, ifIndex: undefined });
  let rivalCount = 0;
  t.mock.method(service.node, 'route', () => ({
    async replicate(type: string, data: Uint8Array) {
      if (rivalCount-- > 0) await route.replicate(commandEntryType, rival);
      return await route.replicate(type, data);
    },
  }));
  const url = `http://${api.endpoint}/v1/kv/k`;
  rivalCount = 2;
  const { details } = await assertError(
    await ask(url, 'PUT', { 'if-none-match': '"3"' }),
    412,
    'CONDITION_FAILED',
  );
  assert.equal(details.presentIndex, 3);
  rivalCount = conditionalWritesMax;
  assert.equal((await ask(url, 'PUT', { 'if-match': '*' })).status, 200);
  rivalCount = conditionalWritesMax + 1;
  await assertError(await ask(url, 'PUT', { 'if-match': '*' }), 429, 'QUEUE_FULL');
});
