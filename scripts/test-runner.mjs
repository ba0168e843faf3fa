// How Node's test runner is started, for `npm test`, `npm run test:all` and `npm run soak`.

import { availableParallelism } from 'node:os';
import path from 'node:path';
import process from 'node:process';
import { root } from './bootstrap.mjs';

/** One more than processors: many tests wait for real time-outs, disks and processes. */
const processesAtOnce = availableParallelism() + 1;

/**
 * Sets the variables that the runner and its tests inherit.
 *
 * @param {number} timeoutMs for one test; it only ends one that hangs
 * @param {string} reporter
 * @returns {readonly string[]} the options of Node.js
 */
export function prepareRunner(timeoutMs = 300_000, reporter = './scripts/test-reporter.mjs') {
  // Every test file and every node of a test is a process that loads the same sources: compiled
  // once, each starts in half the time.
  process.env.NODE_COMPILE_CACHE ??= path.join(root, '.kommander/compile-cache');
  // Room for a test that times out, and for its clean-up. No prefix: servers refuse unknown
  // KOMMANDER_ variables.
  process.env.TEST_HANG_MS ??= String(timeoutMs + 180_000);
  return [
    '--test',
    // It ends test processes that hang.
    '--test-global-setup=./scripts/test-watchdog.mjs',
    '--import=./test/support/plain-imports.ts',
    '--import=./test/support/property-seed.ts',
    '--import=./test/support/cluster-seed.ts',
    '--import=./test/support/warning-check.ts',
    `--test-reporter=${reporter}`,
    `--test-timeout=${timeoutMs}`,
    `--test-concurrency=${processesAtOnce}`,
  ];
}
