// A healthy cluster is quiet. In the tests of the server, the demo, the examples and the manual, a
// test fails if a node has logged a warning or an error that it does not expect (`warnings.ts`), in
// this process or in one that descends from it. Loaded by `scripts/test-runner.mjs` with --import.

import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, sep } from 'node:path';
import process from 'node:process';
import { after, afterEach, type TestContext } from 'node:test';
import { isMainThread } from 'node:worker_threads';
import { unexpectedAtEnd } from './warnings.ts';

/** A file that imports the tests of a shared process has their folder in its path. */
const checkedFiles = /\/test\/(?:server|docs|examples)\/.*\.(?:test\.ts|mjs)$/;
const shownMax = 5;

if (isMainThread && checkedFiles.test(process.argv[1]?.replaceAll(sep, '/') ?? '')) {
  const folder = mkdtempSync(join(tmpdir(), 'kommander-warnings-'));
  process.once('exit', () => rmSync(folder, { recursive: true, force: true, maxRetries: 3 }));
  const file = join(folder, 'warnings');
  writeFileSync(file, '');
  const recorder = new URL('../../scripts/test-warnings.mjs', import.meta.url).href;
  // No prefix: servers refuse unknown KOMMANDER_ variables.
  process.env.TEST_WARNINGS_FILE = file;
  process.env.NODE_OPTIONS = `${process.env.NODE_OPTIONS ?? ''} --import=${recorder}`.trim();
  await import(recorder);

  let checkedCount = 0;
  const check = (t?: TestContext): void => {
    const lines = readFileSync(file, 'utf8').split('\n').slice(checkedCount, -1);
    checkedCount += lines.length;
    const unexpected = unexpectedAtEnd(t, lines);
    if (unexpected.length === 0) return;
    const kinds = new Map(unexpected.map((line) => [line.split(' ', 2)[1], line]));
    const shown = [...kinds.values()].slice(0, shownMax).join('\n');
    assert.fail(`nodes have logged what the test does not name in expectWarnings:\n${shown}`);
  };
  // As the last of its own hooks, so that what the test's clean-up causes counts for it.
  afterEach((t) => (t as TestContext).after(() => check(t as TestContext)));
  after(() => check());
}
