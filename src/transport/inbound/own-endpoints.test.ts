// Which addresses of its host a node claims.

import assert from 'node:assert/strict';
import type { NetworkInterfaceInfo } from 'node:os';
import { test } from 'node:test';
import { aliasesOf } from './own-endpoints.ts';

const listed = (internal: boolean, ...addresses: string[]) =>
  addresses.map((address) => ({ address, internal }) as NetworkInterfaceInfo);
const host = () => ({
  lo: listed(true, '127.0.0.1', '::1'),
  eth0: listed(false, '10.0.0.1', '10.0.0.2', 'fd00::1'),
});

test('a node claims its port in the other family, and at the addresses where it listens', () => {
  assert.deepEqual(aliasesOf('10.0.0.1:80', host), ['[fd00::1]:80']);
  assert.deepEqual(aliasesOf('0.0.0.0:80', host), ['10.0.0.1:80', '10.0.0.2:80', '[fd00::1]:80']);
  assert.deepEqual(aliasesOf('127.0.0.1:80', host), ['[::1]:80']);
});

test('a node claims nothing while the system lists no interfaces', () => {
  const failing = () => {
    throw Object.assign(new Error('too many open files'), { code: 'ERR_SYSTEM_ERROR' });
  };
  assert.deepEqual(aliasesOf('0.0.0.0:80', failing), []);
});
