// The count of stranded rows reads every row once, in batches, and holds no read between them.

import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { after, test } from 'node:test';
import { hashEnd, keyRange } from '../../src/cluster/hash-ranges.ts';
import { defineMachine } from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { keyBatchesOf } from '../../src/sqlite/key-batches.ts';
import { rowsPerTurn } from '../../src/sqlite/ranges.ts';
import { checkedSchema } from '../../src/sqlite/schema.ts';
import { withKeys } from '../../src/sqlite/stranded-rows.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { anything, type SqliteReplica, sqliteReplica } from '../support/sqlite-replica.ts';

const root = mkdtempSync(join(tmpdir(), 'kommander-key-batches-'));
const alive = systemClock.keepAlive?.();
after(() => {
  alive?.cancel();
  rmSync(root, { recursive: true });
});

const rowCount = 6 * rowsPerTurn;
const numbers = `WITH RECURSIVE n (at) AS
  (SELECT 1 UNION ALL SELECT at + 1 FROM n WHERE at < ${rowCount})`;
/** Values of every type, of which many do not survive as a string or number of JavaScript. */
const awkward = `CASE at % 7
  WHEN 0 THEN 'a' || char(0) || (at % 5) WHEN 1 THEN CAST(x'ff' AS TEXT) || (at % 3) WHEN 2 THEN x''
  WHEN 3 THEN 9007199254740993 + at % 2 WHEN 4 THEN 0.1 * (at % 3) WHEN 5 THEN 'B' ELSE 'b ' END`;

test('the batches have every row once, whatever the primary key', () => {
  for (const definition of [
    '(k TEXT, a, b)',
    '(k TEXT, _rowid_, rowid)',
    '(k TEXT, a, b, PRIMARY KEY (k)) WITHOUT ROWID',
    '(k TEXT, a, b, PRIMARY KEY (a, b, k)) WITHOUT ROWID',
    '(k TEXT, a, b, PRIMARY KEY (a DESC, b, k DESC)) WITHOUT ROWID',
    '(k TEXT, a COLLATE RTRIM, b, PRIMARY KEY (b DESC, a COLLATE NOCASE, k)) WITHOUT ROWID',
    '(k TEXT, a TEXT, b REAL, PRIMARY KEY (a COLLATE RTRIM DESC, b, k)) WITHOUT ROWID',
  ]) {
    const batches = batchesOf(definition);
    assert.equal(batches.length, rowCount / rowsPerTurn, definition);
    assert.equal(batches.flat().length, rowCount, definition);
    assert.equal(new Set(batches.flat()).size, rowCount, definition);
  }
});

test('a table whose rowid has no name left is read whole', () => {
  const batches = batchesOf('(k TEXT, _rowid_, rowid, oid AS (1))');
  assert.equal(new Set(batches.flat()).size, rowCount);
});

function batchesOf(definition: string): string[][] {
  const schema = `CREATE TABLE t ${definition}`;
  const [table] = withKeys(checkedSchema({ schema, keys: { t: 'k' } }).tables);
  using database = new DatabaseSync(':memory:');
  database.exec(`${schema}; ${numbers} INSERT INTO t SELECT at, ${awkward}, at % 2 FROM n`);
  return [...keyBatchesOf(database, table ?? assert.fail())];
}

async function filledReplica(directory: string): Promise<SqliteReplica> {
  const initial = sqlite({ schema: 'CREATE TABLE t (k TEXT)', keys: { t: 'k' } });
  const replica = sqliteReplica(defineMachine({ initial, ...anything }), directory);
  await replica.switchTo(1);
  await fill(replica);
  return replica;
}

function fill({ write }: SqliteReplica): Promise<unknown> {
  return write((db) => db.run(`${numbers} INSERT INTO t SELECT 'ada' FROM n`), 'ada');
}

/** Counts, and calls `onTurn` in every turn of the event loop meanwhile. */
async function countBeside({ machine }: SqliteReplica, onTurn: () => unknown): Promise<void> {
  let isDue = false;
  const has = (): boolean => {
    if (!isDue)
      setImmediate(() => {
        isDue = false;
        onTurn();
      });
    isDue = true;
    return true;
  };
  await machine._strandedRows({ ...keyRange({ fromHash: 0, endHash: hashEnd / 2 }, 'key'), has });
}

test('a checkpoint of SQLite can end between two batches', async () => {
  const directory = mkdtempSync(join(root, 'replica-'));
  await using replica = await filledReplica(directory);
  const names = readdirSync(directory, { recursive: true, encoding: 'utf8' });
  const name = names.find((each) => each.endsWith('.sqlite')) ?? assert.fail();
  using other = new DatabaseSync(join(directory, name));
  const blocked: unknown[] = [];
  await countBeside(replica, () => {
    if (other.isOpen) blocked.push(other.prepare('PRAGMA wal_checkpoint(TRUNCATE)').get()?.busy);
  });
  assert.ok(blocked.length >= 5, `${blocked.length} turns`);
  assert.deepEqual(new Set(blocked), new Set([0]));
});

test('the count ends although the table grows by more than a batch in every turn', async () => {
  await using replica = await filledReplica(mkdtempSync(join(root, 'replica-')));
  const writes: Promise<unknown>[] = [];
  const turnsMax = 30;
  await countBeside(replica, () => {
    if (writes.length < turnsMax) writes.push(fill(replica));
  });
  const writeCount = writes.length;
  await new Promise(setImmediate);
  await Promise.all(writes);
  assert.ok(writeCount < turnsMax, `${writeCount} writes`);
});
