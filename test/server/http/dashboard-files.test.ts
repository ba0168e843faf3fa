// Which files of the dashboard are served, to whom, and under which policy.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { openServerApi } from '../../../src/server/api.ts';

test('a starting server gives everybody the files of the page, and nothing else (slow)', async (t) => {
  const api = await openServerApi({
    listen: '127.0.0.1:0',
    tokens: { token: 'a-token-of-the-test' },
  });
  t.after(() => api.close());
  const get = (path: string): Promise<Response> => fetch(`http://${api.endpoint}${path}`);
  const policy = (await get('/')).headers.get('content-security-policy') ?? '';
  assert.match(
    policy,
    /^default-src 'none';.* frame-ancestors 'none';.* require-trusted-types-for/,
  );
  assert.doesNotMatch(policy, /unsafe|[*:]/);
  for (const [path, status] of Object.entries({
    '/dashboard/main.js': 200,
    '/dashboard/tsconfig.json': 404,
    '/dashboard/..%2Findex.js': 404,
    '/v1/access': 401,
  }))
    assert.equal((await get(path)).status, status, path);
});

test('every module that the page imports is served (slow)', async (t) => {
  const api = await openServerApi({ listen: '127.0.0.1:0' });
  t.after(() => api.close());
  const names = new Set(['main.js']);
  for (const name of names) {
    const response = await fetch(`http://${api.endpoint}/dashboard/${name}`);
    assert.equal(response.status, 200, name);
    const imports = (await response.text()).matchAll(/\} from "\.\/([\w-]+\.js)"/g);
    for (const [, imported = ''] of imports) names.add(imported);
  }
  assert.ok(names.has('shell-word.js'), 'also those from outside of its folder');
});
