// The guard against SQLite itself: each statement gives the same rows with ticks as without, and
// can be stopped. The clock of these tests moves only when it is read.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { and, count, countDistinct, desc, eq, exists, inArray, relations, sql } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/durable-sqlite';
import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';
import {
  DummyDriver,
  Kysely,
  SqliteAdapter,
  SqliteIntrospector,
  SqliteQueryCompiler,
} from 'kysely';
import { jsonArrayFrom } from 'kysely/helpers/sqlite';
import type { Clock } from '../../src/ports/clock.ts';
import { tryWithTimeout } from '../../src/services/commands/time-limit.ts';
import type { Database } from '../../src/sqlite/api.ts';
import { Connection } from '../../src/sqlite/connection.ts';
import { databaseOf } from '../../src/sqlite/database.ts';
import { drizzleClient } from '../../src/sqlite/index.ts';
import { describedLengthMax, describedStatement } from '../../src/sqlite/plans.ts';
import { Guard, guardLimits } from '../../src/sqlite/queries/guard.ts';
import { Trust, trustLimits } from '../../src/sqlite/queries/known-quick-statements.ts';

const connection = new Connection(':memory:');
connection.raw.exec(`
  CREATE TABLE posts (id INTEGER PRIMARY KEY, title TEXT, "window" INTEGER);
  CREATE TABLE comments (id INTEGER PRIMARY KEY, post INTEGER, body TEXT);
  CREATE INDEX by_post ON comments (post);
  CREATE TABLE "my tags" (post INTEGER, tag TEXT, PRIMARY KEY (tag, post)) WITHOUT ROWID;
  CREATE VIEW even AS SELECT id, title FROM posts WHERE id % 2 = 0;
  CREATE VIEW renamed (a) AS SELECT id FROM posts;
  CREATE VIRTUAL TABLE search USING fts5 (body);
  WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3000)
    INSERT INTO posts SELECT i, 'post ' || i, i % 7 FROM n;
  INSERT INTO comments SELECT id, id % 40, 'on ' || id FROM posts;
  INSERT INTO "my tags" SELECT id, 'tag ' || (id % 3) FROM posts;
  INSERT INTO search SELECT title FROM posts`);
const db = databaseOf(() => connection);

let [nowMs, stepMs] = [0, 0];
const clock = { monotonicMs: () => (nowMs += stepMs) } as Clock;
let checkHeap = (): void => {};
const guard = new Guard(connection, new Trust(connection), clock, () => checkHeap());

type Read = (database: Database) => unknown;

function unguarded(read: Read): unknown {
  return connection.runInScope({ role: 'query', sources: { timeMs: 0 } }, () => read(db));
}

/** @param msPerLook the time that passes whenever the guard looks at the clock */
function guarded(read: Read, msPerLook = 0, budgetMs = 10): unknown {
  stepMs = msPerLook;
  guard.beginRun(budgetMs, true);
  try {
    return connection.runInScope({ role: 'query', sources: { timeMs: 0 }, runner: guard }, () =>
      read(db),
    );
  } catch (error) {
    if (guard.stop === undefined) throw error;
    return 'stopped';
  }
}

const posts = sqliteTable('posts', { id: integer('id').primaryKey(), title: text('title') });
const comments = sqliteTable('comments', { id: integer('id'), post: integer('post') });
const schema = {
  posts,
  comments,
  ofPosts: relations(posts, ({ many }) => ({ comments: many(comments) })),
  ofComments: relations(comments, ({ one }) => ({
    parent: one(posts, { fields: [comments.post], references: [posts.id] }),
  })),
};
const orm = drizzle(drizzleClient(db) as never, { schema });
const kysely = new Kysely<{ posts: { id: number }; comments: { id: number; post: number } }>({
  dialect: {
    createAdapter: () => new SqliteAdapter(),
    createDriver: () => new DummyDriver(),
    createIntrospector: (each) => new SqliteIntrospector(each),
    createQueryCompiler: () => new SqliteQueryCompiler(),
  },
});

