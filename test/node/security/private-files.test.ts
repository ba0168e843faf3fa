// No other user of the host can read a node's files, whoever has made their directories.
// Slow: it opens every log engine, and migrates and splits a database.

import assert from 'node:assert/strict';
import { chmodSync, mkdirSync, readdirSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import { type TestContext, test } from 'node:test';
import { z } from 'zod';
import { BuildStore } from '../../../src/frozen/builds/store.ts';
import { command, defineMachine, openNode } from '../../../src/index.ts';
import { sqlite } from '../../../src/sqlite/index.ts';
import { rocksdbWal } from '../../../src/wal/rocksdb.ts';
import { segmentWal } from '../../../src/wal/segment.ts';
import { sqliteWal } from '../../../src/wal/sqlite.ts';
import { lacks } from '../../support/needs.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

process.umask(0o022);
const logger = (): void => {};
const keys = { users: 'name' };
const first = defineMachine({
  initial: sqlite({ schema: 'CREATE TABLE users (name TEXT PRIMARY KEY)', keys }),
  commands: {
    signUp: command({ input: z.string(), key: (name) => name }, (db, name) => {
      db.run('INSERT INTO users (name) VALUES (?)', name);
    }),
  },
});
const second = defineMachine({
  version: 2,
  previous: first,
  initial: sqlite({ schema: 'CREATE TABLE users (name TEXT PRIMARY KEY, mail TEXT)', keys }),
  migrate: 'ALTER TABLE users ADD COLUMN mail TEXT',
  commands: { ...first.commands },
});

/** The files with any content that the group or others can reach and read. */
function readableIn(path: string): string[] {
  const stat = statSync(path, { throwIfNoEntry: false });
  if (stat?.isFile()) return stat.mode & 0o044 && stat.size > 0 ? [path] : [];
  if (!stat?.isDirectory() || !(stat.mode & 0o011)) return [];
  return readdirSync(path).flatMap((name) => readableIn(join(path, name)));
}

function openFolders(t: TestContext): Record<'root' | 'data' | 'stateDirectory', string> {
  const root = temporaryDirectory(t);
  const folders = { root, data: join(root, 'data'), stateDirectory: join(root, 'state') };
  chmodSync(root, 0o755);
  mkdirSync(folders.data);
  mkdirSync(folders.stateDirectory);
  return folders;
}

function openAll(path: string): void {
  const isFolder = statSync(path).isDirectory();
  chmodSync(path, isFolder ? 0o755 : 0o644);
  for (const name of isFolder ? readdirSync(path) : []) openAll(join(path, name));
}

for (const [engine, walAt] of Object.entries({ segmentWal, sqliteWal, rocksdbWal })) {
  const skip = lacks('POSIX', engine === 'rocksdbWal' && 'RocksDB');

  test(`a start closes directories that exist, new or used: ${engine}`, { skip }, async (t) => {
    const { root, data, stateDirectory } = openFolders(t);
    for (const name of ['ada', 'bob']) {
      const wal = walAt({ path: data });
      const node = await openNode({ data, stateDirectory, wal, machines: { first }, logger });
      await node.service(first).signUp(name);
      const readable = readableIn(root);
      await node.close();
      assert.deepEqual([...readable, ...readableIn(root)], []);
      openAll(root);
    }
  });

  test(`in a directory that stays open, the files are closed: ${engine}`, { skip }, async (t) => {
    const { data } = openFolders(t);
    chmodSync(data, 0o1777);
    await using node = await openNode({
      data,
      wal: walAt({ path: data }),
      machines: { first },
      logger,
    });
    await node.service(first).signUp('ada');
    assert.deepEqual(readableIn(data), []);
  });
}

test('databases and their copies are private in a shared directory', {
  skip: lacks('POSIX'),
}, async (t) => {
  const { root, data, stateDirectory } = openFolders(t);
  const foreign = join(stateDirectory, 'index.html');
  writeFileSync(foreign, 'public');
  const seen = new Set<string>();
  const watching = setInterval(() => {
    for (const path of readableIn(root)) seen.add(path);
  }, 1);
  t.after(() => clearInterval(watching));
  const options = { data, stateDirectory, logger };
  {
    await using node = await openNode({ ...options, machines: { users: first } });
    for (const name of ['ada', 'bob', 'eve']) await node.service(first).signUp(name);
    const partitionId = node.partitionOf('ada', first);
    const split = await node.splitPartition(partitionId);
    await node.mergePartitions(partitionId, split.partitionId);
  }
  await using node = await openNode({ ...options, machines: { users: second } });
  await node.requireVersion(node.partitionOf('ada', second), 2, { timeoutMs: 60_000 });
  assert.deepEqual([...seen], [foreign]);
});

test('the folder of builds, which may be the first in stateDirectory, closes it', {
  skip: lacks('POSIX'),
}, (t) => {
  const { root } = openFolders(t);
  const stateDirectory = join(root, 'new');
  new BuildStore(join(stateDirectory, 'builds'), 1).persist({ id: '0123456789abcdef' } as never);
  assert.equal(statSync(stateDirectory).mode & 0o777, 0o700);
});
