// An error that follows from a statement and the data fails the command, and stops no replica. An
// error of one node's disk is never a result.

import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { after, test } from 'node:test';
import { drizzle } from 'drizzle-orm/durable-sqlite';
import { sqliteTable, text } from 'drizzle-orm/sqlite-core';
import { encode } from '../../src/base/codec.ts';
import { command, defineMachine, type KeyRange } from '../../src/index.ts';
import { serviceStepCodec, serviceStepType } from '../../src/ports/service-steps.ts';
import { resultOf } from '../../src/services/commands/outcome.ts';
import { instanceOf } from '../../src/services/machine.ts';
import {
  type Database,
  drizzleClient,
  type SqliteOptions,
  sqlite,
} from '../../src/sqlite/index.ts';
import { SqliteJournal } from '../../src/sqlite/journal-table.ts';
import { resultLimits } from '../../src/sqlite/own-tables.ts';
import { columnCountMax } from '../../src/sqlite/schema.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { virtualClock } from '../../src/testing/virtual-clock.ts';
import { loadSqlite } from '../../src/wal/directory/node-sqlite.ts';
import { anything, type SqliteReplica, sqliteReplica } from '../support/sqlite-replica.ts';

const root = mkdtempSync(join(tmpdir(), 'kommander-errors-'));
after(() => rmSync(root, { recursive: true }));
const newDirectory = (): string => mkdtempSync(join(root, "it's-"));

const machineOf = (options: SqliteOptions) =>
  defineMachine({ initial: sqlite(options), ...anything });
const running = (sql: string) => (db: Database) => db.exec(sql);
const counting = (table: string) => (db: Database) =>
  db.get(`SELECT count(*) AS n FROM ${table}`)?.n;

/** A machine whose second version is the first after `migrate`. */
function migrating(options: SqliteOptions, migrate: string) {
  const initial = sqlite({ ...options, schema: `${options.schema}; ${migrate}` });
  return defineMachine({ version: 2, previous: machineOf(options), initial, migrate, ...anything });
}

const everyKey: KeyRange = { fromHash: 1, endHash: 2 ** 32, has: () => true };

/** Splits all rows off, and merges them back. */
async function moveRows({ machine }: SqliteReplica): Promise<void> {
  const part = await bytesOfSnapshot(await machine.snapshotRange(everyKey));
  await machine.restoreRange(everyKey, undefined);
  await machine.restoreRange(everyKey, snapshotDataOf(part), 1_000);
}

test('a rowid of 64 bits is exact, and its row is stored and moves', async () => {
  const id = 1_234_567_890_123_456_789n;
  const initial = sqlite({ schema: 'CREATE TABLE t (id INTEGER PRIMARY KEY)', keys: { t: 'id' } });
  const add = command({ key: String }, (db: Database, given: bigint, context) => {
    const changes = db.run('INSERT INTO t VALUES (?)', given);
    context.emit('added', changes);
    context.setTimer('again', { afterMs: 1 }, 'add', given);
    return changes;
  });
  const machine = defineMachine({ initial, ...anything, commands: { ...anything.commands, add } });
  await using replica = sqliteReplica(machine);
  const entries = [id, -id, 7n].map((input) => ({
    ...replica.entry(() => {}),
    ...machine.encode({ name: 'add', input }),
  }));
  assert.deepEqual(
    await replica.machine.apply(entries),
    [id, -id, 7].map((lastInsertRowid) => ({ changes: 1, lastInsertRowid })),
  );
  await moveRows(replica);
  await moveRows(replica);
  const ids = await replica.read((db) => db.get('SELECT group_concat(id) AS ids FROM t')?.ids);
  assert.equal(ids, `${-id},7,${id}`);
});

const searchOptions = {
  schema: `CREATE TABLE notes (id INTEGER PRIMARY KEY, body);
    CREATE VIRTUAL TABLE words USING fts5 (body, content = notes, content_rowid = id)`,
};
const searchable = machineOf(searchOptions);
const learn = (id: number, body: string): string =>
  `INSERT INTO words (rowid, body) VALUES (${id}, '${body}')`;
