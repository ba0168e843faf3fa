// The log of the server, in a process of its own because it writes to standard error.

import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { test } from 'node:test';

interface LoggedError {
  readonly message: string;
  readonly stack: string;
  readonly code?: string;
  readonly details?: unknown;
  readonly cause?: LoggedError;
}

/** Runs `program`, which has `observer`, and returns the lines of its log. */
function logLines(program: string): readonly Record<string, unknown>[] {
  const source = `
    import { KommanderError } from ${JSON.stringify(new URL('../../base/errors.ts', import.meta.url))};
    import { openLog } from ${JSON.stringify(new URL('log.ts', import.meta.url))};
    const log = openLog({ level: 'info', fields: { nodeId: 'a' } });
    const { observer } = log;
    ${program}
    await log.flush();`;
  const { stderr, status } = spawnSync(
    process.execPath,
    ['--input-type=module', '--eval', source],
    { encoding: 'utf8' },
  );
  assert.equal(status, 0, stderr);
  return stderr
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line) as Record<string, unknown>);
}

test('the level can be changed, and answers are written at once at every level but silent (slow)', () => {
  const lines = logLines(`
    for (const name of ['debug', 'error', 'silent']) {
      log.setLevel(name);
      observer({ level: 'debug', name, fields: {} });
      log.answer({ level: 'warn', name: 'answer', fields: {} });
    }`);
  assert.equal(lines.map(({ msg }) => msg).join(), 'debug,answer,answer');
});

test('an error is logged with its message, code, details, stack and cause (slow)', () => {
  const [line] = logLines(`
    const cause = new Error('no space left', { cause: new TypeError('the disk') });
    const error = new KommanderError('the log could not be written', {
      code: 'WAL_FAILED', details: { partitionId: 3 }, cause });
    observer({ level: 'error', name: 'node-failed', fields: { partitionId: 3, error } });`);
  assert.equal(line?.msg, 'node-failed');
  assert.equal(line.nodeId, 'a');
  assert.equal(line.partitionId, 3);
  const error = line.error as LoggedError;
  assert.equal(error.message, 'the log could not be written');
  assert.equal(error.code, 'WAL_FAILED');
  assert.deepEqual(error.details, { partitionId: 3 });
  assert.match(error.stack, /^KommanderError|^Error/);
  assert.equal(error.cause?.message, 'no space left');
  assert.match(error.cause?.stack ?? '', /no space left/);
  assert.equal(error.cause?.cause?.message, 'the disk');
});

test('a thrown value that is not an error is logged unchanged (slow)', () => {
  const [line] = logLines(
    `observer({ level: 'warn', name: 'odd', fields: { error: 'only text' } });`,
  );
  assert.equal(line?.error, 'only text');
});

test('a log without a reader does not keep the process from ending (slow)', async () => {
  const source = `
    import { setTimeout } from 'node:timers/promises';
    import { openLog } from ${JSON.stringify(new URL('log.ts', import.meta.url))};
    const log = openLog({ level: 'info', fields: { nodeId: 'a' } });
    for (let i = 0; i < 20; i++) {
      log.observer({ level: 'info', name: 'x'.repeat(65_536), fields: { i } });
      await setTimeout(5);
    }
    await Promise.race([log.flush(), setTimeout(200)]);
    process.exit();`;
  const exits = (['is gone', 'stands still'] as const).map(async (reader) => {
    const child = spawn(process.execPath, ['--input-type=module', '--eval', source], {
      stdio: ['ignore', 'ignore', 'pipe'],
    });
    if (reader === 'is gone') child.stderr.destroy();
    return (await once(child, 'exit')) as [number | null, string | null];
  });
  assert.deepEqual(await Promise.all(exits), [
    [0, null],
    [0, null],
  ]);
});
