// The database that commands get: what it refuses, what it makes equal on all replicas, and the
// query builders on top of it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { eq, sql } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/durable-sqlite';
import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';
import {
  DummyDriver,
  Kysely,
  SqliteAdapter,
  SqliteIntrospector,
  SqliteQueryCompiler,
} from 'kysely';
import { defineMachine } from '../../src/index.ts';
import { Connection, preparedCountMax } from '../../src/sqlite/connection.ts';
import { databaseOf } from '../../src/sqlite/database.ts';
import { randomBytesMax } from '../../src/sqlite/functions.ts';
import { type Database, drizzleClient, sqlite } from '../../src/sqlite/index.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { anything, type SqliteReplica, sqliteReplica } from '../support/sqlite-replica.ts';

const schema = `
  CREATE TABLE shows (id TEXT PRIMARY KEY, free INTEGER CHECK (free >= 0));
  CREATE TABLE notes (show TEXT REFERENCES shows, at DEFAULT CURRENT_TIMESTAMP,
    luck DEFAULT (random() % 1000000), code);
  CREATE TRIGGER coding AFTER INSERT ON notes BEGIN
    UPDATE notes SET code = CASE WHEN 1 THEN hex(randomblob(8)) END WHERE rowid = NEW.rowid; -- ;
  END;
  CREATE VIRTUAL TABLE words USING fts5 (body)`;
const machine = defineMachine({ initial: sqlite({ schema }), ...anything });
const open = (): SqliteReplica => sqliteReplica(machine);
const shows = (db: Database): unknown => db.all('SELECT * FROM shows');

test('a command that fails is undone, and the others of its batch stay', async () => {
  await using replica = open();
  const insert = (db: Database, id: string, free: number): unknown =>
    db.run('INSERT INTO shows VALUES (?, ?)', id, free);
  const outcomes = await replica.machine.apply([
    replica.entry((db) => insert(db, 'a', 1)),
    replica.entry((db) => [insert(db, 'b', 1), insert(db, 'c', -1)]),
    replica.entry((db) => [insert(db, 'd', 1), db.run('SELECT unknown')]),
    replica.entry((db) => db.get("INSERT INTO notes (show) VALUES ('none') RETURNING show")),
    replica.entry((db) => {
      assert.throws(() => db.transaction(() => [insert(db, 'e', 1), insert(db, 'a', 1)]), {
        code: 'SQLITE_CONSTRAINT',
      });
      return insert(db, 'f', 2);
    }),
  ]);
  const shown = JSON.stringify(outcomes);
  assert.match(shown, /CHECK constraint.*no such column.*was undone.*FOREIGN KEY constraint/);
  assert.deepEqual(await replica.read(shows), [
    { id: 'a', free: 1 },
    { id: 'f', free: 2 },
  ]);
});

test('what would break atomicity or let replicas differ is refused', async () => {
  await using replica = open();
  const refused: Record<string, RegExp> = {
    '/* */ begin': /transaction already/,
    'SELECT 1; COMMIT': /transaction already/,
    'RELEASE part': /transaction already/,
    "ATTACH ':memory:' AS other": /kind of statement/,
    'PRAGMA foreign_keys = OFF': /kind of statement/,
    VACUUM: /kind of statement/,
    'CREATE TEMP TABLE t (a)': /only schema and migrate/,
    "INSERT OR ROLLBACK INTO shows VALUES ('a', 1)": /use ABORT/,
    'DELETE FROM "_Kommander_timers"': /belong to the library/,
    "SELECT * FROM '_kommander_summary'": /belong to the library/,
    'SELECT total_changes()': /may differ/,
    'SELECT sqlite_version()': /may differ/,
    'SELECT * FROM pragma_page_count': /may differ/,
    "SELECT datetime(0, 'unixepoch', 'LocalTime')": /time zone/,
    [`SELECT randomblob(${randomBytesMax + 1})`]: /at most/,
    'INSERT INTO notes (rowid) VALUES (9223372036854775807)': /must be below/,
  };
  for (const [statement, message] of Object.entries(refused))
    await assert.rejects(
      replica.write((db) => db.exec(statement)),
      { message },
      statement,
    );
  await assert.rejects(
    replica.write((db) => db.run('SELECT 1; SELECT 2')),
    /exactly one/,
  );
  await assert.rejects(
    replica.write((db) => db.get('SELECT ?', 'a\0b')),
    /NUL/,
  );
  await assert.rejects(
    replica.write((db) => db.get('SELECT ?', new Date() as never)),
    /store Date/,
  );
  for (const write of [
    'DELETE FROM shows',
    "WITH a AS (SELECT 1) REPLACE INTO shows SELECT 'a', 1",
  ])
    await assert.rejects(
      replica.read((db) => db.all(write)),
      /query cannot write/,
    );
  const harmless = "SELECT replace('commit; delete', 'rollback', '') AS \"update\"";
  assert.deepEqual(await replica.read((db) => db.get(harmless)), { update: 'commit; delete' });
});

