// Ends test processes that hang. Node's runner fails a test that times out, but then waits for its
// process, which whatever the test left behind keeps alive. This runs in the runner
// (--test-global-setup), so it also ends a process in an endless loop. Unlike --test-force-exit it
// cannot cut a run short unnoticed: what it ends has failed.

import { spawnSync } from 'node:child_process';
import { subscribe } from 'node:diagnostics_channel';
import process from 'node:process';

/** @typedef {import('node:child_process').ChildProcess} ChildProcess */

/** Milliseconds in which a process has to begin its next test, or end. Set by `test-runner.mjs`. */
const hangMs = Number(process.env.TEST_HANG_MS);

export function globalSetup() {
  // Only the runner watches, not the test processes.
  if (process.env.NODE_TEST_CONTEXT !== undefined) return;
  subscribe('child_process', (message) => {
    const { process: child } = /** @type {{ process: ChildProcess }} */ (message);
    child.once('spawn', () => watch(child));
  });
}

/** @param {ChildProcess} child */
function watch(child) {
  const timer = setTimeout(() => end(child), hangMs);
  // Other output does not count: what a test left behind may print for ever.
  child.stdout?.on('data', (/** @type {Buffer} */ events) => {
    if (events.includes('test:dequeue')) timer.refresh();
  });
  child.once('close', () => clearTimeout(timer));
}

/** @param {ChildProcess} child */
function end(child) {
  const problem = `${child.spawnargs.at(-1)} hangs: no test has begun for ${hangMs} ms`;
  process.stderr.write(`${problem}\n`);
  process.exitCode = 1;
  const isRunning = child.exitCode === null && child.signalCode === null;
  for (const id of isRunning && child.pid !== undefined ? familyOf(child.pid) : []) {
    try {
      process.kill(id, 'SIGKILL');
    } catch (error) {
      if (/** @type {NodeJS.ErrnoException} */ (error).code !== 'ESRCH') throw error;
    }
  }
  // A process that has outlived its parent may hold the other ends.
  child.stdout?.push(null);
  child.stderr?.push(null);
}

/**
 * A process and its descendants; without `ps` only the process.
 *
 * @param {number} id
 */
function familyOf(id) {
  const { stdout } = spawnSync('ps', ['-A', '-o', 'pid=', '-o', 'ppid='], { encoding: 'utf8' });
  const rows = [...(stdout ?? '').matchAll(/(\d+) +(\d+)/g)];
  const family = new Set([id]);
  for (const member of family)
    for (const [, own, parent] of rows) if (Number(parent) === member) family.add(Number(own));
  return family;
}