const forget = (id: number, body: string): string =>
  `INSERT INTO words (words, rowid, body) VALUES ('delete', ${id}, '${body}')`;
const ranked = "SELECT rowid FROM words('milk') ORDER BY rank";

test('a full-text index that does not match its content fails commands and queries', async () => {
  await using replica = sqliteReplica(searchable);
  const message = /does not match its content.*'rebuild'/;
  await replica.write(running("INSERT INTO notes VALUES (1, 'milk')"));
  await assert.rejects(replica.write(running(`DELETE FROM notes; ${forget(1, 'milk')}`)), message);
  await replica.write(running(`${learn(2, 'milk')}; ${forget(3, 'tea')}`));
  for (const sql of ["SELECT body FROM words('milk')", ranked])
    await assert.rejects(replica.read(running(sql)), message);
  await replica.write(running("INSERT INTO words (words) VALUES ('rebuild')"));
  assert.deepEqual(await replica.read((db) => db.all(ranked)), [{ rowid: 1 }]);
});

test('a ranked search in such an index fails only its command, whatever the batch', async () => {
  await using replica = sqliteReplica(searchable);
  await using other = sqliteReplica(searchable);
  const note = "INSERT INTO notes (body) VALUES ('a')";
  const entries = [
    running(`${note}; ${learn(2, 'milk')}; ${forget(3, 'tea')}`),
    running(`${note}; ${ranked}`),
    running(note),
    (db: Database) => [assert.throws(() => db.all(ranked), /not match/), db.exec(note)].length,
  ].map((work) => replica.entry(work));
  const outcomes = (await replica.machine.apply(entries)) ?? [];
  assert.throws(() => resultOf(outcomes[1]), /does not match its content/);
  assert.deepEqual([outcomes[3], await replica.read(counting('notes'))], [2, 3]);
  for (const entry of entries) await other.machine.apply([entry]);
  assert.equal(await other.digest(), await replica.digest());
});

test('a batch that is applied again for a ranked search keeps the same events', async () => {
  const emit = command({}, (_db: Database, text: string, context) => context.emit('noted', text));
  const machine = defineMachine({
    initial: sqlite(searchOptions),
    journal: { keptBytes: 0, bytesMax: 1_024 },
    ...anything,
    commands: { ...anything.commands, emit },
  });
  await using replica = sqliteReplica(machine);
  await using other = sqliteReplica(machine);
  const step = encode(serviceStepCodec, { kind: 'journal', version: 1 });
  const emitting = machine.encode({ name: 'emit', input: 'x'.repeat(100) });
  const entries = [
    { type: serviceStepType, data: step },
    running(`${learn(2, 'milk')}; ${forget(3, 'tea')}`),
    ...[emitting, emitting, emitting, emitting, running(ranked), emitting, emitting],
  ].map((each) =>
    typeof each === 'function' ? replica.entry(each) : { ...replica.entry(() => {}), ...each },
  );
  for (const batch of [entries.slice(0, 1), entries.slice(1)]) await replica.machine.apply(batch);
  for (const entry of entries) await other.machine.apply([entry]);
  assert.equal(await replica.digest(), await other.digest());
});

test('a disk that refuses the event of an apply is no result, and the entry runs again', async (t) => {
  const options = { schema: 'CREATE TABLE t (n)' };
  const machine = defineMachine({
    version: 2,
    previous: machineOf(options),
    initial: sqlite(options),
    ...anything,
    apply(db: Database, n: number, _entry, context) {
      db.run('INSERT INTO t VALUES (?)', n);
      context.emit('added', n);
      return n;
    },
  });
  await using replica = sqliteReplica(machine);
  await replica.switchTo(2);
  t.mock.method(SqliteJournal.prototype, 'append').mock.mockImplementationOnce(() => {
    throw Object.assign(new Error('database or disk is full'), { errcode: 13 });
  });
  const home = instanceOf(replica.machine)?.home ?? {};
  const clock = virtualClock();
  Object.assign(home, { clock });
  const applying = replica.machine.apply([{ ...replica.entry(() => {}), ...machine.encode(7) }]);
  await clock.run(1_000);
  assert.deepEqual([await applying, await replica.read(counting('t'))], [[7], 1]);
});

