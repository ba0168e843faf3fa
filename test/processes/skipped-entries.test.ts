// An operator gets a real process out of a command that overflows the stack or never returns.
// Slow: none of its cases is quick.

import assert from 'node:assert/strict';
import { mkdtempDisposable } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { runCommand } from '../support/command-line.ts';
import { NodeProcess } from '../support/node-process.ts';
import { sized } from '../support/test-size.ts';

const program = join(import.meta.dirname, '../fixtures/stuck-node.ts');

/** Runs the service to its end, or kills it after `whileStuck`. @returns its output */
async function run(args: readonly string[], whileStuck?: () => Promise<void>): Promise<string> {
  await using node = new NodeProcess([program, ...args]);
  const isStuck = () => args[1] !== 'overflow' && node.stdout.includes('stuck\n');
  await node.until('it ends or is stuck', () => node.hasEnded || isStuck());
  if (isStuck()) await whileStuck?.();
  else await node.exited;
  return node.stdout;
}

for (const [fault, thread] of [
  ['loop', 'worker'],
  ['query', 'same'],
  ...sized<readonly (readonly [string, string])[]>(
    [],
    [
      ['overflow', 'worker'],
      ['loop', 'same'],
    ],
  ),
] as const) {
  test(`an entry is named and skipped: ${fault}, ${thread} thread`, async () => {
    await using folder = await mkdtempDisposable(join(tmpdir(), 'kommander-skip-'));
    const args = [folder.path, fault, thread];
    const skip = (...more: string[]) => runCommand(['wal', 'skip', folder.path, ...more]);
    const named = /the command "add", entry (\S+);/;
    const first = await run(args, async () => assert.match((await skip()).stderr, /WAL_LOCKED/));
    if (fault === 'overflow') assert.match(first, named);
    else await run(args);
    const [, entry = ''] = named.exec((await skip()).stdout) ?? [];
    assert.equal(named.exec(await run(args))?.[1], entry);

    assert.notEqual((await skip('--entry', '1:1:1')).code, 0);
    assert.equal((await skip('--entry', entry)).code, 0);
    assert.match(await run(args), /^has first,before,after$/m);
    assert.match((await skip()).stdout, /skips the command "add"/);
  });
}
