// Which names a name may stand for.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { machineSearchRules, searchedNames, searchRulesOf } from './search-names.ts';

test('of resolv.conf the last search list and the last ndots count, without comments', () => {
  const text = `
# search comment.test
;search comment.test
domain first.test
search\tdefault.svc.cluster.local  svc.cluster.local. # not this
options ndots:2 timeout:1
options rotate ndots:5\r
nameserver fe80::1%eth0`;
  assert.deepEqual(searchRulesOf(text), {
    domains: ['default.svc.cluster.local', 'svc.cluster.local'],
    dotsMin: 5,
    zonedServer: 'fe80::1%eth0',
  });
  assert.deepEqual(searchRulesOf('search a\ndomain b c'), { domains: ['b'], dotsMin: 1 });
  assert.deepEqual(searchRulesOf('search .'), { domains: [], dotsMin: 1 });
});

test('of very long lists 32 domains count, and 15 dots', () => {
  const domains = Array.from({ length: 100 }, (_, at) => `d${at}`);
  const rules = searchRulesOf(`search ${domains.join(' ')}\noptions ndots:99`);
  assert.deepEqual(rules, { domains: domains.slice(0, 32), dotsMin: 15 });
});

test('a machine without resolv.conf has no search domains', async () => {
  assert.deepEqual(await machineSearchRules('/nowhere/resolv.conf'), { domains: [], dotsMin: 1 });
});

test('a name with few dots is looked for in the domains first, one with a closing dot nowhere else', () => {
  const rules = { domains: ['x', 'y'], dotsMin: 2 };
  assert.deepEqual(searchedNames('a.b', rules), ['a.b.x', 'a.b.y', 'a.b']);
  assert.deepEqual(searchedNames('a.b.c', rules), ['a.b.c', 'a.b.c.x', 'a.b.c.y']);
  assert.deepEqual(searchedNames('a.b.', rules), ['a.b']);
});
