// Schemas, their keys and their migrations, and how rows move in splits and merges.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  defineMachine,
  type KeyRange,
  type SnapshotBytes,
  type SnapshotData,
} from '../../src/index.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { anything, type SqliteReplica, sqliteReplica } from '../support/sqlite-replica.ts';

const dataOf = async (bytes: SnapshotBytes | Promise<SnapshotBytes>): Promise<SnapshotData> =>
  snapshotDataOf(await bytesOfSnapshot(await bytes), 10_000);

test('a schema is refused if replicas could differ, or a split or merge could fail', () => {
  const parent = 'CREATE TABLE p (k, id, PRIMARY KEY (k, id));';
  const cases: [schema: string, keys: Record<string, string> | undefined, RegExp][] = [
    ['CREATE TABEL t (a)', undefined, /syntax error/],
    ['CREATE TABLE temp.t (a)', undefined, /is temporary/],
    ['CREATE TABLE t (a UNIQUE ON CONFLICT ROLLBACK)', undefined, /use ABORT/],
    ['CREATE TABLE t (a REFERENCES t DEFERRABLE INITIALLY DEFERRED)', undefined, /deferred/],
    ['CREATE TABLE t (a); CREATE INDEX i ON t (date(a))', undefined, /non-deterministic/],
    ['CREATE TABLE t (k); CREATE TABLE u (k)', { t: 'k' }, /lacks the table "u"/],
    ['CREATE TABLE t (k)', { t: 'k', u: 'k' }, /no table/],
    ['CREATE TABLE t (k)', { t: 'key' }, /no ordinary column/],
    ['CREATE TABLE t (id INTEGER PRIMARY KEY, k)', { t: 'k' }, /could collide/],
    ['CREATE TABLE t (k PRIMARY KEY, mail UNIQUE)', { t: 'k' }, /could collide/],
    ['CREATE TABLE t (k PRIMARY KEY COLLATE NOCASE)', { t: 'k' }, /could collide/],
    [
      `${parent} CREATE TABLE t (k, a, FOREIGN KEY (a, k) REFERENCES p)`,
      { p: 'k', t: 'k' },
      /pair/,
    ],
    ['CREATE TABLE t (k); INSERT INTO t VALUES (1)', { t: 'k' }, /begin empty/],
    ['CREATE VIRTUAL TABLE t USING fts5 (k)', { t: 'k' }, /virtual table/],
  ];
  for (const [schema, keys, message] of cases)
    assert.throws(
      () => sqlite({ schema, ...(keys && { keys }) }),
      { code: 'INVALID_OPTION', message },
      schema,
    );
  const schema = `${parent} CREATE TABLE t (k, a, FOREIGN KEY (a, k) REFERENCES P (id, k))`;
  sqlite({ schema, keys: { p: 'k', t: 'k' } });
});

const keys = { shows: 'id', 'the "log"': 'show' };
const rest = `
  CREATE TABLE "the ""log""" (show TEXT REFERENCES shows ON DELETE CASCADE, line);
  CREATE TRIGGER counting AFTER INSERT ON "the ""log""" BEGIN
    UPDATE shows SET lines = lines + 1 WHERE id = NEW.show;
  END`;
const first = defineMachine({
  initial: sqlite({ schema: `CREATE TABLE shows (id TEXT PRIMARY KEY, lines); ${rest}`, keys }),
  ...anything,
});
const rebuilt = 'CREATE TABLE shows (id TEXT PRIMARY KEY, lines CHECK (lines < 900), code)';
const secondSchema = sqlite({ schema: `${rebuilt}; ${rest}`, keys });
const second = defineMachine({
  version: 2,
  previous: first,
  initial: secondSchema,
  migrate: `PRAGMA foreign_keys = OFF;
    CREATE TEMP TABLE old AS SELECT * FROM shows; DROP TABLE shows; ${rebuilt};
    INSERT INTO shows SELECT *, hex(randomblob(4)) FROM old; DROP TABLE old`,
  ...anything,
});

async function filled(version: number, shows: string, lineCount = 2): Promise<SqliteReplica> {
  const replica = sqliteReplica(second);
  await replica.switchTo(version);
  for (const show of shows)
    await replica.write((db) => {
      db.run('INSERT INTO shows (id, lines) VALUES (?, 0)', show);
      for (let line = lineCount; line > 0; line--)
        db.run('INSERT INTO "the ""log""" VALUES (?, ?)', show, line);
    }, show);
  return replica;
}

const contents = (db: Database): unknown =>
  db
    .all(`SELECT id || lines || ':' || (SELECT group_concat(line) FROM "the ""log""" WHERE show = id)
      AS shown FROM shows ORDER BY id`)
    .map(({ shown }) => shown);
const upper: KeyRange = { fromHash: 2 ** 31, endHash: 2 ** 32, has: (key) => key >= 'm' };

