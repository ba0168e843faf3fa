// The size to which a checkpoint cuts SQLite's write-ahead log.

import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, statSync, utimesSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { Connection } from './connection.ts';
import { inlineDisk } from './disk.ts';
import type { Files } from './files.ts';
import { WriteAheadLog, walLimits, walSettings, writeLogAgain } from './write-ahead-log.ts';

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
  function write(bytes: number): void {
    connection.raw.exec(`INSERT INTO t VALUES (zeroblob(${bytes}))`);
    log.noteCommit();
  }
  t.after(async () => {
    await log.close();
    Object.assign(walLimits, usual);
    rmSync(directory, { recursive: true });
  });
  write(300_000);
  const size = () => log.runExclusive(async () => statSync(`${path}-wal`).size);
  await log.checkpoint();
  return { log, size, files, connection };
}

test('a log that grows during its checkpoint stays longer, until the writes end', async (t) => {
  const { log, size } = await checkpointed(t, 40_000);
  log.checkpointIfLong();
  assert.equal(await size(), small.busyBytesMax);
  log.checkpointIfLong();
  assert.equal(await size(), small.usualBytes);
});

test('the log of a large database stays longer too, until the writes end', async (t) => {
  const { log, size } = await checkpointed(t, 0, { ...small, busyShare: 0.5 });
  assert.equal(await size(), log.fileBytes() / 2);
  log.checkpointIfLong();
  log.checkpointIfLong();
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

test('the space of a transaction that was rolled back is freed', async (t) => {
  const { log, size, connection } = await checkpointed(t, 0);
  spill(connection);
  connection.raw.exec('ROLLBACK');
  log.noteRollback();
  assert.equal(await size(), small.usualBytes);
});

test('a rollback leaves the pages alone that another program has written to the log', async (t) => {
  const { log, size, files } = await checkpointed(t, 0);
  const other = new Connection(files.path);
  t.after(() => other.close());
  spill(other);
  log.noteRollback();
  await size();
  other.raw.exec('COMMIT');
  assert.equal(other.raw.prepare('PRAGMA integrity_check').get()?.integrity_check, 'ok');
});

test('a log is written again unchanged, but not while another program writes it', async (t) => {
  const { files, connection } = await checkpointed(t, 40_000);
  const path = `${files.path}-wal`;
  const bytes = readFileSync(path);
  utimesSync(path, 0, 0);
  writeLogAgain(files, connection);
  assert.notEqual(statSync(path).mtimeMs, 0);
  assert.deepEqual(readFileSync(path), bytes);
  const other = new Connection(files.path);
  t.after(() => other.close());
  spill(other);
  assert.throws(() => writeLogAgain(files, connection), /locked/);
});