test('the database and its iterators end with their command', async () => {
  await using replica = open();
  let kept: Database | undefined;
  let rows: Iterator<unknown> | undefined;
  await replica.write((db) => {
    kept = db;
    db.exec("INSERT INTO shows VALUES ('a', 1), ('b', 2)");
    rows = db.prepare('SELECT id FROM shows').iterate();
    assert.deepEqual(rows.next().value, { id: 'a' });
  });
  assert.throws(() => kept?.run('DELETE FROM shows'), /only while its command/);
  await assert.rejects(
    replica.write(() => rows?.next()),
    /has ended/,
  );
  assert.equal(
    await replica.read((db) => [...db.prepare('SELECT 1 FROM shows').iterate()].length),
    2,
  );
});

test('values are bound and read in one way, however many statements there are', async () => {
  await using replica = open();
  const row = await replica.write((db) => {
    for (let at = 0; at <= preparedCountMax; at++) db.get(`SELECT ${at}`);
    const big = db.prepare('SELECT 9007199254740993');
    big.setReadBigInts(true);
    big.setReturnArrays(true);
    const types = "SELECT :n || '' AS n, typeof(?) AS f, ? AS b, typeof(?) AS e";
    return [big.get(), db.get(types, { n: 5 }, 1.5, true, new Uint8Array())];
  });
  assert.deepEqual(row, [[9007199254740993n], { n: '5', f: 'real', b: 1, e: 'blob' }]);
});

test('the time, random numbers and counters are equal on a replica that has just started', async () => {
  await using old = open();
  await using young = open();
  await old.write((db) => db.exec("INSERT INTO shows VALUES ('a', 1), ('b', 1), ('c', 1)"));
  await young.machine.restore(snapshotDataOf(await bytesOfSnapshot(await old.machine.snapshot())));
  const entry = old.entry((db) => [
    db.get('SELECT last_insert_rowid(), changes()'),
    db.run('UPDATE shows SET free = 2'),
    db.run("INSERT INTO words VALUES ('to be')"),
    db.run("INSERT INTO notes (show) VALUES ('a'), ('b')"),
    db.all('SELECT * FROM notes'),
  ]);
  const outcomes = await old.machine.apply([entry]);
  assert.deepEqual(await young.machine.apply([entry]), outcomes);
  assert.equal(await young.digest(), await old.digest());
  const notes = await young.read((db) =>
    db.get(`SELECT min(at) AS at, count(DISTINCT luck) + count(DISTINCT code) AS different,
      (SELECT count(*) FROM words('be')) AS found, time() AS now FROM notes`),
  );
  assert.deepEqual(notes, { at: '2030-01-02 03:04:05', different: 4, found: 1, now: '03:04:06' });
  const times = await old.write((db) =>
    Object.values(
      db.get(
        `SELECT date(?, '+1 day'), unixepoch('subsec'), strftime('%Y'), CURRENT_TIME,
          timediff('now', '2030-01-01'), date(x'6e6f77'), date('2001-02-03'), date(NULL)`,
        'NOW',
      ) ?? {},
    ),
  );
  assert.deepEqual(times, [
    '2030-01-03',
    1_893_553_445.678,
    '2030',
    '03:04:05',
    '+0000-00-01 03:04:05.678',
    '2030-01-02',
    '2001-02-03',
    null,
  ]);
});

