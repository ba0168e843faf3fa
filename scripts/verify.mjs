// `npm run verify`: the static checks. It fixes nothing (`npm run fix` does); all steps run, so
// that one look shows everything.

import { execFile } from 'node:child_process';
import process from 'node:process';
import { install, nodePath, note, root, tool } from './bootstrap.mjs';

install();

const blog = ['examples/blog/blog.ts', '--migrations', 'examples/blog/drizzle'];

/** @typedef {[name: string, args: readonly string[]]} Step */

/** @type {Step[]} */
const builds = [
  // The examples import the built package, so it must be there before they are checked.
  ['types and borders', ['scripts/build.mjs']],
  // The blog imports its folder of builds, which has the code of its packages and is not committed.
  ['build of the blog', ['dist/server/main.js', 'freeze', ...blog]],
];

/** @type {Step[]} */
const checks = [
  ['types of tests and scripts', [tool('typescript', 'tsc'), '-b']],
  ['format and lint', [tool('@biomejs/biome', 'biome'), 'check', '--error-on-warnings']],
  [
    'promises and types in use',
    [tool('oxlint', 'oxlint'), '--type-aware', '--deny-warnings', '--format=unix'],
  ],
  ['tidy', ['--test', '--test-reporter=dot', 'test/repository/{borders,tidy}.test.ts']],
  ['owners of state', ['scripts/owners.ts']],
  ['nothing unused', [tool('knip', 'knip'), '--no-progress']],
  ['generated files', ['scripts/generated-files.ts', '--check']],
  ['lock file', ['scripts/complete-lock.mjs', '--check']],
  ['package', [tool('publint', 'publint'), 'run', '--strict']],
];

/** @type {string[]} */
const failed = [];
await runInTurn(builds);
// Most checks use one processor, so two run at once.
const remaining = checks.values();
await Promise.all([runInTurn(remaining), runInTurn(remaining)]);
note(failed.length > 0 ? `verify: failed: ${failed.join(', ')}` : 'verify: all good');
process.exitCode = failed.length > 0 ? 1 : 0;

/** @param {Iterable<Step>} steps */
async function runInTurn(steps) {
  for (const [name, args] of steps) {
    const startMs = performance.now();
    await new Promise((resolve) => {
      execFile(nodePath(), args, { cwd: root, maxBuffer: 2 ** 26 }, (error, stdout, stderr) => {
        note(`verify: ${name} (${Math.round((performance.now() - startMs) / 1_000)} s)`);
        if (error !== null) failed.push(name);
        process.stdout.write(stdout + stderr, resolve);
      });
    });
  }
}
