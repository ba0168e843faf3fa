// A command has the same outcome on every Node.js: its parameters are bound alike, and the indexes
// that another SQLite has computed are built again. CI also runs this on the oldest Node.js.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { seededRandom } from '../../src/base/random.ts';
import { defineMachine } from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { parameterNames } from '../../src/sqlite/numbered-parameters.ts';
import { snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { loadSqlite } from '../../src/wal/directory/node-sqlite.ts';
import { anything, type SqliteReplica, sqliteReplica } from '../support/sqlite-replica.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

test('a state in SQLite is refused on a SQLite before 3.50.2, which loses writes', (t) => {
  const real = Object.getOwnPropertyDescriptor(process.versions, 'sqlite') ?? {};
  t.after(() => Object.defineProperty(process.versions, 'sqlite', real));
  const defineOn = (value: string | undefined) => (): unknown => {
    Object.defineProperty(process.versions, 'sqlite', { value });
    return sqlite({ schema: '' });
  };
  for (const version of ['3.9.9', '3.49.1', '3.50.0', '3.50.1'])
    assert.throws(defineOn(version), {
      code: 'MISSING_DEPENDENCY',
      message: new RegExp(`has SQLite ${version}, .* Use an official build of Node.js 26 or newer`),
    });
  // Without a listed version, SQLite itself is asked.
  for (const version of ['3.50.2', '3.51.0', '3.100.0', '4.0.0', undefined]) defineOn(version)();
});

test('each parameter gets the value at the position of its number', async (t) => {
  const replica = sqliteReplica(defineMachine({ initial: sqlite({ schema: '' }), ...anything }));
  t.after(() => replica[Symbol.asyncDispose]());
  const random = seededRandom(78);
  for (let round = 0; round < 60; round++) {
    let count = 0;
    const numbers: number[] = [];
    const marks = Array.from({ length: 1 + random.below(5) }, () => {
      const number = random.below(6);
      numbers.push(number || count + 1);
      count = Math.max(count, number || count + 1);
      return `?${number || ''}`;
    });
    const sql = `SELECT json_array(${marks.join(" /* ?9 */, '?8', ")}) AS list`;
    const values = Array.from({ length: count }, (_, at) => at + 1);
    const list = `[${numbers.join(',"?8",')}]`;
    assert.equal(parameterNames(sql).length, count, sql);
    for (const run of [replica.write, replica.read])
      assert.deepEqual(await run((db) => db.get(sql, ...values)), { list }, sql);
  }
  const mixed = 'SELECT :a || ?2 || :A || ? AS text';
  assert.deepEqual(await replica.write((db) => db.get(mixed, { a: 1, A: 3 }, 2, 4)), {
    text: '1234',
  });
});

const schemas = {
  'an expression': 'CREATE TABLE t (x); CREATE INDEX spots ON t (trim(x))',
  'a condition': "CREATE TABLE t (x); CREATE INDEX spots ON t (x) WHERE trim(x) <> ''",
  'a generated column': 'CREATE TABLE t (x, y AS (trim(x)) UNIQUE)',
};

/**
 * Writes a database as another SQLite would, which computes a constant where this one does not.
 * @param writer the SQL for the summary's new text
 */
async function foreignDatabase(t: TestContext, schema: string, writer: string, rows = '(1)') {
  const directory = temporaryDirectory(t);
  const machine = defineMachine({ initial: sqlite({ schema }), ...anything });
  const first = sqliteReplica(machine, directory);
  await first.switchTo(1);
  await first[Symbol.asyncDispose]();
  const path = join(directory, 'partition-1.sqlite');
  const { DatabaseSync } = loadSqlite();
  const raw = new DatabaseSync(path);
  let callCount = 0;
  raw.function('trim', { deterministic: true, varargs: true }, () =>
    rows === '(1)' ? '' : String(++callCount),
  );
  raw.function('sin', { deterministic: true, varargs: true }, () => 0);
  raw.exec(
    `INSERT INTO t VALUES ${rows}; UPDATE _kommander_summary SET json = ${writer} WHERE id = 1`,
  );
  raw.close();
  const open = (place: string) => {
    const replica = sqliteReplica(machine, place);
    t.after(() => replica[Symbol.asyncDispose]());
    replica.entry(() => {});
    return replica;
  };
  return { directory, path, open };
}

/** What SQLite says of the indexes, once a replica has used the file. */
async function verdictOn(
  open: (place: string) => SqliteReplica,
  directory: string,
): Promise<string> {
  const replica = open(directory);
  await replica.write(() => {});
  await replica[Symbol.asyncDispose]();
  const raw = new (loadSqlite().DatabaseSync)(join(directory, 'partition-1.sqlite'));
  const verdict = raw.prepare('PRAGMA integrity_check').get()?.integrity_check;
  raw.close();
  return String(verdict);
}

const writers = {
  'another SQLite': "json_set(json, '$.writer.sqlite', '3.0.0')",
  'an earlier release': "json_remove(json, '$.writer')",
  'an earlier release after this one': "json_set(json, '$.writer.index', 0)",
};

for (const [what, schema] of Object.entries(schemas))
  for (const [who, writer] of Object.entries(writers))
    test(`an index with ${what} is built again after ${who}`, async (t) => {
      const { directory, open } = await foreignDatabase(t, schema, writer);
      assert.equal(await verdictOn(open, directory), 'ok');
    });

const expression = schemas['an expression'];

test('another platform builds only those indexes again that may depend on its C library', async (t) => {
  const verdictOf = async (schema: string, writer: string): Promise<string> => {
    const { directory, open } = await foreignDatabase(t, schema, writer);
    return await verdictOn(open, directory);
  };
  const sines = 'CREATE TABLE t (x); CREATE INDEX spots ON t (SIN (x))';
  const moved = "json_set(json, '$.writer.platform', 'aix ppc64')";
  assert.equal(await verdictOf(sines, moved), 'ok');
  assert.equal(await verdictOf(sines, "json_remove(json, '$.writer.platform')"), 'ok');
  assert.match(await verdictOf(sines, 'json'), /missing from index/);
  assert.match(await verdictOf(expression, moved), /missing from index/);
});

test('the index of a snapshot is built again', async (t) => {
  const { path, open } = await foreignDatabase(t, expression, writers['another SQLite']);
  const directory = temporaryDirectory(t);
  const replica = open(directory);
  await replica.machine.restore(snapshotDataOf(readFileSync(path)));
  assert.equal(await verdictOn(() => replica, directory), 'ok');
});

test('the same SQLite trusts its index', async (t) => {
  const { directory, open } = await foreignDatabase(t, expression, 'json');
  assert.match(await verdictOn(open, directory), /index spots/);
});

test('a unique index that the rows no longer fit is named, with what to do', async (t) => {
  const schema = expression.replace('INDEX', 'UNIQUE INDEX');
  const { directory, open } = await foreignDatabase(
    t,
    schema,
    writers['another SQLite'],
    '(2), (2)',
  );
  await assert.rejects(
    open(directory).write(() => {}),
    /index "spots".*previous Node\.js/,
  );
});