/** Each visits some thousand rows. */
const statements = [
  "SELECT * FROM posts WHERE title LIKE '%99%' OR id = 5 -- the end",
  'SELECT id, (SELECT count(*) FROM comments WHERE post + 0 = posts.id) FROM posts LIMIT 2;',
  'SELECT rowid, p.* FROM main.posts p NOT INDEXED ORDER BY title DESC LIMIT 2 OFFSET 1',
  'SELECT count(*) FROM comments INDEXED BY by_post WHERE post > 0',
  'SELECT DISTINCT p.id FROM posts AS p LEFT OUTER JOIN comments c ON c.post = p.id',
  'SELECT p.id, c.id FROM posts p LEFT JOIN comments c ON c.body LIKE p.title WHERE p.id = 2',
  'SELECT count(body) FROM posts LEFT JOIN comments USING (id)',
  'SELECT count(*) FROM comments c RIGHT JOIN posts p ON p.id = c.id',
  'SELECT count(*) FROM posts, comments WHERE posts.id < 3 AND comments.body IS DISTINCT FROM 1',
  'SELECT tag, count(*) FILTER (WHERE post > 5) AS n FROM "my tags" GROUP BY tag HAVING n > 0',
  'SELECT max(rank) FROM (SELECT rank() OVER w AS rank FROM posts WINDOW w AS (ORDER BY title))',
  'SELECT id FROM posts WHERE id < 0 UNION SELECT post + 0 FROM comments ORDER BY 1',
  'SELECT id FROM posts WHERE id NOT IN (SELECT id + 1 FROM comments)',
  'SELECT id FROM posts WHERE NOT EXISTS (SELECT 1 FROM comments WHERE id = posts.id + 1)',
  'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3000) SELECT sum(i) FROM n',
  'WITH few AS MATERIALIZED (SELECT id FROM posts LIMIT 40) SELECT count(*) FROM few a, few b, posts WHERE posts.id < 3',
  'SELECT max(e.title) FROM even e JOIN even ON even.id = e.id',
  "SELECT p.id FROM search('post') AS s JOIN posts p ON p.id = s.rowid ORDER BY s.rank, p.id",
  "SELECT count(*) FROM search WHERE search MATCH 'post'",
  "SELECT count(*) FROM posts, json_each('[1, 2]') WHERE value = posts.id % 3",
];
const reads: (readonly [string, Read])[] = [
  ...statements.map((each) => [each, () => db.all(each)] as const),
  ['iterate', () => [...db.prepare('SELECT title FROM posts WHERE title > ?').iterate('post 998')]],
  ['Drizzle with relations', () => orm.query.posts.findMany({ with: { comments: true } }).sync()],
  [
    'Drizzle with a join',
    () =>
      orm
        .select({ id: posts.id, count: countDistinct(comments.id) })
        .from(posts)
        .leftJoin(comments, eq(comments.post, posts.id))
        .groupBy(posts.id)
        .orderBy(desc(count()))
        .limit(3)
        .all(),
  ],
  [
    'Drizzle with subqueries',
    () => {
      const own = orm.select().from(comments).where(eq(comments.id, posts.id));
      const all = orm.select({ id: comments.id }).from(comments);
      const total = sql`(select count(*) from ${comments} where ${comments.post} = 1)`;
      return orm
        .selectDistinct({ id: posts.id, total })
        .from(posts)
        .where(and(exists(own), inArray(posts.id, all)))
        .all();
    },
  ],
  [
    'Kysely',
    () =>
      db.all(
        kysely
          .selectFrom('posts')
          .select((inner) => [
            'id',
            jsonArrayFrom(
              inner.selectFrom('comments').select('id').whereRef('post', '=', 'posts.id'),
            ).as('comments'),
          ]),
      ),
  ],
];

test('a statement gives the same rows with ticks, and is stopped when its time is over (slow)', () => {
  for (const [name, read] of reads) {
    assert.deepEqual(guarded(read), unguarded(read), name);
    assert.equal(guarded(read, 1), 'stopped', name);
    assert.notEqual(guard.stop?.select, undefined, name);
    guard.quickStatements = new Trust(connection);
  }
});

test('a pause stops no query that has read few rows, unless it is long', () => {
  const read: Read = () => db.all('SELECT id FROM posts WHERE id < 100');
  assert.deepEqual(guarded(read, 12), unguarded(read));
  assert.equal(guarded(read, guardLimits.pauseMs + 1), 'stopped');
  guard.quickStatements = new Trust(connection);
});

test('many quick statements are stopped between two of them, and catching that does not help', () => {
  const read: Read = () => {
    for (let id = 0; id < 1_000; id++) {
      try {
        db.get('SELECT ?', id);
      } catch {
        return db.get('SELECT 1');
      }
    }
    return 'done';
  };
  assert.equal(guarded(read, 0.2), 'stopped');
  assert.deepEqual(guard.stop, { select: undefined });
});

