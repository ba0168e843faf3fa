// A Node.js that is too old is refused before anything is written.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import { test } from 'node:test';
import { openNode } from '../../../src/index.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const refusal = /needs Node\.js 26 or newer, which opens the same data; this is 24\.24\.0/;

test('openNode refuses a Node.js before 26, and writes nothing', async (t) => {
  const directory = temporaryDirectory(t);
  t.mock.property(process.versions, 'node', '24.24.0');
  const opening = openNode({ data: join(directory, 'data') }).then((node) => node.close());
  await assert.rejects(opening, { code: 'MISSING_DEPENDENCY', message: refusal });
  assert.deepEqual(readdirSync(directory), []);
});

test('the command line refuses a Node.js before 26 (slow)', () => {
  const pretence = `Object.defineProperty(process.versions, 'node', { value: '24.24.0' })`;
  const main = join(import.meta.dirname, '../../../src/server/main.ts');
  const words = [`--import=data:text/javascript,${pretence}`, main, '--version'];
  const { status, stdout, stderr } = spawnSync(process.execPath, words, { encoding: 'utf8' });
  assert.deepEqual([status, stdout], [1, '']);
  assert.match(stderr, refusal);
});
