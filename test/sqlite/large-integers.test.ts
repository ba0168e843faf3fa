// How a service reads an integer that a number cannot hold.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { defineMachine } from '../../src/index.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { readers } from '../../src/sqlite/processes/readers.ts';
import { guardLimits } from '../../src/sqlite/queries/guard.ts';
import { lowerLimits } from '../support/lower-limits.ts';
import { anything, sqliteReplica } from '../support/sqlite-replica.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

after(() => readers.endIdle());

const machine = defineMachine({ initial: sqlite({ schema: 'CREATE TABLE t (n)' }), ...anything });
const values = [Number.MAX_SAFE_INTEGER, 2n ** 53n + 1n, 0.5, -(2n ** 63n), 7];
const rows = values.map((n) => ({ n, one: 1 }));
const all = 'SELECT n, 1 AS one FROM t ORDER BY rowid';

async function filled(directory?: string) {
  const replica = sqliteReplica(machine, directory);
  await replica.switchTo(1);
  await replica.write((db) => values.map((n) => db.run('INSERT INTO t VALUES (?)', n)));
  return replica;
}

function everyWay(db: Database): unknown[] {
  const asArrays = db.prepare<unknown[]>(all);
  asArrays.setReturnArrays(true);
  return [
    db.all(all),
    [...db.prepare(all).iterate()],
    values.map((_, at) => db.get(`${all} LIMIT 1 OFFSET ?`, at)),
    asArrays.all().map(([n, one]) => ({ n, one })),
  ];
}

test('a query gets a bigint for an unsafe integer, and numbers for the others', async () => {
  await using replica = await filled();
  assert.deepEqual(await replica.read(everyWay), [rows, rows, rows, rows]);
});

test('so does a query that has moved to another process (slow)', async (t) => {
  await using replica = await filled(temporaryDirectory(t));
  lowerLimits(t, guardLimits, { sliceMs: -1 });
  const count = 'WITH RECURSIVE c(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM c WHERE i < 9000)';
  const slowly = (db: Database) => db.get(`${count} SELECT max(i) FROM c`) && everyWay(db);
  assert.deepEqual(await replica.read(slowly), [rows, rows, rows, rows]);
});

test('a command gets it from the step transact on, and earlier entries fail as they did', async () => {
  await using replica = await filled();
  await assert.rejects(replica.write(everyWay), /too large/);
  await replica.transact();
  assert.deepEqual(await replica.write(everyWay), [rows, rows, rows, rows]);
});

test('a write that returns such an integer runs once', async () => {
  await using replica = await filled();
  await replica.transact();
  const add = (db: Database) => db.get('UPDATE t SET n = n + 2 WHERE rowid = 1 RETURNING n');
  assert.deepEqual(await replica.write(add), { n: 2n ** 53n + 1n });
});