test('Drizzle works on top', async () => {
  await using replica = open();
  const table = sqliteTable('shows', { id: text().primaryKey(), free: integer().notNull() });
  const result = await replica.write((db) => {
    const orm = drizzle(drizzleClient(db), { schema: { table } });
    orm.insert(table).values({ id: 'a', free: 5 }).run();
    assert.throws(() =>
      orm.transaction((part) => {
        part.delete(table).run();
        part.rollback();
      }),
    );
    const set = { free: sql`${table.free} - ${2}` };
    const changed = orm.update(table).set(set).where(eq(table.id, 'a')).returning().get();
    return [changed, orm.query.table.findFirst().sync(), orm.get(sql`SELECT * FROM shows`)];
  });
  assert.deepEqual(result, Array(3).fill({ id: 'a', free: 3 }));
});

test('Kysely works on top', async () => {
  await using replica = open();
  const builder = new Kysely<{ shows: { id: string; free: number } }>({
    dialect: {
      createAdapter: () => new SqliteAdapter(),
      createDriver: () => new DummyDriver(),
      createIntrospector: (db) => new SqliteIntrospector(db),
      createQueryCompiler: () => new SqliteQueryCompiler(),
    },
  });
  const free = await replica.write((db) => {
    db.run(builder.insertInto('shows').values({ id: 'a', free: 5 }));
    const show = db.get(builder.selectFrom('shows').select('free').where('id', '=', 'a'));
    return show?.free satisfies number | undefined;
  });
  assert.equal(free, 5);
});

test('rows are ordinary objects, whatever their columns are called', async () => {
  await using replica = open();
  await replica.transact();
  const sql = 'SELECT 1 AS a, 2 AS __proto__, 3 AS a, 4 AS toString, 5 AS "0"';
  const check = (db: Database): void => {
    for (const row of [db.get(sql), ...db.all(sql), ...db.prepare(sql).iterate()]) {
      assert.equal(Object.getPrototypeOf(row), Object.prototype);
      assert.equal(JSON.stringify(row), '{"0":5,"a":3,"__proto__":2,"toString":4}');
    }
    assert.deepEqual(db.get('SELECT 1 AS a, 2 AS b, 3 AS a'), { a: 3, b: 2 });
    const large = db.prepare('SELECT 9007199254740993 AS n, 1 AS one');
    assert.deepEqual(large.get(), { n: 9_007_199_254_740_993n, one: 1 });
    large.setReadBigInts(true);
    assert.deepEqual(large.get(), { n: 9_007_199_254_740_993n, one: 1n });
  };
  await replica.write(check);
  await replica.read(check);
});

test('a cached SELECT * follows the columns through a migration, and through its undoing', () => {
  const connection = new Connection(':memory:');
  const db = databaseOf(() => connection);
  connection.runInScope({ role: 'migration', sources: { timeMs: 0 } }, () => {
    db.exec('CREATE TABLE t (a); INSERT INTO t VALUES (1)');
    const rows = [db.get('SELECT * FROM t')];
    const undone = (): never => {
      db.exec('ALTER TABLE t RENAME a TO b; ALTER TABLE t ADD c');
      rows.push(db.get('SELECT * FROM t'));
      throw new RangeError('undo');
    };
    assert.throws(() => db.transaction(undone), RangeError);
    assert.deepEqual([...rows, db.get('SELECT * FROM t')], [{ a: 1 }, { b: 1, c: null }, { a: 1 }]);
  });
});
