// What is closed to other users in a directory that exists already.

import assert from 'node:assert/strict';
import fs, { chmodSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { join } from 'node:path';
import process from 'node:process';
import { type TestContext, test } from 'node:test';
import { lacks } from '../../../test/support/needs.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { closeToOthers, createPrivateFile } from './private-files.ts';
import { claimStoreDirectory } from './store-directory.ts';

const posix = { skip: lacks('POSIX') };
const isOwn = (name: string): boolean => name.startsWith('own');

/** A directory with `names`, all open to others. The function gives their modes, its own first. */
function openDirectory(t: TestContext, mode: number, names: readonly string[]) {
  const path = temporaryDirectory(t);
  for (const name of names) {
    const isFolder = name.endsWith('/');
    if (isFolder) mkdirSync(join(path, name));
    else writeFileSync(join(path, name), 'data');
    chmodSync(join(path, name), isFolder ? 0o755 : 0o644);
  }
  chmodSync(path, mode);
  const modeOf = (name: string): string => (statSync(join(path, name)).mode & 0o7777).toString(8);
  return { path, modes: (): string => ['.', ...names].map(modeOf).join(' ') };
}

test('a directory that holds nothing of others is closed as a whole', posix, (t) => {
  const { path, modes } = openDirectory(t, 0o775, ['own', 'lost+found/']);
  closeToOthers(path, isOwn);
  assert.equal(modes(), '700 644 755');
});

test('in a directory that is shared, only the files of the node are closed', posix, (t) => {
  const mixed = openDirectory(t, 0o755, ['own', 'own-folder/', 'index.html']);
  closeToOthers(mixed.path, isOwn);
  assert.equal(mixed.modes(), '755 600 700 644');
  const sticky = openDirectory(t, 0o1777, ['own']);
  closeToOthers(sticky.path, isOwn);
  assert.equal(sticky.modes(), '1777 600');
});

test('where a mode cannot be changed, the others still are', posix, (t) => {
  const { path, modes } = openDirectory(t, 0o777, ['a', 'b', 'lost+found/']);
  const real = fs.chmodSync;
  const refusing = t.mock.method(fs, 'chmodSync', (file: string, mode: number) => {
    if (file !== join(path, 'b')) throw Object.assign(new Error('refused'), { code: 'EPERM' });
    real(file, mode);
  });
  syncBuiltinESMExports();
  try {
    closeToOthers(path);
  } finally {
    refusing.mock.restore();
    syncBuiltinESMExports();
  }
  assert.equal(modes(), '777 644 600 755');
});

test('a directory that is refused as a store keeps its modes', posix, async (t) => {
  const { path, modes } = openDirectory(t, 0o755, ['index.html']);
  await assert.rejects(claimStoreDirectory(path, { engine: 'segment', version: 1 }), {
    code: 'WAL_VERSION',
  });
  assert.equal(modes(), '755 644');
});

test('a private file is created only where there is none', posix, (t) => {
  const { path } = openDirectory(t, 0o755, ['old']);
  for (const name of ['old', 'new', 'missing/new']) createPrivateFile(join(path, name));
  assert.equal(readFileSync(join(path, 'old'), 'utf8'), 'data');
  assert.equal(statSync(join(path, 'new')).mode & 0o777, 0o600);
});

test('what another user owns stays as it is, so that root locks no node out', posix, (t) => {
  const { path, modes } = openDirectory(t, 0o770, ['own']);
  t.mock.method(process as { geteuid(): number }, 'geteuid', () => statSync(path).uid + 1);
  closeToOthers(path, isOwn);
  assert.equal(modes(), '770 644');
});
