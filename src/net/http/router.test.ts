// Which route answers a request, and what is said when none does.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { openRouter } from './router.ts';

const find = openRouter(
  {
    'GET /v1/kv/{key}': 'get',
    'PUT /v1/kv/{key}': 'put',
    'GET /v1/kv': 'list',
    'GET /v2/{partition}/{key}': 'both',
    'POST /v1/partitions/{partition}/transfer': 'transfer',
  },
  { key: '.*', partition: '\\d{1,10}' },
);

test('a route is found by method and path, with the text of its parameter', () => {
  assert.deepEqual(find('PUT', '/v1/kv/a/b%2F'), { route: 'put', captured: 'a/b%2F', further: [] });
  assert.deepEqual(find('GET', '/v1/kv/'), { route: 'get', captured: '', further: [] });
  assert.deepEqual(find('HEAD', '/v1/kv'), { route: 'list', captured: '', further: [] });
  assert.equal(find('POST', '/v1/partitions/12/transfer').captured, '12');
  assert.deepEqual(find('GET', '/v2/7/a/b'), { route: 'both', captured: '7', further: ['a/b'] });
});

test('an unknown path is refused by name, and another method with those that the path takes', () => {
  for (const path of ['/', '/v1', '/v1/kv2', '/v1/partitions/x/transfer', '/a/v1/kv']) {
    assert.throws(() => find('GET', path), { code: 'ROUTE_NOT_FOUND', details: { path } });
  }
  assert.throws(() => find('POST', '/v1/kv/a'), {
    code: 'METHOD_NOT_ALLOWED',
    details: { allow: ['GET', 'HEAD', 'PUT'] },
  });
});
