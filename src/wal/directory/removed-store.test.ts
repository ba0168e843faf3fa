// Stores whose directory is removed while they are open: the system still accepts writes that no
// later start can read.

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { mkdir, mkdtemp, rename, rm, writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { lacks } from '../../../test/support/needs.ts';
import { batchOf, entriesFrom } from '../../../test/support/sqlite-files.ts';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { isKommanderError } from '../../base/errors.ts';
import { durableEngines } from '../durable.ts';

for (const [name, { wal: walIn }] of Object.entries(durableEngines)) {
  test(`${name}: closing does not bring back a directory that was moved away`, {
    skip: lacks('POSIX', name === 'rocksdb' && 'RocksDB'),
  }, async (t) => {
    const path = join(temporaryDirectory(t), 'store');
    const wal = walIn(path);
    await wal.open();
    await wal.write(batchOf({ entries: entriesFrom(1, 1, 3) }, true));
    await rename(path, `${path}.old`);
    await wal.close().catch(() => {});
    assert.equal(existsSync(path), false);
    // The lock is free.
    const moved = walIn(`${path}.old`);
    await moved.open();
    await moved.close();
  });

  for (const isMadeAgain of [false, true]) {
    const again = isMadeAgain ? ' and made again' : '';
    test(`${name}: a store whose directory is removed${again} soon stops acknowledging writes`, {
      skip: lacks('POSIX', name === 'rocksdb' && 'RocksDB'),
    }, async () => {
      const parent = await mkdtemp(join(tmpdir(), 'kommander-removed-'));
      const path = join(parent, 'store');
      const wal = walIn(path);
      try {
        await wal.open();
        let index = 1;
        /** Without entries, as most batches of a follower are. */
        const write = (): Promise<void> =>
          wal.write(batchOf({ hardState: { term: index, votedFor: 1, commitIndex: 0 } }, true));
        await wal.write(batchOf({ entries: entriesFrom(1, 1, 3) }, true));
        for (; index < 20; index++) await write();
        await rm(path, { recursive: true });
        if (isMadeAgain) {
          await mkdir(path);
          await writeFile(join(path, 'LOCK'), '');
        }
        let failure: unknown;
        // Counted in writes, which a busy machine delays as much as it delays the store's check.
        for (const endIndex = index + 60; index < endIndex; index++) {
          failure = await write().then(
            () => undefined,
            (error: unknown) => error,
          );
          if (failure !== undefined) break;
          await sleep(50);
        }
        assert.ok(isKommanderError(failure, 'WAL_FAILED'), String(failure));
        await assert.rejects(write(), { code: 'WAL_FAILED' });
      } finally {
        await wal.close().catch(() => {});
        await rm(parent, { recursive: true, force: true });
      }
    });
  }
}
