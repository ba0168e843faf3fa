// Which directories any durable engine takes for its own: what the roots of volumes, operating
// systems and people have left there is no data, and stays as it is.

import assert from 'node:assert/strict';
import { chmod, mkdir, readdir, readFile, rm, symlink, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { lacks } from '../../../test/support/needs.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { dataNamesIn } from './ignored-names.ts';
import { claimStoreDirectory, readStoreFormat } from './store-directory.ts';

const format = { engine: 'segment', version: 1 } as const;

async function folder(t: TestContext): Promise<string> {
  const path = temporaryDirectory(t, 'kommander claim 🗂 ');
  return path;
}

const left = [
  ...[
    'lost+found',
    '.snapshot',
    '.zfs',
    'System Volume Information',
    '$RECYCLE.BIN',
    '.Trash-1000',
  ],
  ...[
    '.DS_Store',
    '._.DS_Store',
    '.fseventsd',
    '.nfs00000000012ab',
    '.fuse_hidden0000a1',
    '.gitkeep',
  ],
];

test('what file systems, systems and people leave in an empty directory is no data, and stays', async (t) => {
  const path = await folder(t);
  for (const name of left) await mkdir(join(path, name));
  await chmod(join(path, 'lost+found'), 0o000);
  // Only root could remove it otherwise.
  t.after(() => chmod(join(path, 'lost+found'), 0o700));
  assert.deepEqual(await dataNamesIn(path), []);
  await claimStoreDirectory(path, format);
  await claimStoreDirectory(path, format);
  assert.deepEqual((await readdir(path)).sort(), ['KOMMANDER', ...left].sort());
});

for (const name of ['state', 'snapshots', 'evidence'])
  test(`a new volume at ${name} leaves a directory new, and one with data does not`, async (t) => {
    const path = await folder(t);
    await mkdir(join(path, name));
    assert.deepEqual(await dataNamesIn(path), []);
    await mkdir(join(path, name, 'lost+found'));
    await writeFile(join(path, name, 'partition-1.sqlite'), '');
    await assert.rejects(claimStoreDirectory(path, format), { code: 'WAL_VERSION' });
    await rm(join(path, name, 'partition-1.sqlite'));
    await claimStoreDirectory(path, format);
    assert.deepEqual(await readStoreFormat(path), format);
  });

test('another empty folder, or a file or a dead link named state, is not a volume of the node', {
  skip: lacks('symbolic links'),
}, async (t) => {
  const path = await folder(t);
  await mkdir(join(path, 'photos'));
  await writeFile(join(path, 'state'), '');
  await symlink(join(path, 'unmounted'), join(path, 'snapshots'));
  assert.deepEqual((await dataNamesIn(path)).sort(), ['photos', 'snapshots', 'state']);
});

test('a directory with other files is refused with their names, and not changed', async (t) => {
  const path = await folder(t);
  const names = ['.bashrc', '.nfs-mount', 'lost', 'lost+found', 'photo.jpg'];
  for (const name of names) await writeFile(join(path, name), name);
  assert.deepEqual((await dataNamesIn(path)).sort(), [
    '.bashrc',
    '.nfs-mount',
    'lost',
    'photo.jpg',
  ]);
  await assert.rejects(claimStoreDirectory(path, format), {
    code: 'WAL_VERSION',
    message: /holds other files and no log store \(.+, .+, .+, …\): choose an empty/,
  });
  assert.deepEqual((await readdir(path)).sort(), names);
});

test('a directory one level above a store is refused with the path of that store', async (t) => {
  const path = await folder(t);
  const refused = async (advice: string): Promise<void> => {
    const error = { code: 'WAL_VERSION', message: `${path} holds no log store, but ${advice}` };
    await assert.rejects(readStoreFormat(path), error);
    await assert.rejects(claimStoreDirectory(path, format), error);
  };
  await writeFile(join(path, 'plan.json'), '');
  await claimStoreDirectory(join(path, 'node'), format);
  await refused(`${join(path, 'node')} does: name that directory`);
  await claimStoreDirectory(join(path, 'b'), format);
  await refused(`2 of its folders do: name one, such as ${join(path, 'b')}`);
  for (let at = 0; at < 64; at++) await writeFile(join(path, `a${at}`), '');
  await assert.rejects(claimStoreDirectory(path, format), { message: /holds other files/ });
});

test('a store of another engine is refused with the option that opens it', async (t) => {
  const path = await folder(t);
  await claimStoreDirectory(path, format);
  await assert.rejects(claimStoreDirectory(path, { engine: 'rocksdb', version: 1 }), {
    code: 'WAL_VERSION',
    message: /engine segment, not rocksdb: open it with --wal segment/,
  });
  assert.match(await readFile(join(path, 'KOMMANDER'), 'utf8'), /segment/);
});

test('a link to a directory is followed; one to a volume that is not there says so', {
  skip: lacks('symbolic links'),
}, async (t) => {
  const path = await folder(t);
  await mkdir(join(path, 'volume'));
  await symlink(join(path, 'volume'), join(path, 'data'));
  await claimStoreDirectory(join(path, 'data'), format);
  assert.deepEqual(await readdir(join(path, 'volume')), ['KOMMANDER']);
  await symlink(join(path, 'unmounted'), join(path, 'missing'));
  await assert.rejects(claimStoreDirectory(join(path, 'missing'), format), {
    code: 'WAL_FAILED',
    message: /is its volume mounted/,
  });
});

test('a path that the system does not take is a typed error that says why', {
  skip: lacks('POSIX'),
}, async (t) => {
  const path = await folder(t);
  const long = join(path, ...Array.from({ length: 40 }, () => 'x'.repeat(200)));
  await assert.rejects(claimStoreDirectory(long, format), {
    code: 'WAL_FAILED',
    message: /its path is too long for the system/,
  });
  await writeFile(join(path, 'file'), '');
  await assert.rejects(claimStoreDirectory(join(path, 'file', 'data'), format), {
    code: 'WAL_FAILED',
    message: /a part of the path is a file/,
  });
});

test('a relative path below a working directory that was removed is refused at once', {
  skip: lacks('Linux'),
}, async (t) => {
  const before = process.cwd();
  t.after(() => process.chdir(before));
  const removed = await folder(t);
  process.chdir(removed);
  await rm(removed, { recursive: true });
  await assert.rejects(claimStoreDirectory('data/a', format), {
    code: 'WAL_FAILED',
    message: /the working directory was removed/,
  });
});
