// One statement may change more rows than the heap can hold. Its hashes must not depend on how the
// triggers hand those rows over.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import process from 'node:process';
import { type TestContext, test } from 'node:test';
import { promisify } from 'node:util';
import { must } from '../../src/base/assert.ts';
import { defineMachine } from '../../src/index.ts';
import { instanceOf } from '../../src/services/machine.ts';
import { paceLimits } from '../../src/sqlite/commit-pace.ts';
import type { DatabaseFile } from '../../src/sqlite/database-file.ts';
import { triggerLimits } from '../../src/sqlite/digest.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { virtualClock } from '../../src/testing/virtual-clock.ts';
import { lowerLimits } from '../support/lower-limits.ts';
import { anything, sqliteReplica } from '../support/sqlite-replica.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const schema = `CREATE TABLE t (id INTEGER PRIMARY KEY, real REAL, text TEXT, any, once UNIQUE);
  CREATE TABLE child (name TEXT PRIMARY KEY, id REFERENCES t ON DELETE CASCADE) WITHOUT ROWID;
  CREATE TRIGGER adding AFTER INSERT ON t BEGIN INSERT INTO child VALUES (NEW.id, NEW.id); END`;
const machine = defineMachine({ initial: sqlite({ schema }), ...anything });

const oddValues = `VALUES (NULL), (0), (-0.0), (1.5), (3.0), (9007199254740993), (1e308 * 10), (''),
  ('007'), ('a' || char(0) || 'b'), (CAST(x'ff41' AS TEXT)), (hex(zeroblob(5000))), (x''), (zeroblob(9000))`;
const statements = [
  `INSERT INTO t (real, text, any) SELECT column1, column1, column1 FROM (${oddValues})`,
  'UPDATE t SET once = id RETURNING id',
  'UPDATE OR IGNORE t SET once = once + 1',
  'UPDATE t SET once = iif(id < 9, -id, -1)',
  'UPDATE OR FAIL t SET once = iif(id < 9, -id, -1)',
  'INSERT OR REPLACE INTO t (once) VALUES (-1), (-2), (-3)',
  'INSERT INTO t (id) VALUES (100), (101), (9223372036854775807)',
  'DELETE FROM t WHERE id % 2 = 0',
];

function replicaOf(t: TestContext) {
  const replica = sqliteReplica(machine, temporaryDirectory(t), virtualClock());
  t.after(() => replica[Symbol.asyncDispose]());
  const opened = () =>
    (must(instanceOf(replica.machine)?.store, 'it is open') as DatabaseFile).created();
  return { ...replica, opened };
}

/** What a command can see of each statement, and the hashes after it. */
async function historyOf(t: TestContext): Promise<{ seen: unknown[]; stagedCount: number }> {
  const { write, digest, opened } = replicaOf(t);
  const seen: unknown[] = [];
  let stagedCount = 0;
  for (const sql of statements) {
    const result = await write((db: Database) => {
      try {
        return [db.all(sql), db.get('SELECT changes(), last_insert_rowid()')];
      } catch (error) {
        return String(error);
      }
    });
    const { connection } = opened();
    seen.push([sql, result, [...connection.changeHashSums], connection.changeSum, await digest()]);
    stagedCount += Number(connection.stagesRows);
  }
  return { seen, stagedCount };
}

test('results and hashes are the same when changed rows pass through a temporary table', async (t) => {
  const usual = await historyOf(t);
  lowerLimits(t, triggerLimits, { argumentBytesMax: 0 });
  const staged = await historyOf(t);
  assert.deepEqual([usual.stagedCount, staged.stagedCount], [0, statements.length]);
  assert.deepEqual(staged.seen, usual.seen);
});

test('only the transaction of a large statement stages its rows, and it is committed at once', async (t) => {
  lowerLimits(t, paceLimits, { burstCount: 1 });
  lowerLimits(t, triggerLimits, { argumentBytesMax: 10_000 });
  const { write, read, switchTo, opened } = replicaOf(t);
  const add = (db: Database): void => void db.run('INSERT INTO t (any) VALUES (zeroblob(1000))');
  const state = () => [opened().connection.stagesRows, opened().transaction.isOpen];
  await switchTo(1);
  await write((db) => Array.from({ length: 50 }, () => add(db)));
  assert.deepEqual(state(), [false, true]);
  assert.equal(await write((db) => db.run('UPDATE t SET real = 1').changes), 50);
  assert.deepEqual(state(), [true, false]);
  await write(add);
  assert.deepEqual(state(), [false, true]);
  assert.deepEqual(await read((db) => db.get('SELECT count(*) AS n, sum(real) AS sum FROM t')), {
    n: 51,
    sum: 50,
  });
});

test('one statement changes more text than the heap can hold (slow)', async (t) => {
  const url = (path: string): string => JSON.stringify(import.meta.resolve(path));
  const program = `
    import { defineMachine } from ${url('../../src/index.ts')};
    import { sqlite } from ${url('../../src/sqlite/index.ts')};
    import { anything, sqliteReplica } from ${url('../support/sqlite-replica.ts')};
    const initial = sqlite({ schema: 'CREATE TABLE t (seen, text)' });
    const replica = sqliteReplica(defineMachine({ initial, ...anything }), process.argv[1]);
    await replica.write((db) => {
      for (let at = 0; at < 2000; at++) db.run('INSERT INTO t VALUES (0, hex(zeroblob(50000)))');
    });
    console.log(await replica.write((db) => db.run('UPDATE t SET seen = 1').changes));
    process.exit();`;
  const options = ['--max-old-space-size=128', '--input-type=module', '--eval'];
  const { stdout } = await promisify(execFile)(process.execPath, [
    ...options,
    program,
    temporaryDirectory(t),
  ]);
  assert.equal(stdout.trim(), '2000');
});
