// The SQL driver, on a node and through the client, alone and under Kysely and Drizzle.
// Slow: its nodes run in real time.

import assert from 'node:assert/strict';
import { after, beforeEach, test } from 'node:test';
import { eq } from 'drizzle-orm';
import { blob, integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';
import { drizzle } from 'drizzle-orm/sqlite-proxy';
import * as kysely from 'kysely';
import { must } from '../../../src/base/assert.ts';
import { createToken } from '../../../src/client/with-recipes.ts';
import { defineMachine } from '../../../src/index.ts';
import { type Database, sqlCalls, sqlDriver, sqlite } from '../../../src/sqlite/index.ts';
import { parametersMax } from '../../../src/sqlite/numbered-parameters.ts';
import { testCluster } from '../../support/seeded-cluster.ts';
import { fullToken, openPorts, prefixToken } from './support.ts';

const schema = `CREATE TABLE users (id INTEGER PRIMARY KEY, name TEXT UNIQUE, data BLOB);
  CREATE TABLE posts (author INTEGER REFERENCES users)`;
const initial = sqlite({ schema });
const open = defineMachine({ initial, ...sqlCalls({ public: true }) });
const own = sqlCalls();
const closed = defineMachine({
  initial,
  commands: { ...own.commands, read: (db: Database, sql: string) => db.all(sql) },
  queries: { ...own.queries },
});
const ports = await openPorts({ machines: { open, closed } });
after(() => ports.close());
const node = must(ports.nodes[0], 'it is open');
const local = sqlDriver(node.service(open));
const remote = sqlDriver(ports.client().service<typeof open>('open'));
beforeEach(() => local.execute('DELETE FROM users'));

const insert = 'INSERT INTO users (name) VALUES (?)';
const names = async (): Promise<unknown[]> =>
  (await local.execute('SELECT name FROM users ORDER BY name')).rows.map(({ name }) => name);
const invalid = (message: RegExp): object => ({ code: 'INVALID_ARGUMENT', message });

for (const [way, driver] of Object.entries({ 'on a node': local, 'through the client': remote })) {
  test(`statements keep their values, and count their changes, ${way}`, async () => {
    const [id, data] = [2n ** 62n, new Uint8Array([0, 255])];
    const added = await driver.execute('INSERT INTO users VALUES (?, ?, ?)', [id, 'é', data]);
    assert.deepEqual(added, { rows: [], changes: 1, lastInsertRowid: id });
    const found = await driver.execute('SELECT *, ? AS flag, 1.5 AS real FROM users', [true]);
    const rows = [{ id, name: 'é', data, flag: 1, real: 1.5 }];
    assert.deepEqual(found, { rows, changes: 0 });
    const gone = await driver.execute('WITH x AS (SELECT 1) DELETE FROM users RETURNING name');
    assert.deepEqual(gone, { rows: [{ name: 'é' }], changes: 1 });
  });

  test(`a batch takes effect whole or not at all, and a mistake is no bug, ${way}`, async () => {
    const ada = { sql: insert, parameters: ['ada'] };
    await assert.rejects(driver.batch([ada, ada]), {
      ...{ code: 'SQLITE_CONSTRAINT', errcode: 2067 },
      message: 'UNIQUE constraint failed: users.name',
    });
    const wrong = { sql: 'SELECT nothing_like_it FROM users' };
    for (const batch of [[ada, wrong], [wrong]])
      await assert.rejects(driver.batch(batch), {
        code: 'SQLITE_ERROR',
        message: /no such column/,
      });
    await assert.rejects(driver.execute(insert, ['a\0']), { code: 'SQLITE_ERROR', message: /NUL/ });
    assert.deepEqual(await names(), []);
    const [, count] = await driver.batch([ada, { sql: 'SELECT count(*) AS n FROM users' }]);
    assert.deepEqual(count, { rows: [{ n: 1 }], changes: 0 });
    assert.deepEqual(await driver.batch([]), []);
    assert.deepEqual(
      ports.events.filter(({ name }) => name.endsWith('-bug')),
      [],
    );
  });

  test(`a write with an idempotency key takes effect once, ${way}`, async () => {
    const options = { idempotencyKey: way };
    for (const _ of [1, 2]) await driver.execute(insert, ['ada'], options);
    assert.equal((await driver.execute('SELECT * FROM users', [], options)).rows.length, 1);
  });

  test(`Kysely reads, writes and lists tables, but has no transactions, ${way}`, async () => {
    type Tables = { users: { id: kysely.Generated<number>; name: string } };
    const db = new kysely.Kysely<Tables>({ dialect: driver.kysely(kysely) });
    const added = await db.insertInto('users').values({ name: 'ada' }).executeTakeFirstOrThrow();
    assert.deepEqual([added.insertId, added.numInsertedOrUpdatedRows], [1n, 1n]);
    const all = db.selectFrom('users').select('name');
    const [, found] = await driver.batch([db.updateTable('users').set({ name: 'eve' }), all]);
    assert.deepEqual([found?.rows, await all.execute()], [[{ name: 'eve' }], [{ name: 'eve' }]]);
    const tables = await db.introspection.getTables();
    assert.deepEqual(
      tables.map(({ name, columns }) => `${name} ${columns.map((each) => each.name)}`),
      ['posts author', 'users id,name,data'],
    );
    const deleting = db.transaction().execute((each) => each.deleteFrom('users').execute());
    await assert.rejects(deleting, invalid(/one batch, or write a command/));
    await assert.rejects(all.stream().next(), invalid(/LIMIT/));
    assert.deepEqual(await names(), ['eve']);
  });

  test(`Drizzle reads, writes and batches, but has no transactions, ${way}`, async () => {
    const columns = { id: integer().primaryKey(), name: text(), data: blob({ mode: 'buffer' }) };
    const users = sqliteTable('users', columns);
    const orm = drizzle(...driver.drizzle, { schema: { users } });
    const ada = { id: 1, name: 'ada', data: Buffer.from('a') };
    assert.equal(await orm.select().from(users).get(), undefined);
    assert.deepEqual(await orm.insert(users).values(ada).returning(), [ada]);
    assert.deepEqual(await orm.select().from(users).where(eq(users.id, 1)).get(), ada);
    const reads = await orm.batch([orm.query.users.findFirst(), orm.query.users.findMany()]);
    assert.deepEqual(reads, [ada, [ada]]);
    await assert.rejects(orm.batch([orm.delete(users), orm.insert(users).values([ada, ada])]));
    const deleting = orm.transaction(async (each) => await each.delete(users));
    await assert.rejects(deleting, ({ cause }: Error) => /one batch/.test(String(cause)));
    assert.deepEqual(await names(), ['ada']);
  });
}

test('reads and what no replica would run take no entry', async () => {
  const lastIndex = async () => (await node.read(node.partitionOf('', open))).index;
  const before = await lastIndex();
  await local.execute("/* delete */ WITH a AS (SELECT 'update') SELECT replace('a', 'a', 'b')");
  for (const [sql, message] of Object.entries({
    'CREATE TABLE IF NOT EXISTS users (id)': /migrations/,
    'SAVEPOINT a': /one batch/,
    'DELETE FROM users; DELETE FROM posts': /exactly one statement/,
    'DELETE FROM _kommander_timers': /belong to the library/,
    'PRAGMA foreign_keys = OFF': /does not run/,
    '': /exactly one statement/,
  }))
    await assert.rejects(local.execute(sql), invalid(message));
  await assert.rejects(local.execute(insert, [new Date() as never]), invalid(/1 \(Date\)/));
  await assert.rejects(local.execute(insert, [undefined as never]), invalid(/1 \(Undefined\)/));
  await assert.rejects(local.execute(insert, 'ada' as never), invalid(/parameters/));
  await assert.rejects(local.batch([{ sql: insert, params: ['a'] } as never]), invalid(/params/));
  await assert.rejects(local.batch(insert as never), invalid(/a list/));
  const parameters = Array<number>(parametersMax + 1).fill(1);
  await assert.rejects(
    node.service(open).sqlWrite([{ sql: insert, parameters }]),
    invalid(/32766/),
  );
  assert.equal(await lastIndex(), before);
  const most = `INSERT INTO users (data) VALUES ${'(?),'.repeat(parametersMax - 1)} (?)`;
  assert.equal((await local.execute(most, parameters.slice(1))).changes, parametersMax);
});

test('a query may read the pragmas that describe tables, and a command may not', async () => {
  const first = async (sql: string) => (await local.execute(sql)).rows[0];
  for (const sql of [
    'PRAGMA table_info("posts")',
    'pragma main.table_xinfo(posts);',
    "SELECT * FROM pragma_table_info('posts')",
  ]) {
    assert.equal((await first(sql))?.name, 'author');
    await assert.rejects(node.service(closed).read(sql), /does not run|may differ/);
  }
  assert.equal((await first('PRAGMA foreign_key_list(posts)'))?.table, 'users');
  const indexed = "SELECT p.name FROM pragma_index_list('users') l, pragma_index_info(l.name) p";
  assert.equal((await first(indexed))?.name, 'name');
  for (const sql of ['PRAGMA page_count', 'PRAGMA table_info.page_count', 'PRAGMA main.optimize'])
    await assert.rejects(first(sql), invalid(/does not run/));
});

test('a slow read keeps its columns and values in a reader process', async () => {
  const numbers = 'WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2e6)';
  const [sum, columns] = await remote.batch([
    { sql: `${numbers} SELECT sum(i) AS sum, ? AS large FROM n`, parameters: [2n ** 62n] },
    { sql: 'PRAGMA table_info(posts)' },
  ]);
  assert.deepEqual(sum?.rows, [{ sum: 2_000_001_000_000, large: 2n ** 62n }]);
  assert.equal(columns?.rows[0]?.name, 'author');
});

test('the port offers SQL only if the team says so, and only with full access', async () => {
  const hidden = sqlDriver(ports.client().service('closed') as never);
  const signed = await createToken({ signWith: fullToken, service: 'open', write: '*' });
  for (const sql of ['SELECT 1', 'DELETE FROM users']) {
    await assert.rejects(hidden.execute(sql), { code: 'ROUTE_NOT_FOUND' });
    for (const token of [signed, prefixToken]) {
      const driver = sqlDriver(ports.client({ token }).service<typeof open>('open'));
      await assert.rejects(driver.execute(sql), { code: 'PERMISSION_DENIED' });
    }
  }
  const writing = JSON.stringify([{ sql: insert, parameters: ['ada'] }]);
  assert.match(
    await (await ports.post('/v1/services/open/sqlRead', writing)).text(),
    /cannot write/,
  );
  assert.equal((await ports.post('/v1/services/open/sqlWrite', '[{}]')).status, 400);
});

test('a service that the driver would harm, or that lacks its calls, is refused', async () => {
  const keyed = sqlite({ schema: 'CREATE TABLE a (id TEXT PRIMARY KEY)', keys: { a: 'id' } });
  assert.throws(() => defineMachine({ initial: keyed, ...own }), /without a key/);
  assert.throws(() => defineMachine({ initial, onError: 'stop', ...own }), /onError.*sqlCalls/);
  assert.throws(() => sqlCalls({ isPublic: true } as never), { code: 'INVALID_OPTION' });
  assert.throws(() => sqlDriver(node as never), invalid(/sqlCalls/));
  await assert.rejects(sqlDriver(open as never).execute('SELECT 1'), invalid(/sqlCalls/));
  assert.throws(() => local.kysely(kysely.Kysely as never), invalid(/import \* as/));
});

test('each write takes effect once through the loss of a leader', async () => {
  await using cluster = await testCluster({ machines: { closed } });
  const leader = await cluster.leaderOf(closed);
  const driver = sqlDriver(async () => cluster.node(leader === 'a' ? 'b' : 'a').service(closed));
  const add = () => driver.execute('INSERT INTO users DEFAULT VALUES RETURNING id');
  await add();
  const adding = Promise.all(Array.from({ length: 50 }, add));
  await cluster.crash(leader);
  assert.equal(new Set((await adding).map(({ rows }) => rows[0]?.id)).size, 50);
  assert.deepEqual((await driver.execute('SELECT count(*) AS n FROM users')).rows, [{ n: 51 }]);
});

test('the habits of other drivers are refused with what to do instead', async () => {
  const named = local.execute('SELECT :a', { a: 1 } as never);
  await assert.rejects(named, invalid(/as a list.*named parameters/));
  const db = drizzle(...local.drizzle);
  const query = db.select().from(sqliteTable('users', { id: integer() }));
  await assert.rejects(local.batch([query as never]), invalid(/Drizzle's own db.batch/));
  const migrator = local.execute('CREATE TABLE IF NOT EXISTS "__drizzle_migrations" (id)');
  await assert.rejects(migrator, invalid(/no library's migrator.*kommander freeze/));
  await assert.rejects(local.execute('BEGIN'), invalid(/option for transactions off/));
});

test('a statement with too few parameters is refused, and so is its whole batch', async () => {
  for (const sql of ['SELECT ?, ?', 'SELECT ?2', 'SELECT ?, :a', 'DELETE FROM users WHERE ? IS ?'])
    await assert.rejects(local.execute(sql, [1]), invalid(/needs 2, but has 1/), sql);
  const batch = local.batch([{ sql: 'SELECT 1' }, { sql: 'SELECT ?' }]);
  await assert.rejects(batch, invalid(/needs 1, but has 0/));
  const { rows } = await local.execute("SELECT ?1 || '?' || ?1 AS text -- ?", ['a']);
  assert.deepEqual(rows, [{ text: 'a?a' }]);
});

test('a blob may have 780 KB, and a larger one is told the option', async () => {
  const add = 'INSERT INTO users (data) VALUES (?)';
  await remote.execute(add, [new Uint8Array(780_000)]);
  const tooLarge = { code: 'ENTRY_TOO_LARGE', message: /raise the limit entryBytesMax/ };
  await assert.rejects(local.execute(add, [new Uint8Array(800_000)]), tooLarge);
});
