// The size to which a checkpoint, a rollback and a start cut SQLite's write-ahead log.

import assert from 'node:assert/strict';
import fs, { mkdtempSync, readFileSync, rmSync, statSync, utimesSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { commitIfCheckpointFits } from './checkpoint-space.ts';
import { Connection } from './connection.ts';
import { inlineDisk } from './disk.ts';
import type { Files } from './files.ts';
import { fullError, isFull } from './health.ts';
import { Checkpoints } from './log-checkpoints.ts';
import { writeLogAgain } from './log-frames.ts';
import { walLimits, walSettings } from './log-limits.ts';
import { WriteAheadLog } from './write-ahead-log.ts';

const small = { usualBytes: 50_000, busyBytesMax: 200_000, freeBytesMin: 0 };

/** A log after one checkpoint, during which `laterBytes` were written. */
async function checkpointed(
  t: TestContext,
  laterBytes: number,
  limits: Partial<typeof walLimits> = small,
) {
  const usual = { ...walLimits };
  Object.assign(walLimits, limits);
  const directory = mkdtempSync(join(tmpdir(), 'kommander-log-'));
  const later = laterBytes > 0 ? [laterBytes] : [];
  const sync = async (): Promise<void> => later.splice(0).forEach(write);
  const path = join(directory, 'state');
  const files = { path, isKept: true, disk: { ...inlineDisk, sync } } as unknown as Files;
  const connection = new Connection(path);
  connection.raw.exec(
    `${walSettings(files).join(';')}; PRAGMA journal_mode = WAL; CREATE TABLE t (a)`,
  );
  const log = new WriteAheadLog(files, connection);
  const checkpoints = new Checkpoints(log);
  function write(bytes: number): void {
    connection.raw.exec(`INSERT INTO t VALUES (zeroblob(${bytes}))`);
    checkpoints.noteCommit();
  }
  t.after(async () => {
    await log.close();
    Object.assign(walLimits, usual);
    rmSync(directory, { recursive: true });
  });
  write(300_000);
  const size = () => log.runExclusive(async () => statSync(`${path}-wal`).size);
  await checkpoints.run();
  return { log, checkpoints, size, files, connection, write };
}

test('a log that grows during its checkpoint stays longer, until the writes end', async (t) => {
  const { checkpoints, size } = await checkpointed(t, 40_000);
  checkpoints.runIfLong();
  assert.equal(await size(), small.busyBytesMax);
  checkpoints.runIfLong();
  assert.equal(await size(), small.usualBytes);
});

test('the log of a large database stays longer too, until the writes end', async (t) => {
  const { log, checkpoints, size } = await checkpointed(t, 0, { ...small, busyShare: 0.5 });
  assert.equal(await size(), log.fileBytes() / 2);
  checkpoints.runIfLong();
  checkpoints.runIfLong();
  assert.equal(await size(), small.usualBytes);
});

test('a log without such load keeps its usual size', async (t) => {
  assert.equal(await (await checkpointed(t, 0)).size(), small.usualBytes);
});

test('a log on a disk with little room keeps its usual size', async (t) => {
  const { size } = await checkpointed(t, 40_000, { ...small, freeBytesMin: Infinity });
  assert.equal(await size(), small.usualBytes);
});

/** Begins a transaction that is too large for the cache, so that its pages are in the log. */
function spill({ raw }: Connection): void {
  raw.exec('PRAGMA cache_size = 1; BEGIN IMMEDIATE; INSERT INTO t VALUES (randomblob(1000000))');
}

/** Another program commits a large transaction, and keeps its connection open. */
function commitFromOutside(t: TestContext, files: Files): void {
  const other = new Connection(files.path);
  t.after(() => other.close());
  spill(other);
  other.raw.exec('COMMIT');
}

/** From now on, no checkpoint finds space. */
function refuseCheckpoints(t: TestContext, { disk }: Files): void {
  t.mock.method(disk, 'run', () => Promise.reject(fullError('no space')));
}

function rowCountOf({ path }: Files): unknown {
  const { raw } = new Connection(path);
  try {
    assert.equal(raw.prepare('PRAGMA integrity_check').get()?.integrity_check, 'ok');
    return raw.prepare('SELECT count(*) AS count FROM t').get()?.count;
  } finally {
    raw.close();
  }
}

test('the space of a transaction that was rolled back is freed without a checkpoint', async (t) => {
  const { checkpoints, files, connection, write } = await checkpointed(t, 0);
  write(10);
  spill(connection);
  connection.raw.exec('ROLLBACK');
  checkpoints.noteRollback();
  assert.equal(statSync(`${files.path}-wal`).size, small.usualBytes);
  assert.equal(rowCountOf(files), 2);
});

test('a rollback keeps what another program has committed since the last own commit', async (t) => {
  const { checkpoints, files, connection } = await checkpointed(t, 0);
  refuseCheckpoints(t, files);
  commitFromOutside(t, files);
  const { size } = statSync(`${files.path}-wal`);
  spill(connection);
  connection.raw.exec('ROLLBACK');
  checkpoints.noteRollback();
  assert.equal(statSync(`${files.path}-wal`).size, size);
  assert.equal(rowCountOf(files), 2);
});

test('a rollback keeps the commits behind a frame that has no salt', async (t) => {
  const { checkpoints, files, connection } = await checkpointed(t, 0);
  refuseCheckpoints(t, files);
  commitFromOutside(t, files);
  const descriptor = fs.openSync(`${files.path}-wal`, 'r+');
  fs.writeSync(descriptor, new Uint8Array(16), 0, 16, 32 + 100 * (24 + 4_096) + 8);
  fs.closeSync(descriptor);
  spill(connection);
  connection.raw.exec('ROLLBACK');
  checkpoints.noteRollback();
  assert.equal(rowCountOf(files), 2);
});

test('a long commit at the end of a checkpoint gets the next one without further writes', async (t) => {
  const { checkpoints, size, connection } = await checkpointed(t, 0);
  spill(connection);
  connection.raw.exec('COMMIT');
  // The commit finds the checkpoint that has just let it continue.
  t.mock.method(checkpoints, 'run', async () => {}, { times: 1 });
  checkpoints.noteCommit();
  assert.ok((await size()) > small.busyBytesMax);
  checkpoints.runIfLong();
  assert.ok((await size()) <= small.busyBytesMax);
});

test('a checkpoint that finds no space gets that of a command which was undone', async (t) => {
  const { checkpoints, size, files, connection, write } = await checkpointed(t, 0);
  refuseCheckpoints(t, files);
  spill(connection);
  connection.raw.exec('ROLLBACK');
  write(10);
  await checkpoints.run();
  assert.ok((await size()) < small.usualBytes);
  assert.equal(rowCountOf(files), 2);
});

for (const isHeld of [false, true])
  test(`a transaction that cannot commit gets the space of a log ${isHeld ? 'once its reader has gone' : 'that is copied'}`, async (t) => {
    const { log, checkpoints, size, files, connection, write } = await checkpointed(t, 0);
    const reader = new Connection(files.path);
    t.after(() => reader.close());
    if (isHeld) reader.raw.exec('BEGIN; SELECT count(*) FROM t');
    log.listener = {
      commitWanted() {
        throw fullError('no space');
      },
      onFailure: assert.fail,
      onDeleted: assert.fail,
      onCheckpointBlocked() {},
    };
    const sizeAfterAttempt = async (): Promise<number> => {
      connection.raw.exec('BEGIN IMMEDIATE; INSERT INTO t VALUES (1)');
      await checkpoints.run();
      connection.raw.exec('ROLLBACK');
      checkpoints.noteRollback();
      return await size();
    };
    write(1_000_000);
    if (isHeld) {
      const heldBytes = statSync(`${files.path}-wal`).size;
      assert.equal(await sizeAfterAttempt(), heldBytes, 'waiting takes no space');
      reader.raw.exec('COMMIT');
    }
    assert.ok((await sizeAfterAttempt()) <= small.usualBytes);
    assert.equal(rowCountOf(files), 2);
  });

/** Replaces a function of `node:fs` for the time of the test. */
function mockFs(t: TestContext, name: 'statfsSync' | 'writeSync', replacement?: () => unknown) {
  const { mock } = t.mock.method(fs, name, (replacement ?? fs[name]) as never);
  syncBuiltinESMExports();
  t.after(() => {
    mock.restore();
    syncBuiltinESMExports();
  });
  return mock;
}

test('where the space for a checkpoint is missing, only a transaction that adds pages is refused', async (t) => {
  const database = await checkpointed(t, 0);
  const { checkpoints, files, connection } = database;
  refuseCheckpoints(t, files);
  let bavail = 1_500_000;
  mockFs(t, 'statfsSync', () => ({ bavail, bsize: 1, blocks: 1 }));
  spill(connection);
  commitIfCheckpointFits(database);
  checkpoints.noteCommit();
  bavail = 500_000;
  connection.raw.exec('BEGIN; DELETE FROM t WHERE rowid = 1');
  commitIfCheckpointFits(database);
  spill(connection);
  mockFs(t, 'writeSync', () => {
    throw Object.assign(new Error('no space'), { code: 'ENOSPC', syscall: 'write' });
  });
  assert.throws(
    () => commitIfCheckpointFits(database),
    (error) => isFull(error, files),
  );
});

test('a transaction that fits commits although the disk reports too little space', async (t) => {
  const database = await checkpointed(t, 0);
  mockFs(t, 'statfsSync', () => ({ bavail: 1, bsize: 1, blocks: 1 }));
  spill(database.connection);
  commitIfCheckpointFits(database);
  assert.ok(!database.connection.raw.isTransaction);
});

test('a refused transaction commits once it fits, although no more space is reported', async (t) => {
  const database = await checkpointed(t, 0);
  const { files, connection } = database;
  // These pages wait for their checkpoint, as beside a reader in another program.
  spill(connection);
  connection.raw.exec('COMMIT');
  mockFs(t, 'statfsSync', () => ({ bavail: 1_200_000, bsize: 1, blocks: 1 }));
  const writes = mockFs(t, 'writeSync');
  writes.mockImplementationOnce(() => {
    throw Object.assign(new Error('no space'), { code: 'ENOSPC', syscall: 'write' });
  });
  connection.setCache(32_768);
  const commit = (): void => {
    connection.raw.exec('BEGIN; INSERT INTO t VALUES (zeroblob(50000))');
    connection.changedPageCount = 300;
    commitIfCheckpointFits(database);
  };
  assert.throws(commit, (error) => isFull(error, files));
  connection.failure = undefined;
  connection.raw.exec('ROLLBACK');
  commit();
  assert.ok(!connection.raw.isTransaction);
});

test('a small transaction on a tight disk writes no file to hold space', async (t) => {
  const database = await checkpointed(t, 0);
  const { connection } = database;
  connection.setCache(32_768);
  mockFs(t, 'statfsSync', () => ({ bavail: 4_000_000, bsize: 1, blocks: 1 }));
  const writes = mockFs(t, 'writeSync');
  const commit = (changedPageCount: number): number => {
    connection.raw.exec('BEGIN; INSERT INTO t VALUES (zeroblob(10000))');
    connection.changedPageCount = changedPageCount;
    commitIfCheckpointFits(database);
    return writes.callCount();
  };
  assert.equal(commit(3), 0);
  assert.equal(commit(300), 1);
});

test('a rollback leaves the pages alone that another program has written to the log', async (t) => {
  const { checkpoints, size, files } = await checkpointed(t, 0);
  const other = new Connection(files.path);
  t.after(() => other.close());
  spill(other);
  checkpoints.noteRollback();
  await size();
  other.raw.exec('COMMIT');
  assert.equal(other.raw.prepare('PRAGMA integrity_check').get()?.integrity_check, 'ok');
});

test('a log is written again unchanged, but not while another program writes it', async (t) => {
  const { files, connection } = await checkpointed(t, 40_000);
  const path = `${files.path}-wal`;
  const bytes = readFileSync(path);
  utimesSync(path, 0, 0);
  writeLogAgain(connection, files.path, Infinity);
  assert.notEqual(statSync(path).mtimeMs, 0);
  assert.deepEqual(readFileSync(path), bytes);
  const other = new Connection(files.path);
  t.after(() => other.close());
  spill(other);
  assert.throws(() => writeLogAgain(connection, files.path, Infinity), /locked/);
});

test('a start writes only the commits of a log again, and frees the space behind them', async (t) => {
  const { checkpoints, files, connection, write } = await checkpointed(t, 0);
  // These commits are left behind the next reset.
  for (let count = 0; count < 3; count++) write(10);
  await checkpoints.run();
  const writes = mockFs(t, 'writeSync');
  const writtenBytes = (): number => {
    writes.resetCalls();
    writeLogAgain(connection, files.path, small.usualBytes);
    return writes.calls.reduce((sum, { result }) => sum + Number(result), 0);
  };
  // The header, and the one frame with which the checkpoint has reset the log.
  const liveBytes = 32 + 24 + 4_096;
  assert.equal(writtenBytes(), liveBytes);
  spill(connection);
  connection.raw.exec('ROLLBACK');
  assert.equal(writtenBytes(), liveBytes);
  assert.equal(statSync(`${files.path}-wal`).size, small.usualBytes);
});
