// A process that reads the file `LOCK` of its own store drops the record lock. The store still has
// only one writer.

import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, utimesSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import { type TestContext, test } from 'node:test';
import { lacks } from '../../../test/support/needs.ts';
import { inDirectory } from '../../../test/support/sqlite-files.ts';
import type { Wal } from '../../ports/wal.ts';
import { durableEngines } from '../durable.ts';
import { isSocketTaken, tryTakeSocket } from './lock-socket.ts';

// Only Linux tells a process about its locks.
const skip = lacks('Linux');
const batch = { writes: [], meta: new Map([['note', new Uint8Array(1)]]), sync: true };

/**
 * The arguments of a process that locks as earlier releases do, and keeps the lock until its input
 * ends.
 */
function rival(lockFile: string): string[] {
  const program = `
    const database = new (require('node:sqlite').DatabaseSync)(process.argv[1]);
    try { database.exec('PRAGMA journal_mode = MEMORY; BEGIN EXCLUSIVE'); console.log('taken'); }
    catch { console.log('refused'); }
    process.stdin.on('end', () => database.close()).resume();`;
  return ['--eval', program, lockFile];
}

function tryToLock(lockFile: string): string {
  return spawnSync(process.execPath, rival(lockFile), { encoding: 'utf8' }).stdout.trim();
}

/** Runs `body` with an open store whose lock was just dropped, and whose timer stands still. */
function afterDrop(
  t: TestContext,
  walIn: (path: string) => Wal,
  body: (wal: Wal, lockFile: string, path: string) => Promise<void>,
): Promise<void> {
  t.mock.timers.enable({ apis: ['setInterval'] });
  return inDirectory(async (path) => {
    const wal = walIn(path);
    await wal.open();
    try {
      await wal.write(batch);
      readFileSync(join(path, 'LOCK'));
      await body(wal, join(path, 'LOCK'), path);
    } finally {
      await wal.close();
    }
    assert.equal(await isSocketTaken(path), false);
  });
}

for (const [name, { wal: walIn }] of Object.entries(durableEngines)) {
  test(
    `${name}: a dropped lock is taken again, and the socket stands in for it`,
    { skip: lacks('Linux', name === 'rocksdb' && 'RocksDB') },
    (t) =>
      afterDrop(t, walIn, async (wal, lockFile, path) => {
        assert.equal(await tryTakeSocket(path), undefined);
        assert.equal(await isSocketTaken(path), true);
        await wal.write(batch);
        assert.equal(tryToLock(lockFile), 'refused');
        await wal.write(batch);
      }),
  );
}

const segment = durableEngines.segment.wal;

test('an idle store takes a dropped lock again', { skip }, (t) =>
  afterDrop(t, segment, async (_, lockFile) => {
    t.mock.timers.tick(100);
    assert.equal(tryToLock(lockFile), 'refused');
  }),
);

test('a store writes nothing more once another process has its lock', { skip }, (t) =>
  afterDrop(t, segment, async (wal, lockFile, path) => {
    const other = spawn(process.execPath, rival(lockFile));
    try {
      assert.equal(String(await once(other.stdout, 'data')).trim(), 'taken');
      const before = readFileSync(join(path, '0000000001.segment'));
      await assert.rejects(wal.write(batch), { code: 'WAL_FAILED', message: /another process/ });
      await wal.close();
      assert.ok(before.equals(readFileSync(join(path, '0000000001.segment'))));
    } finally {
      other.stdin.end();
      await once(other, 'exit');
    }
  }),
);

test('a store fails if another process has had its lock meanwhile', { skip }, (t) =>
  afterDrop(t, segment, async (wal, lockFile) => {
    utimesSync(lockFile, 1, 1);
    await assert.rejects(wal.write(batch), { code: 'WAL_FAILED', message: /another process/ });
  }),
);
