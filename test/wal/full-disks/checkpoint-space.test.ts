// Commits of SQLite on a real disk that has little room beside what the next checkpoint needs.
// Slow: it mounts file systems.

import assert from 'node:assert/strict';
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { commitIfCheckpointFits } from '../../../src/sqlite/checkpoint-space.ts';
import { Connection } from '../../../src/sqlite/connection.ts';
import { inlineDisk } from '../../../src/sqlite/disk.ts';
import type { Files } from '../../../src/sqlite/files.ts';
import { isFull, isPrecaution } from '../../../src/sqlite/health.ts';
import { Checkpoints } from '../../../src/sqlite/log-checkpoints.ts';
import { walSettings } from '../../../src/sqlite/log-limits.ts';
import { WriteAheadLog } from '../../../src/sqlite/write-ahead-log.ts';
import { smallDisk } from '../../support/disk-faults.ts';

const mib = 1_048_576;

for (const [where, cacheKib] of [
  ['in the cache', 32_768],
  ['in the log', 64],
] as const)
  for (const roomMib of [5, 7])
    test(`changed pages ${where} leave a checkpoint its space, of ${roomMib} MiB (slow)`, async (t) => {
      const disk = smallDisk(t, 32);
      if (disk === undefined) return;
      const path = join(disk.path, 'a.sqlite');
      const files = { path, isKept: true, disk: inlineDisk } as Files;
      const connection = new Connection(path);
      const { raw } = connection;
      const insert = `INSERT INTO t VALUES (randomblob(${mib})), (randomblob(${mib}))`;
      raw.exec([...walSettings(files, 0), 'PRAGMA journal_mode = WAL'].join(';'));
      raw.exec(`CREATE TABLE t (bytes); ${insert}; ${insert}; PRAGMA wal_checkpoint(TRUNCATE)`);
      raw.exec(`PRAGMA temp_store = MEMORY; ${insert}`);
      connection.setCache(cacheKib);
      const log = new WriteAheadLog(files, connection);
      const checkpoints = new Checkpoints(log);
      t.after(() => log.close());
      // The checkpoint needs 2 MiB, and the transaction 4.
      disk.fill(roomMib * mib);
      raw.exec('BEGIN IMMEDIATE; UPDATE t SET bytes = randomblob(length(bytes)) WHERE rowid < 5');
      // The triggers of a service's tables count this.
      connection.changedPageCount = (4 * mib) / log.pageBytes;
      const commit = (): void => commitIfCheckpointFits({ files, connection, log, checkpoints });
      if (roomMib === 7) commit();
      else assert.throws(commit, (error) => isFull(error, files));
      // A start goes on without a replica that waits for this reason.
      assert.equal(isPrecaution(connection.failure), roomMib === 5);
      if (raw.isTransaction) raw.exec('ROLLBACK');
      checkpoints.noteRollback();
      assert.equal(raw.prepare('PRAGMA wal_checkpoint(TRUNCATE)').get()?.busy, 0);
      assert.ok(!readdirSync(disk.path).includes('a.sqlite-space'));
    });
