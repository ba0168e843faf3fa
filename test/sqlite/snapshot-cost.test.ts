// A snapshot of a state in SQLite reads the file once and makes no copy of it. Only a file whose
// pages do not pass the check goes to SQLite, which tells a flaw from damage.

import assert from 'node:assert/strict';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { defineMachine } from '../../src/index.ts';
import { isDamage } from '../../src/sqlite/health.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { virtualClock } from '../../src/testing/virtual-clock.ts';
import { loadSqlite } from '../../src/wal/directory/node-sqlite.ts';
import { lacks } from '../support/needs.ts';
import { anything, type SqliteReplica, sqliteReplica } from '../support/sqlite-replica.ts';

const root = fs.mkdtempSync(join(tmpdir(), 'kommander-snapshot-cost-'));
after(() => fs.rmSync(root, { recursive: true }));

const schema = 'CREATE TABLE notes (text TEXT); CREATE INDEX by_length ON notes (length(text))';
const machine = defineMachine({ initial: sqlite({ schema }), ...anything });
const rowCount = 1_500;
const fill = (db: Database): void => {
  for (let at = 0; at < rowCount; at++)
    db.run('INSERT INTO notes VALUES (?)', `note ${at} `.padEnd((at * 7_919) % 10_000, '.'));
};
const count = (db: Database): unknown => db.get('SELECT count(*) AS n FROM notes')?.n;
const snapshotOf = async (replica: SqliteReplica): Promise<Uint8Array> =>
  bytesOfSnapshot(await replica.machine.snapshot());
/** Its clock stands still, so that no scan reads the file. */
const replicaIn = (directory: string): SqliteReplica =>
  sqliteReplica(machine, directory, virtualClock());

/** A closed database. */
async function filled(): Promise<{ directory: string; path: string }> {
  const directory = fs.mkdtempSync(join(root, 'state-'));
  await using replica = replicaIn(directory);
  await replica.write(fill);
  return { directory, path: join(directory, 'partition-1.sqlite') };
}

/** The bytes that all threads of this process have read and written. */
function transferred(): number[] {
  const text = fs.readFileSync('/proc/self/io', 'utf8');
  return [...text.matchAll(/^[rw]char: (\d+)/gm)].map(([, byteCount]) => Number(byteCount));
}

const onLinux = { skip: lacks('Linux') };

for (const hasReader of [false, true])
  test(
    hasReader
      ? 'a snapshot beside an older read of another program takes one copy more (slow)'
      : 'a snapshot reads the file once, and writes nothing (slow)',
    onLinux,
    async () => {
      const { directory, path } = await filled();
      await using replica = replicaIn(directory);
      await replica.write(count);
      const reader = new (loadSqlite().DatabaseSync)(path);
      if (hasReader) reader.exec('BEGIN; SELECT * FROM notes LIMIT 1');
      await replica.write(count);
      const before = transferred();
      const { byteLength } = await snapshotOf(replica);
      const passes = transferred().map((bytes, at) => (bytes - (before[at] ?? 0)) / byteLength);
      reader.close();
      const expected = hasReader ? [2, 1] : [1, 0];
      assert.ok(
        passes.every((each, at) => Math.abs(each - (expected[at] ?? 0)) < 0.1),
        `it has read and written ${passes.join(' and ')} times its size`,
      );
      assert.deepEqual(
        fs.readdirSync(directory).filter((name) => /\.(?:new|copy)/.test(name)),
        [],
      );
    },
  );

/** Changes the page with a late row, which the check meets when it has given earlier pages. */
function changeLatePage(path: string, change: (page: Buffer) => void): void {
  const bytes = fs.readFileSync(path);
  const position = bytes.lastIndexOf(`note ${rowCount - 100} `);
  change(bytes.subarray(position - (position % 4_096)).subarray(0, 4_096));
  fs.writeFileSync(path, bytes);
}

test('damage near the end of the file fails every snapshot (slow)', async () => {
  const { directory, path } = await filled();
  changeLatePage(path, (page) => page.fill(0));
  await using replica = replicaIn(directory);
  for (const _ of ['by its pages', 'by SQLite'])
    await assert.rejects(snapshotOf(replica), isDamage);
});

test('a flaw that a copy of the rows repairs fails only one snapshot (slow)', async () => {
  const { directory, path } = await filled();
  // This byte counts the fragments of the page.
  changeLatePage(path, (page) => page.writeUInt8(50, 7));
  await using replica = replicaIn(directory);
  await assert.rejects(snapshotOf(replica), { code: 'PARTITION_BUSY', message: /try again/ });
  await using copy = sqliteReplica(machine);
  await copy.machine.restore(snapshotDataOf(await snapshotOf(replica)));
  assert.equal(await copy.read(count), rowCount);
});

test('a long write-ahead log is copied before a snapshot, so that entries need not wait for that', async () => {
  const directory = fs.mkdtempSync(join(root, 'state-'));
  const fileBytes = (): number => fs.statSync(join(directory, 'partition-1.sqlite')).size;
  await using replica = replicaIn(directory);
  await replica.write(count);
  assert.equal(replica.machine._prepareSnapshot?.(), undefined, 'a short log needs nothing');
  await replica.write((db) => db.run('INSERT INTO notes VALUES (zeroblob(4000000))'));
  assert.ok(fileBytes() < 4_000_000);
  await replica.machine._prepareSnapshot?.();
  assert.ok(fileBytes() > 4_000_000);
});