test('a full-text index that is damaged stops the replica', async () => {
  const directory = newDirectory();
  {
    await using replica = sqliteReplica(searchable, directory);
    await replica.write(running(`INSERT INTO notes VALUES (1, 'milk'); ${learn(1, 'milk')}`));
  }
  const outside = new (loadSqlite().DatabaseSync)(join(directory, 'partition-1.sqlite'));
  outside.enableDefensive?.(false);
  outside.exec("UPDATE words_data SET block = x'00' WHERE id > 10");
  outside.close();
  for (const method of ['read', 'write'] as const)
    for (const search of [running("SELECT * FROM words('milk')"), running(ranked)]) {
      await using replica = sqliteReplica(searchable, directory);
      replica.entry(search);
      await assert.rejects(replica[method](search), { code: 'APPLY_FAILED' });
    }
});

test('a sequence cannot be used up, which SQLite would report as a full disk', async () => {
  const schema = 'CREATE TABLE t (id INTEGER PRIMARY KEY AUTOINCREMENT)';
  await using replica = sqliteReplica(machineOf({ schema }));
  const add = running('INSERT INTO t VALUES (NULL)');
  const setting = (to: string) => running(`UPDATE sqlite_sequence SET seq = ${to}`);
  await replica.write(add);
  await assert.rejects(replica.write(setting('1e30')), /sequence of "t" must be below/);
  await replica.write(setting('9223372036854775806'));
  await assert.rejects(replica.write(add), /rowid of "t" must be below/);
  assert.equal(await replica.read(counting('t')), 1);
});

test('an iterator outlives a part that is undone, also in the first batch', async () => {
  await using replica = sqliteReplica(machineOf({ schema: 'CREATE TABLE t (a UNIQUE)' }));
  const seen = await replica.write((db) => {
    db.exec('INSERT INTO t VALUES (1), (2)');
    return Array.from(db.prepare('SELECT a FROM t').iterate(), ({ a }) => {
      assert.throws(() => db.transaction(() => db.run('INSERT INTO t VALUES (1)')), /UNIQUE/);
      return a;
    });
  });
  assert.deepEqual(seen, [1, 2]);
});

test('rows move whatever their constraints, collations and columns are', async () => {
  for (const [table, rows] of [
    ['(k, born CHECK (born <= CURRENT_DATE))', "('', '1990-05-17'), ('', '2020-01-01')"],
    [
      '(k, id COLLATE NOCASE, PRIMARY KEY (k, id COLLATE BINARY)) WITHOUT ROWID',
      "('', 'a'), ('', 'A')",
    ],
    ['(k, _ROWID_)', "('', NULL), ('', NULL)"],
    ['(k, _rowid_, rowid, oid)', "('', 'a', 1, 1), ('', 'b', 1, 1)"],
  ]) {
    const machine = machineOf({ schema: `CREATE TABLE t ${table}`, keys: { t: 'k' } });
    await using replica = sqliteReplica(machine);
    await replica.write(running(`INSERT INTO t VALUES ${rows}`));
    await moveRows(replica);
    assert.equal(await replica.read(counting('t')), 2, table);
    if (table?.includes('CHECK'))
      await assert.rejects(replica.write(running("INSERT INTO t VALUES ('', '2999')")), /CHECK/);
  }
});

test('a migration fails in a dry run if a later insert or split would fail at its rows', async () => {
  const schema = 'CREATE TABLE t (k, a)';
  const copy = (id: string): string =>
    `CREATE TABLE u (id INTEGER PRIMARY KEY ${id}); INSERT INTO u SELECT a FROM t`;
  for (const [machine, rows, message] of [
    [
      migrating({ schema, keys: { t: 'k' } }, "ALTER TABLE t ADD b AS (a ->> 'b')"),
      "('', 'no JSON')",
      /malformed JSON/,
    ],
    [migrating({ schema }, copy('')), "('', 9223372036854775807)", /must be below/],
    [
      migrating({ schema }, copy('AUTOINCREMENT')),
      "('', 9223372036854775807), ('', NULL)",
      /is full/,
    ],
  ] as const) {
    await using replica = sqliteReplica(machine);
    await replica.switchTo(1);
    await replica.write(running(`INSERT INTO t VALUES ${rows}`));
    await assert.rejects(async () => replica.machine.tryVersion(2), message);
    await replica.write(running('DELETE FROM t'));
    await replica.machine.tryVersion(2);
  }
});

