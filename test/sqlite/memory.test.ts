// The bounds of SQLite's own memory: temporary data is in memory only while commands are small, and
// the databases of a node share the memory for their caches.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import { command, defineMachine } from '../../src/index.ts';
import type { StoreHome } from '../../src/services/instance.ts';
import { instanceOf } from '../../src/services/machine.ts';
import { paceLimits } from '../../src/sqlite/commit-pace.ts';
import type { DatabaseFile } from '../../src/sqlite/database-file.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { cacheKibFor, cacheLimits } from '../../src/sqlite/page-cache.ts';
import { tempStoreLimits } from '../../src/sqlite/temp-store.ts';
import { upkeepLimits } from '../../src/sqlite/upkeep.ts';
import { virtualClock } from '../../src/testing/virtual-clock.ts';
import { lowerLimits } from '../support/lower-limits.ts';
import { anything, sqliteReplica } from '../support/sqlite-replica.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const schema = `CREATE TABLE t (id INTEGER PRIMARY KEY, kind INTEGER, a);
  CREATE INDEX by_kind ON t (kind);
  CREATE TABLE sorted (a);
  CREATE TRIGGER sorting AFTER INSERT ON sorted BEGIN SELECT a FROM t GROUP BY a; END;
  CREATE VIRTUAL TABLE words USING fts5 (a)`;
const definition = {
  initial: sqlite({ schema }),
  queries: anything.queries,
  commands: {
    ...anything.commands,
    sort: command({}, (db: Database) => void db.all('SELECT a FROM t ORDER BY a')),
  },
};
const machine = defineMachine(definition);

const adding = (count: number) => (db: Database) => {
  for (let at = 0; at < count; at++)
    db.run('INSERT INTO t (kind, a) VALUES (?, random() % 1000000)', at);
};

async function opened(t: TestContext, service: typeof machine = machine) {
  lowerLimits(t, paceLimits, { burstCount: 1 });
  const clock = virtualClock();
  const replica = sqliteReplica(service, temporaryDirectory(t), clock);
  t.after(() => replica[Symbol.asyncDispose]());
  await replica.switchTo(1);
  const instance = must(instanceOf(replica.machine), 'a service has an instance');
  const { connection, transaction } = (instance.store as DatabaseFile).created();
  const pragma = (name: string): unknown => connection.raw.prepare(`PRAGMA ${name}`).get()?.[name];
  const isInMemory = (): boolean => pragma('temp_store') === 2;
  /** Leaves a transaction open that uses memory. @returns the transactions that it has taken */
  async function makeBusy(rowCount = tempStoreLimits.commandPagesMin): Promise<number> {
    let count = 0;
    for (; count < 20 && !isInMemory(); count++) {
      transaction.commit();
      for (let at = 0; at < tempStoreLimits.commandCountMin; at++)
        await replica.write(adding(rowCount));
    }
    return count;
  }
  return { ...replica, clock, instance, transaction, pragma, isInMemory, makeBusy };
}

test('only a busy state whose commands change many rows keeps temporary data in memory', async (t) => {
  const { write, transaction, isInMemory, makeBusy } = await opened(t);
  await makeBusy(tempStoreLimits.commandPagesMin - 1);
  assert.equal(isInMemory(), false);
  for (let count = 0; count < 10; count++) {
    transaction.commit();
    for (let at = 1; at < tempStoreLimits.commandCountMin; at++)
      await write(adding(2 * tempStoreLimits.commandPagesMin));
  }
  assert.equal(isInMemory(), false);
  await makeBusy();
  assert.equal(isInMemory(), true);
});

test('a large command begins again with files, and the replica equals one that never used memory', async (t) => {
  lowerLimits(t, tempStoreLimits, { commandPagesMax: 50 });
  const replica = await opened(t);
  const transactionCount = await replica.makeBusy();
  let memoryRowCount = 0;
  const large = (db: Database): unknown => {
    for (let at = 0; at < 200; at++) {
      try {
        adding(1)(db);
        if (replica.isInMemory()) memoryRowCount += 1;
      } catch {
        // A command that swallows the error must begin again all the same.
      }
    }
    return db.get('SELECT count(*) AS n, sum(a % 1000) AS total FROM t');
  };
  const result = await replica.write(large);
  assert.deepEqual([memoryRowCount, replica.isInMemory()], [50, false]);
  assert.deepEqual(replica.instance.outcomes.refused, []);

  await using other = sqliteReplica(machine, temporaryDirectory(t), virtualClock());
  const rowCount = tempStoreLimits.commandPagesMin;
  lowerLimits(t, tempStoreLimits, { commandPagesMin: Number.POSITIVE_INFINITY });
  await other.switchTo(1);
  for (let at = 0; at < tempStoreLimits.commandCountMin * transactionCount; at++)
    await other.write(adding(rowCount));
  assert.deepEqual(await other.write(large), result);
  assert.equal(await other.digest(), await replica.digest());
  assert.deepEqual(sumsOf(other), sumsOf(replica));
});

function sumsOf(replica: Pick<ReturnType<typeof sqliteReplica>, 'machine'>): readonly number[] {
  return (must(instanceOf(replica.machine)?.store, 'it is open') as DatabaseFile).created()
    .connection.changeHashSums;
}

test('a statement that may sort or copy many rows runs only with files (slow)', async (t) => {
  lowerLimits(t, tempStoreLimits, { fileCountMax: 1 });
  const { write, isInMemory, makeBusy } = await opened(t);
  const runsInMemory = async (sql: string): Promise<unknown> => {
    await makeBusy();
    assert.ok(isInMemory());
    return await write((db) => [db.all(sql), isInMemory()][1]);
  };
  for (const sql of [
    'SELECT a FROM t WHERE id IN (1, 2, 3)',
    'SELECT sum(kind) FROM t',
    'UPDATE t SET a = 1 WHERE kind = 2 RETURNING a',
    'DELETE FROM t WHERE id = 3 RETURNING a',
    'INSERT INTO t (a) VALUES (1) RETURNING id',
  ])
    assert.equal(await runsInMemory(sql), true, sql);
  for (const sql of [
    'SELECT a FROM t ORDER BY a',
    'SELECT DISTINCT a FROM t WHERE kind = 1',
    'SELECT 1 FROM t x JOIN t y ON x.a = y.a LIMIT 1',
    'SELECT 1 FROM t WHERE kind IN (SELECT a FROM t)',
    'UPDATE t SET a = 1',
    'UPDATE t SET a = 1 WHERE kind > 2',
    'INSERT INTO t (a) SELECT a FROM t WHERE kind = 1',
    'INSERT INTO sorted VALUES (1)',
    "INSERT INTO words VALUES ('a')",
  ])
    assert.equal(await runsInMemory(sql), false, sql);
});

test('a timer that begins again with files has not failed', async (t) => {
  const commands = {
    ...definition.commands,
    plan: command({}, (_db: Database, _input: number, context) =>
      context.setTimer('id', { afterMs: 0 }, 'sort' as never, undefined as never),
    ),
  };
  const service = defineMachine({ ...definition, commands });
  const replica = await opened(t, service as never);
  const events: unknown[] = [];
  Object.assign(replica.instance, { observe: (event: unknown) => events.push(event) });
  await replica.makeBusy();
  const planned = service.encode({ name: 'plan', input: 0 });
  await replica.machine.apply([{ ...replica.entry(() => {}), ...planned }]);
  assert.ok(replica.isInMemory());
  await replica.fireTimers();
  assert.deepEqual([replica.isInMemory(), events], [false, []]);
});

test('many different statements end the use of memory, and each end lasts twice as long', async (t) => {
  lowerLimits(t, tempStoreLimits, { examinedCountMax: 3, fileCountMin: 1, fileCountMax: 4 });
  const { write, isInMemory, makeBusy } = await opened(t);
  await makeBusy();
  const counts: number[] = [];
  for (let round = 0; round < 3; round++) {
    await write((db) => [1, 2, 3, 4].map((at) => db.get(`SELECT ${round}, ${at}`)));
    assert.equal(isInMemory(), false);
    counts.push(await makeBusy());
  }
  assert.deepEqual(counts, [3, 5, 5]);
});

test('a query that may run to its end on the event loop gets files', async (t) => {
  const { read, isInMemory, makeBusy, instance, transaction } = await opened(t);
  await makeBusy();
  assert.equal(await read(isInMemory), true);
  const count = (db: Database): unknown => db.get('SELECT count(*) AS n FROM t')?.n;
  const rowCount = await read(count);
  for (const isCommitted of [false, true]) {
    await makeBusy();
    if (isCommitted) transaction.commit();
    Object.assign(instance.home ?? {}, { isRealTime: false });
    assert.equal(await read(isInMemory), false);
    assert.ok(Number(await read(count)) >= Number(rowCount));
    Object.assign(instance.home ?? {}, { isRealTime: true });
  }
});

test('a query gets files where there are no reader processes', async (t) => {
  Object.assign(process.versions, { bun: '1.0.0' });
  t.after(() => Reflect.deleteProperty(process.versions, 'bun'));
  const { read, isInMemory, makeBusy } = await opened(t);
  await makeBusy();
  assert.deepEqual([isInMemory(), await read(isInMemory)], [true, false]);
});

test('the caches of a node are bounded together, up to 1,024 databases', () => {
  for (let count = 1; count <= 1_024; count++)
    assert.ok(count * cacheKibFor(count) <= cacheLimits.nodeKibMax);
  const kibs = [1, 4, 16, 64, 256, 5_000].map(cacheKibFor);
  assert.deepEqual(kibs, [32_768, 16_384, 4_096, 4_096, 1_024, 256]);
});

test('a cache follows the number of databases on its node, and bounds the transaction', async (t) => {
  const { clock, instance, pragma, write, transaction } = await opened(t);
  const sizes = [pragma('cache_size')];
  const { stores } = instance.home as StoreHome;
  for (const count of [1, 1_024]) {
    while (stores.size < count) stores.add({ close: async () => {} });
    clock.advance(upkeepLimits.tickMs);
    sizes.push(pragma('cache_size'));
  }
  assert.deepEqual(sizes, [-4_096, -32_768, -256]);
  const openAfter = async (bytes: number): Promise<boolean> => {
    await write((db) => void db.run('INSERT INTO t (a) VALUES (zeroblob(?))', bytes));
    return transaction.isOpen;
  };
  await openAfter(1);
  assert.deepEqual([await openAfter(100_000), await openAfter(200_000)], [true, false]);
});

test('a database has a larger cache only while a split moves its rows', async (t) => {
  const initial = sqlite({ schema: 'CREATE TABLE t (k)', keys: { t: 'k' } });
  const keyed = defineMachine({ ...definition, initial, commands: anything.commands });
  const { clock, pragma, write, machine: replica } = await opened(t, keyed as typeof machine);
  await write((db) => db.run("INSERT INTO t VALUES ('a')"), 'a');
  const sizes: unknown[] = [];
  const has = (): boolean => {
    clock.advance(upkeepLimits.tickMs);
    sizes.push(pragma('cache_size'));
    return true;
  };
  await replica.restoreRange({ fromHash: 1, endHash: 2, has }, undefined);
  sizes.push(pragma('cache_size'));
  clock.advance(upkeepLimits.tickMs);
  assert.deepEqual([...sizes, pragma('cache_size')], [-cacheLimits.movingKib, -4_096, -32_768]);
});
