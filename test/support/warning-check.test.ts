// The check for warnings, on a file of tests whose nodes log some.
// Slow: it starts the test runner, and a process within it.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { quickStart } from './quick-start.ts';
import { temporaryDirectory } from './temporary-directory.ts';

const urlOf = (path: string): string => JSON.stringify(new URL(path, import.meta.url).href);

const logging = `
  const { limitRepeats } = await import(${urlOf('../../src/time/repeats.ts')});
  const log = (level, name) => limitRepeats(() => {})({ level, name, fields: {} });`;

const tests = `
  import { execFileSync } from 'node:child_process';
  import { test } from 'node:test';
  const { expectWarnings } = await import(${urlOf('warnings.ts')});
  ${logging}
  test('expected', (t) => (expectWarnings(t, 'disk-full'), log('warn', 'disk-full')));
  test('expected by an earlier test', () => log('warn', 'disk-full'));
  test('information', () => log('info', 'leader-changed'));
  test('timing', () => log('warn', 'backup-waits'));
  test('error with the name of one of timing', () => log('error', 'backup-waits'));
  test('clean-up', (t) => t.after(() => log('warn', 'disk-full')));
  test('child', () => {
    const program = ${JSON.stringify(`${logging} log('error', 'node-failed');`)};
    execFileSync(process.execPath, [${JSON.stringify(quickStart)}, '--input-type=module', '-e', program], { stdio: 'ignore' });
  });`;

test('a test of the server fails on a warning that it does not expect, also in a child process', (t) => {
  const folder = join(temporaryDirectory(t), 'test/server');
  mkdirSync(folder, { recursive: true });
  writeFileSync(join(folder, 'tests.mjs'), tests);
  const check = `--import=${new URL('warning-check.ts', import.meta.url).href}`;
  const words = ['--test', '--test-reporter=tap', check, join(folder, 'tests.mjs')];
  const env = { ...process.env, NODE_TEST_CONTEXT: undefined };
  const { stdout } = spawnSync(process.execPath, words, { env, encoding: 'utf8' });
  assert.deepEqual(stdout.match(/^(?:not )?ok .*/gm), [
    'ok 1 - expected',
    'not ok 2 - expected by an earlier test',
    'ok 3 - information',
    'ok 4 - timing',
    'not ok 5 - error with the name of one of timing',
    'not ok 6 - clean-up',
    'not ok 7 - child',
  ]);
});