test('a migration that does not lead to the new schema is refused when it is defined', () => {
  const next = { version: 2, previous: first, initial: secondSchema, ...anything };
  const refusal = { code: 'INVALID_OPTION', message: /has `CREATE TABLE shows.*but the schema/ };
  assert.throws(() => defineMachine(next), refusal);
  const migrate = (db: Database): void => db.exec('ALTER TABLE shows ADD code');
  assert.throws(() => defineMachine({ ...next, migrate }), refusal);
});

test('a migration rebuilds a table without cascades, and foreign keys hold afterwards', async () => {
  await using replica = await filled(1, 'a');
  const before = await replica.digest();
  await replica.machine.tryVersion(2);
  assert.equal(await replica.digest(), before);
  await replica.switchTo(2);
  assert.deepEqual(await replica.read(contents), ['a2:2,1']);
  await replica.write((db) => db.run('DELETE FROM shows'));
  assert.deepEqual(await replica.read((db) => db.all('SELECT * FROM "the ""log"""')), []);
});

test('a migration that fails on the real rows fails in a dry run, which changes nothing', async () => {
  await using replica = await filled(1, 'a', 900);
  await assert.rejects(async () => replica.machine.tryVersion(2), /CHECK constraint/);
  const foreign = (db: Database): unknown => db.run("INSERT INTO shows VALUES ('b', 0)");
  await assert.rejects(replica.write(foreign, 'a'), /cannot give a row of "shows" the key "b"/);
  await replica.write(foreign, 'b');
  await assert.rejects(replica.switchTo(2), { code: 'APPLY_FAILED' });
});

test('a command cannot move a row to another key, or leave it without one', async () => {
  await using replica = await filled(2, 'ab');
  for (const sql of [
    "UPDATE shows SET id = 'c' WHERE id = 'a'",
    'INSERT INTO shows (lines) VALUES (1)',
  ])
    await assert.rejects(
      replica.write((db) => db.run(sql), 'a'),
      /cannot give a row/,
    );
});

test('a split moves rows in their order, and runs no triggers', async () => {
  await using source = await filled(2, 'axb', 300);
  await using target = sqliteReplica(second);
  const [a, b, x] = (await source.read(contents)) as string[];
  await target.machine.restore(await dataOf(source.machine.snapshotRange(upper)));
  const splitting = source.machine.restoreRange(upper, undefined, undefined, 77);
  assert.deepEqual(await source.read(contents), [a, b], 'a query waits for the whole change');
  await splitting;
  assert.deepEqual(await target.read(contents), [x]);
  assert.equal(await source.machine.appliedIndex(), 77);
});

test('rows move in batches, and get the rowids that release 0.10.0 gives them', async () => {
  const initial = sqlite({ schema: 'CREATE TABLE t (k, n)', keys: { t: 'k' } });
  const machine = defineMachine({ initial, ...anything });
  await using source = sqliteReplica(machine);
  await using target = sqliteReplica(machine);
  // The rowids begin with the lowest, and are too large for the numbers of JavaScript.
  const fill = `WITH RECURSIVE c (n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM c WHERE n < 569)
    INSERT INTO t (rowid, k, n) SELECT -9223372036854775808 + n * 16000000000000001 + ?, ?, n FROM c`;
  for (const [at, key] of ['a', 'x', 'b'].entries())
    await source.write((db) => db.run(fill, BigInt(at), key), key);
  const rows = (db: Database) =>
    db.all("SELECT rowid || ' ' || k || n AS row FROM t ORDER BY rowid");
  const before = (await source.read(rows)) as { row: string }[];
  const isMoved = ({ row }: { row: string }): boolean => row.includes('x');
  await target.machine.restore(await dataOf(source.machine.snapshotRange(upper)));
  await source.machine.restoreRange(upper, undefined, undefined, 7);
  const moved = Array.from({ length: 570 }, (_, at) => ({ row: `${at + 1} x${at}` }));
  assert.deepEqual(await target.read(rows), moved);
  assert.deepEqual(
    await source.read(rows),
    before.filter((each) => !isMoved(each)),
  );
});

test('a merge migrates the earlier side in the same way on all replicas (slow)', async () => {
  for (const [own, other] of [
    [1, 2],
    [2, 1],
    [0, 1],
    [1, 0],
  ] as const) {
    const digests = new Set<string>();
    for (const _ of [1, 2]) {
      await using target = own === 0 ? sqliteReplica(second) : await filled(own, 'ab');
      await using source = other === 0 ? sqliteReplica(second) : await filled(other, 'x');
      await target.machine.restoreRange(upper, await dataOf(source.machine.snapshot()), 50);
      const expected = [...(own ? ['a2:2,1', 'b2:2,1'] : []), ...(other ? ['x2:2,1'] : [])];
      assert.deepEqual(await target.read(contents), expected);
      assert.equal((await target.machine.agenda()).version, Math.max(own, other));
      digests.add(await target.digest());
    }
    assert.equal(digests.size, 1);
  }
});

test('rows move whatever bytes their primary keys have', async () => {
  const schema = 'CREATE TABLE t (k, id, PRIMARY KEY (k, id)) WITHOUT ROWID';
  const machine = defineMachine({ initial: sqlite({ schema, keys: { t: 'k' } }), ...anything });
  await using source = sqliteReplica(machine);
  await using target = sqliteReplica(machine);
  const ids =
    "('a' || char(0) || 'b'), (CAST(x'ff' AS TEXT)), (''), (x''), ('t'), (x'74'), (7), (0.1)";
  await source.write((db) => db.run(`INSERT INTO t SELECT 'x', * FROM (VALUES ${ids})`), 'x');
  // The refusal leaves a record with this key in the journal.
  await assert.rejects(
    source.write((db) => db.run('SELECT ?', 'x\0y'), 'x\0y'),
    /NUL/,
  );
  const rows = (db: Database): unknown => db.all('SELECT typeof(id), hex(id) FROM t');
  const before = await source.read(rows);
  await target.machine.restore(await dataOf(source.machine.snapshotRange(upper)));
  await source.machine.restoreRange(upper, undefined);
  assert.deepEqual([await source.read(rows), await target.read(rows)], [[], before]);
});
