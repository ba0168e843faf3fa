// What is tried again on Windows, what never is, and how a directory is synced there.

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { type TestContext, test } from 'node:test';
import { pretending } from '../../test/support/other-platform.ts';
import * as files from './file-system.ts';

const errorOf = (code: string): Error => Object.assign(new Error(code), { code });

/** Replaces functions of `node:fs`, and makes every wait end at once. @returns the waits */
function replace(t: TestContext, owner: object, calls: Record<string, unknown>): number[] {
  const waits: number[] = [];
  for (const [name, call] of Object.entries(calls))
    t.mock.method(owner as Record<string, () => void>, name, call as () => void);
  t.mock.method(Atomics, 'wait', (...given: number[]) => waits.push(given[3] ?? 0));
  t.mock.method(globalThis, 'setTimeout', (then: () => void, ms: number) => {
    waits.push(ms);
    then();
  });
  syncBuiltinESMExports();
  t.after(() => {
    t.mock.restoreAll();
    syncBuiltinESMExports();
  });
  return waits;
}

const changes = [
  [files.renamePath, fs.promises, 'rename'],
  [files.renameInline, fs, 'renameSync'],
  [files.renamePathSync, fs, 'renameSync'],
  [files.removePath, fs.promises, 'rm'],
  [files.removePathSync, fs, 'rmSync'],
  [files.removeEmptyDirectory, fs.promises, 'rmdir'],
] as const;

for (const [change, owner, call] of changes)
  test(`${change.name} outlasts a refusal of Windows within a bound, and no other error`, async (t) => {
    let codes: string[] = [];
    const waits = replace(t, owner, {
      [call]() {
        const code = codes.shift();
        if (code !== undefined) throw errorOf(code);
      },
    });
    const run = (platform: string, given: string[]) => {
      [codes, waits.length] = [given, 0];
      return pretending('platform', platform, () => change('a', 'b'));
    };
    await run('win32', ['EPERM', 'EBUSY', 'EACCES']);
    assert.deepEqual([codes, waits.length], [[], 3]);
    await assert.rejects(run('win32', ['EIO']), { code: 'EIO' });
    await assert.rejects(run('linux', ['EPERM']), { message: 'EPERM' });
    const held = Array.from({ length: 1_000 }, () => 'EBUSY');
    await assert.rejects(run('win32', held), { code: 'EBUSY', message: /Close the program/ });
    assert.equal(
      waits.reduce((sum, ms) => sum + ms),
      files.refusedMsMax,
    );
  });

test('a rename that is tried again is checked again', async (t) => {
  const renameSync = t.mock.fn(() => assert.fail(errorOf('EPERM')));
  replace(t, fs, { renameSync });
  const check = () => assert.equal(renameSync.mock.callCount(), 0, 'no longer wanted');
  await assert.rejects(
    pretending('platform', 'win32', () => files.renameInline('a', 'b', check)),
    /no longer wanted/,
  );
  assert.equal(renameSync.mock.callCount(), 1);
});

test('Windows syncs through a handle that may write, and a failed sync is final', async (t) => {
  const calls: string[] = [];
  let code = '';
  const sync = (): void => {
    calls.push('sync');
    throw errorOf(code);
  };
  const openSync = (_: string, flags: string) => calls.push(flags);
  const closeSync = () => calls.push('close');
  t.mock.method(fs.promises, 'open', async (path: string, flags: string) => {
    openSync(path, flags);
    return { sync: async () => sync(), close: async () => closeSync() };
  });
  replace(t, fs, { openSync, closeSync, fsync: sync, fsyncSync: sync });
  const { syncFile, syncDirectory, syncLocalDirectory, syncDirectorySync } = files;
  for (const run of [syncFile, syncDirectory, syncLocalDirectory, syncDirectorySync])
    for (const platform of ['win32', 'linux'])
      for (code of ['EIO', 'EPERM']) {
        const done = pretending('platform', platform, () => run('a'));
        // Only a directory that Windows does not sync at all is no failure.
        if (platform === 'win32' && code === 'EPERM' && run !== syncFile) await done;
        else await assert.rejects(done, { code });
        assert.deepEqual(calls.splice(0), [platform === 'win32' ? 'r+' : 'r', 'sync', 'close']);
      }
});

test('temporary files that are still open neither fail nor delay an exit on Windows', async (t) => {
  const waits = replace(t, fs, { rmSync: () => assert.fail(errorOf('EBUSY')) });
  await pretending('platform', 'win32', () => files.discardPath('a'));
  assert.deepEqual(waits, []);
  await assert.rejects(pretending('platform', 'linux', () => files.discardPath('a')));
});