test('a transaction that awaits fails its command, and leaves no rejection', async () => {
  await using replica = sqliteReplica(machineOf({ schema: 'CREATE TABLE t (a UNIQUE)' }));
  const table = sqliteTable('t', { a: text() });
  const insert = (db: Database): unknown => db.run('INSERT INTO t VALUES (1)');
  const mistakes: ((db: Database) => unknown)[] = [
    (db) =>
      drizzle(drizzleClient(db)).transaction(async (part) => {
        await part.insert(table).values({});
      }),
    (db) => db.transaction(async () => [await Promise.resolve(insert(db)), insert(db)]),
    (db) => db.transaction(async () => [insert(db), insert(db)]),
  ];
  for (const mistake of mistakes)
    await assert.rejects(
      replica.write((db) => void mistake(db)),
      /cannot be async/,
    );
  assert.equal(await replica.read(counting('t')), 0);
  await replica.write((db) => void db.transaction(async () => insert(db) && '<pending>'));
  assert.equal(await replica.read(counting('t')), 1);
});

test('temporary files go beside the database that is at work', async (t) => {
  if (process.env.SQLITE_TMPDIR) return t.skip('SQLITE_TMPDIR is set');
  const machine = machineOf({ schema: 'CREATE TABLE t (a)' });
  const directories = [newDirectory(), newDirectory()];
  await using one = sqliteReplica(machine, directories[0]);
  await using other = sqliteReplica(machine, directories[1]);
  using outside = new (loadSqlite().DatabaseSync)(':memory:');
  const used = (): unknown => outside.prepare('PRAGMA temp_store_directory').get();
  const found = [await one.write(used), await other.write(used), await one.read(used)];
  assert.deepEqual(
    found.map((row) => Object.values(row as Record<string, unknown>)[0]),
    [...directories, directories[0]],
  );
});

test('results that exceed their bound in one batch are not stored', async () => {
  const usual = { ...resultLimits };
  using _ = { [Symbol.dispose]: () => void Object.assign(resultLimits, usual) };
  resultLimits.bytesMax = 100;
  const machine = machineOf({ schema: 'CREATE TABLE t (a)' });
  await using replica = sqliteReplica(machine, newDirectory());
  const entries = [1, 200, 2].map((length) => replica.entry(() => 'x'.repeat(length)));
  for (const entry of entries) await replica.machine.apply([entry]);
  const [small, large, last] = (await replica.machine.apply(entries)) ?? [];
  for (const lost of [small, large])
    assert.throws(() => resultOf(lost), { code: 'RESULT_UNAVAILABLE' });
  assert.equal(last, 'xx');
});

test('a trigger may have the name of a table, also after a split', async () => {
  const schema = `CREATE TABLE t (k);
    CREATE TRIGGER audit AFTER INSERT ON t BEGIN INSERT INTO audit VALUES (NEW.k); END;
    CREATE TABLE audit (k)`;
  await using replica = sqliteReplica(machineOf({ schema, keys: { t: 'k', audit: 'k' } }));
  await replica.write(running("INSERT INTO t VALUES ('')"));
  await moveRows(replica);
  await replica.machine.restore(
    snapshotDataOf(await bytesOfSnapshot(await replica.machine.snapshot())),
  );
  assert.equal(await replica.read(counting('audit')), 1);
});

test('a table is refused if it has more columns than the library can watch', async () => {
  const schemaOf = (length: number): string =>
    `CREATE TABLE t (${Array.from({ length }, (_, at) => `c${at}`).join()})`;
  assert.throws(() => sqlite({ schema: schemaOf(columnCountMax + 1) }), /"t" has more than/);
  await using replica = sqliteReplica(machineOf({ schema: schemaOf(columnCountMax) }));
  await replica.write(running('INSERT INTO t (c0) VALUES (1); UPDATE t SET c1 = 2'));
});
