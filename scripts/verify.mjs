// `npm run verify`: the gate. It reads and judges, it fixes nothing (`npm run fix` does); all steps
// run, so that one look shows everything.

import process from 'node:process';
import { install, note, succeeds, tool } from './bootstrap.mjs';

install();

const blog = ['examples/blog/blog.ts', '--migrations', 'examples/blog/drizzle'];

/** @type {[string, readonly string[]][]} */
const steps = [
  // The examples import the built package, so it must be there before they are checked.
  ['types and borders', ['scripts/build.mjs']],
  // The blog imports its folder of builds, which has the code of its packages and is not committed.
  ['build of the blog', ['dist/server/main.js', 'freeze', ...blog]],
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

const failed = steps.filter(([name, args]) => {
  note(`verify: ${name}`);
  return !succeeds(args);
});
if (failed.length > 0) note(`verify: failed: ${failed.map(([name]) => name).join(', ')}`);
else note('verify: all good');
process.exit(failed.length > 0 ? 1 : 0);
