// How the files that a process may open are shared out.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { test } from 'node:test';
import { lacks } from '../../../test/support/needs.ts';
import { connectionShares, openFilesMax } from './open-files.ts';

test('connections leave files for the log store, however few there are', () => {
  assert.deepEqual(connectionShares(Number.POSITIVE_INFINITY), { http: 10_000, node: 1_024 });
  assert.deepEqual(connectionShares(1_024), { http: 634, node: 317 });
  assert.deepEqual(connectionShares(128), { http: 37, node: 18 });
  assert.deepEqual(connectionShares(64), { http: 8, node: 8 });
});

test('the limit is that of the shell', { skip: lacks('Linux') }, () => {
  const limit = execFileSync('sh', ['-c', 'ulimit -n'], { encoding: 'utf8' }).trim();
  assert.equal(openFilesMax(), limit === 'unlimited' ? Number.POSITIVE_INFINITY : Number(limit));
});
