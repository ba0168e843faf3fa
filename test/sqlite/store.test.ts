// The file of a state in SQLite: snapshots beside writes, its write-ahead log, results, digests of
// large tables, and failures of the disk.

import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { defineMachine } from '../../src/index.ts';
import { resultOf } from '../../src/services/commands/outcome.ts';
import { scanLimits } from '../../src/sqlite/digest.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { walLimits } from '../../src/sqlite/log-limits.ts';
import { resultLimits } from '../../src/sqlite/own-tables.ts';
import { bytesOfSnapshot, joined, snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { loadSqlite } from '../../src/wal/directory/node-sqlite.ts';
import { anything, type SqliteReplica, sqliteReplica } from '../support/sqlite-replica.ts';

const root = mkdtempSync(join(tmpdir(), 'kommander-store-'));
after(() => rmSync(root, { recursive: true }));
const newDirectory = (): string => mkdtempSync(join(root, 'state-'));
const fileIn = (directory: string): string => join(directory, 'partition-1.sqlite');

const machine = defineMachine({ initial: sqlite({ schema: 'CREATE TABLE t (a)' }), ...anything });
const add = (bytes: number) => (db: Database) =>
  db.run('INSERT INTO t VALUES (zeroblob(?))', bytes).lastInsertRowid;
const count = (db: Database): unknown => db.get('SELECT count(*) AS n FROM t')?.n;

/** Lowers a limit for the rest of a test. */
function lowered<Limits extends object>(limits: Limits, lower: Partial<Limits>): Disposable {
  const usual = { ...limits };
  Object.assign(limits, lower);
  return { [Symbol.dispose]: () => void Object.assign(limits, usual) };
}

async function piecesOf({ machine: own }: SqliteReplica): Promise<AsyncGenerator<Uint8Array>> {
  return (await own.snapshot()) as AsyncGenerator<Uint8Array>;
}

test('a replica has a file from its first entry until it is emptied', async () => {
  const directory = newDirectory();
  writeFileSync(`${fileIn(directory)}.new`, 'left by a crash');
  await using replica = sqliteReplica(machine, directory);
  assert.deepEqual([await replica.read(count), await replica.machine.appliedIndex()], [0, 0]);
  assert.deepEqual(readdirSync(directory), []);
  await replica.write(add(1));
  assert.equal(await replica.machine.appliedIndex(), 1);
  const all = { fromHash: 0, endHash: 2 ** 32, has: () => true };
  await replica.machine.restoreRange(all, undefined);
  assert.deepEqual([await replica.read(count), readdirSync(directory)], [0, []]);
});

for (const hasReader of [false, true])
  test(`a snapshot has the state of its first piece${hasReader ? ', although another program reads' : ''} (slow)`, async () => {
    using _ = lowered(walLimits, { usualBytes: 100_000 });
    const directory = newDirectory();
    await using replica = sqliteReplica(machine, directory);
    await replica.write(add(1));
    const reader = new (loadSqlite().DatabaseSync)(fileIn(directory));
    if (hasReader) reader.exec('BEGIN; SELECT * FROM t');
    for (let at = 0; at < 4; at++) await replica.write(add(600_000));
    const digest = await replica.digest();
    const pieces: Uint8Array[] = [];
    for await (const piece of await piecesOf(replica)) {
      pieces.push(new Uint8Array(piece));
      await replica.write((db) => db.run('UPDATE t SET a = randomblob(200000)'));
    }
    reader.close();
    assert.ok(pieces.length > 2);
    await using copy = sqliteReplica(machine, newDirectory());
    await copy.machine.restore(snapshotDataOf(joined(pieces), 100_000));
    assert.deepEqual([await copy.digest(), await copy.machine.appliedIndex()], [digest, 5]);
  });

test('the write-ahead log stays within its bound, for which entries wait at last (slow)', async () => {
  using _ = lowered(walLimits, { usualBytes: 100_000, busyBytesMax: 100_000, bytesMax: 400_000 });
  const directory = newDirectory();
  await using replica = sqliteReplica(machine, directory);
  for (let at = 0; at < 30; at++) {
    await replica.write(add(50_000));
    assert.ok(statSync(`${fileIn(directory)}-wal`).size < 500_000);
  }
  const snapshot = await piecesOf(replica);
  await snapshot.next();
  // A snapshot makes no entry wait while the disk has room.
  for (let at = 0; at < 3; at++)
    assert.ok(Array.isArray(replica.machine.apply([replica.entry(add(400_000))])));
  using _scarce = lowered(walLimits, { freeBytesMin: Number.POSITIVE_INFINITY });
  await replica.write(add(1));
  const waiting = replica.machine.apply([replica.entry(add(1))]);
  assert.ok(waiting instanceof Promise);
  await snapshot.return(undefined);
  assert.deepEqual(await waiting, [35]);
});

test('results are kept until they are settled, or beyond their bound', async () => {
  const directory = newDirectory();
  const old = sqliteReplica(machine, directory);
  const entries = [add(1), () => {}, add(1), add(1), add(1)].map((work) => old.entry(work));
  for (const entry of entries.slice(0, 3)) await old.machine.apply([entry]);
  await old[Symbol.asyncDispose]();
  await using replica = sqliteReplica(machine, directory);
  assert.equal(await replica.machine.appliedIndex(1), 3);
  assert.deepEqual(await replica.machine.apply(entries.slice(0, 4)), [1, undefined, 2, 3]);
  const recalled = async (at: number): Promise<unknown> =>
    resultOf((await replica.machine.apply(entries.slice(at, at + 1)))?.[0]);
  await assert.rejects(recalled(0), { code: 'RESULT_UNAVAILABLE' });
  assert.equal(await recalled(2), 2);
  using _ = lowered(resultLimits, { bytesMax: 20 });
  assert.deepEqual([await recalled(4), await recalled(4), await replica.read(count)], [4, 4, 4]);
  await assert.rejects(recalled(2), { code: 'RESULT_UNAVAILABLE' });
});

test('a digest shows a different write beyond the rows that it reads, unless that was undone (slow)', async () => {
  using _ = lowered(scanLimits, { rowsMax: 30 });
  const digests = async (change: (db: Database, value: number) => unknown): Promise<number> => {
    const found = new Set<string>();
    for (const value of [1, 2]) {
      await using replica = sqliteReplica(machine);
      await replica.write((db) => Array.from({ length: 50 }, () => add(1)(db)));
      await replica.machine.apply([replica.entry((db) => change(db, value))]);
      await using copy = sqliteReplica(machine);
      await copy.machine.restore(snapshotDataOf(await bytesOfSnapshot(await piecesOf(replica))));
      assert.equal(await copy.digest(), await replica.digest());
      found.add(await copy.digest());
    }
    return found.size;
  };
  const update = (db: Database, value: number): unknown =>
    db.run('UPDATE t SET a = ? WHERE rowid = 50', value);
  assert.equal(await digests(update), 2);
  assert.equal(await digests((db, value) => db.run('INSERT INTO t VALUES (?)', value)), 2);
  assert.equal(
    await digests((db, value) => db.run('DELETE FROM t WHERE rowid = 40 + ?', value)),
    2,
  );
  const undone = (db: Database, value: number): void =>
    assert.throws(() => db.transaction(() => [update(db, value), db.run('wrong')]));
  assert.equal(await digests(undone), 1);
});

test('a batch waits for room on a full disk, even if the command catches the error', async (t) => {
  const directory = newDirectory();
  const { prototype } = loadSqlite().DatabaseSync;
  const opening = t.mock.method(prototype, 'exec');
  const replica = sqliteReplica(machine, directory);
  await replica.write(add(1));
  const connection = opening.mock.calls.findLast(({ arguments: [sql] }) => sql?.includes('= WAL'));
  assert.ok(connection);
  (connection.this as typeof prototype).exec('PRAGMA max_page_count = 30');
  const careless = (db: Database): unknown => {
    try {
      return add(1_000_000)(db);
    } catch {
      return 'caught';
    }
  };
  const waiting = replica.machine.apply([replica.entry(add(1)), replica.entry(careless)]);
  assert.ok(waiting instanceof Promise);
  assert.deepEqual([await replica.read(count), await replica.machine.appliedIndex()], [1, 1]);
  (connection.this as typeof prototype).exec('PRAGMA max_page_count = 1000');
  const alive = systemClock.keepAlive?.();
  assert.deepEqual(await waiting.finally(() => alive?.cancel()), [2, 3]);
  await replica[Symbol.asyncDispose]();
  await using restarted = sqliteReplica(machine, directory);
  assert.deepEqual([await restarted.machine.appliedIndex(), await restarted.read(count)], [3, 3]);
});

test('a damaged file, and a schema that was changed in place, are reported', async () => {
  const directory = newDirectory();
  {
    await using replica = sqliteReplica(machine, directory);
    await replica.write(add(1));
  }
  const changed = defineMachine({ initial: sqlite({ schema: 'CREATE TABLE t (b)' }), ...anything });
  const start = async (definition: typeof machine): Promise<unknown> => {
    await using replica = sqliteReplica(definition, directory);
    return await replica.machine.appliedIndex();
  };
  await assert.rejects(start(changed), /make the change in a new version/);
  assert.equal(await start(machine), 1);
  writeFileSync(fileIn(directory), 'x'.repeat(8_192));
  await assert.rejects(start(machine), { code: 'APPLY_FAILED', message: /not a database/ });
});

test('the snapshot of a state in memory is refused with what to do', async () => {
  await using replica = sqliteReplica(machine, newDirectory());
  await assert.rejects(
    async () => await replica.machine.restore(snapshotDataOf(new Uint8Array(200).fill(1))),
    /not a database.*kept its state in memory/,
  );
});
