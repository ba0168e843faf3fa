// Directories of demo runs: a fresh one each time, the last one kept, nothing else touched.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { makeRunDirectory } from './run-directory.ts';

test('a new run removes the directories of ended runs, and nothing else', (t) => {
  const parent = temporaryDirectory(t);
  const endedProcess = spawnSync(process.execPath, ['--version']).pid;
  const ended = join(parent, `demo-20260101000000-${endedProcess}`);
  // In a container every run may have the same process id.
  const namesake = join(parent, `demo-20260101000000-${process.pid}`);
  const running = join(parent, `demo-20260101000000-${process.ppid}`);
  const foreign = join(parent, 'my-data');
  for (const directory of [ended, namesake, running, foreign]) {
    mkdirSync(directory);
    writeFileSync(join(directory, 'file'), 'x');
  }
  const made = makeRunDirectory(parent, Date.UTC(2026, 0, 2, 3, 4, 5));
  assert.equal(made, join(parent, `demo-20260102030405-${process.pid}`));
  assert.deepEqual([made, running, foreign].map(existsSync), [true, true, true]);
  assert.deepEqual([ended, namesake].map(existsSync), [false, false]);
});

test('a place that cannot be written to is a typed error that names the option', (t) => {
  const parent = temporaryDirectory(t);
  const file = join(parent, 'file');
  writeFileSync(file, '');
  assert.throws(() => makeRunDirectory(file, 0), {
    code: 'INVALID_OPTION',
    message: /^--data: .*file/,
  });
});
