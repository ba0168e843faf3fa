// A program whose standard error is a pipe that nobody reads any more.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import process from 'node:process';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { environmentWith } from '../../support/environment.ts';

const from = (path: string): string =>
  `await import('${new URL(`../../../src/${path}.ts`, import.meta.url).href}')`;

/** Each defines `print`. */
const printers = {
  'the default logger': `const log = (${from('open/defaults')}).standardErrorLog('a');
    const print = (name = 'trouble') => log({ level: 'warn', name, fields: {} });`,
  'a warning of an adapter': `const { knownOptions } = ${from('ports/known-options')};
    const print = () => knownOptions('adapter', { odd: 1 }, []);`,
  'a worker of workflows': `const { Reporter } = ${from('workflows/worker/error-reports')};
    const print = () => new Reporter({ monotonicMs: () => 0 }).reportServiceError(new Error());`,
};

/**
 * Runs `before`, closes the pipe, prints in several turns, and then lets the application write.
 * @returns the standard output
 */
async function outputOf(printer: string, before = ''): Promise<string> {
  const source = `${printer}
    const { setImmediate: turn } = await import('node:timers/promises');
    process.on('uncaughtExceptionMonitor', () => process.stdout.write('ended'));
    ${before}
    process.stdout.write('begun, ');
    await process.stdin.toArray();
    for (let count = 0; count < 4 || process.stderr.writableLength > 0; count++) {
      if (count < 4) for (let line = 0; line < 20; line++) print();
      await turn();
    }
    process.stdout.write('went on, ');
    process.stderr.write('of the application');`;
  const env = environmentWith();
  const child = spawn(process.execPath, ['--input-type=module', '-e', source], { env });
  await once(child.stdout, 'readable');
  await once(child.stderr.destroy(), 'close');
  child.stdin.end();
  return text(child.stdout);
}

const expected = 'begun, went on, ended';

for (const [name, printer] of Object.entries(printers))
  test(`${name} drops its lines, and the application's own write still fails (slow)`, async () => {
    assert.equal(await outputOf(printer), expected);
  });

// On Windows, a write to a full pipe blocks.
const skip = process.platform === 'win32';

test('lines that wait in a full pipe are dropped too (slow)', { skip }, async () => {
  const before = `print('x'.repeat(4_000_000));`;
  assert.equal(await outputOf(printers['the default logger'], before), expected);
});

test('lines are dropped also while a thread is piped to standard error (slow)', async () => {
  const before = `const { Worker } = await import('node:worker_threads');
    new Worker('setInterval(() => {}, 1000)', { eval: true, execArgv: [] }).unref();`;
  assert.equal(await outputOf(printers['the default logger'], before), expected);
});