test('what cannot be stopped runs only while it is known to be quick', (t) => {
  const usual = { ...trustLimits };
  t.after(() => Object.assign(trustLimits, usual));
  const noteTime = (elapsedMs: number): void =>
    guard.noteTime(guard.stop?.select as never, elapsedMs);
  const counted: Read = () => orm.select({ count: count() }).from(posts).get();
  const searching = (word: string) => () => db.all('SELECT rowid FROM search(?)', word);
  assert.deepEqual(guarded(counted), { count: 3_000 });
  assert.deepEqual(guarded(searching('7')), [{ rowid: 7 }]);
  trustLimits.smallBytesMax = 0;
  const blind: Read = () => db.get('SELECT max(a) AS a FROM renamed');
  assert.equal(guarded(blind), 'stopped');
  noteTime(1);
  assert.deepEqual(guarded(blind), { a: 3_000 });
  connection.raw.exec(`UPDATE posts SET id = id WHERE id <= ${usual.blindChangeCountMax + 1}`);
  assert.equal(guarded(blind), 'stopped');

  assert.equal(guarded(searching('7')), 'stopped');
  noteTime(trustLimits.quickMs + 1);
  assert.equal(guarded(searching('7')), 'stopped');
  noteTime(1);
  assert.deepEqual(guarded(searching('7')), [{ rowid: 7 }]);
  assert.equal(guarded(searching('8')), 'stopped');
  for (const _ of ['a pause', 'a habit'])
    assert.deepEqual(guarded(searching('7'), 3 * trustLimits.quickMs), [{ rowid: 7 }]);
  assert.equal(guarded(searching('7')), 'stopped');

  Object.assign(trustLimits, { changeCountMax: 100, countMax: 1 });
  assert.equal(guarded(counted), 'stopped');
  noteTime(1);
  assert.deepEqual(guarded(counted), { count: 3_000 });
  connection.raw.exec('UPDATE posts SET title = title WHERE id <= 101');
  assert.equal(guarded(counted), 'stopped');
  guard.quickStatements = new Trust(connection);
  noteTime(1);
  assert.deepEqual(guarded(counted), { count: 3_000 });
  guarded(searching('7'));
  noteTime(1);
  assert.equal(guarded(counted), 'stopped');
});

test('a statement that has taken long without a tick is not begun again until it is quick', () => {
  const read: Read = () => db.get('SELECT 1 AS one');
  assert.deepEqual(guarded(read, 2 * guardLimits.pauseMs), { one: 1 });
  assert.equal(guarded(read), 'stopped');
  guard.noteTime(guard.stop?.select as never, 1);
  assert.deepEqual(guarded(read), { one: 1 });
});

test('a statement that is broken off leaves no table locked', (t) => {
  // The time limit then strikes between two rows.
  checkHeap = () => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
  t.after(() => {
    checkHeap = () => {};
  });
  connection.raw.exec('CREATE TABLE passing (id INTEGER PRIMARY KEY)');
  const endless = `WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)
    SELECT zeroblob(600000) FROM n WHERE i NOT IN (SELECT id + 0 FROM passing)`;
  for (const read of [() => db.all(endless), () => [...db.prepare(endless).iterate()]])
    assert.equal(
      guarded(() => tryWithTimeout(100, read)),
      false,
    );
  connection.raw.exec('DROP TABLE passing');
});

test('a keyword as a name, wrong SQL and a write do not mislead the guard', () => {
  assert.equal(
    guarded(() => db.get('SELECT id FROM posts WHERE id > 0 AND window = 3')),
    'stopped',
  );
  assert.throws(() => guarded(() => db.get('SELECT nothing_here FROM posts')), /no such column/);
  assert.throws(() => guarded(() => db.run('DELETE FROM posts')), /a query cannot write/);
});

test('a description has the plan, and the end of a long statement', () => {
  const long = `SELECT ${'id, '.repeat(500)}\n title FROM posts WHERE title = ?`;
  const { statement = '', plan } = describedStatement(connection.raw, long);
  assert.deepEqual([statement.length, plan], [describedLengthMax, 'SCAN posts']);
  assert.match(statement, /^SELECT id, .* … .* title FROM posts WHERE title = \?$/);
  assert.deepEqual(describedStatement(connection.raw, 'DROP TABLE gone'), {
    statement: 'DROP TABLE gone',
  });
});

test('the planner sees the value of a parameter only where that may give a better plan', (t) => {
  connection.raw.exec(`CREATE TABLE jobs (id INTEGER PRIMARY KEY, state TEXT);
    CREATE INDEX open_jobs ON jobs (id) WHERE state = 'open'`);
  const prepare = t.mock.method(connection.raw, 'prepare');
  const hiddenCount = (text: string, ...values: (string | number)[]): number => {
    const read: Read = (database) => database.all(text, ...values);
    assert.deepEqual(guarded(read), unguarded(read));
    const texts = prepare.mock.calls.map(({ arguments: [each] }) => each);
    return texts.findLast((each) => each.includes('likelihood'))?.match(/\+ ?\?/g)?.length ?? 0;
  };
  assert.equal(hiddenCount('SELECT id FROM comments WHERE post =? ORDER BY id LIMIT ?', '7', 3), 2);
  assert.equal(
    hiddenCount('SELECT id FROM comments WHERE post = ? ORDER BY body LIMIT ?', 7, 3),
    1,
  );
  assert.equal(hiddenCount('SELECT id FROM jobs WHERE state = ? ORDER BY id', 'open'), 0);
});
