// The keys of a state in SQLite: commands that change the rows of other keys, and the advice for a
// unique index that lacks the key.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encode } from '../../src/base/codec.ts';
import { command, defineMachine, query } from '../../src/index.ts';
import { serviceStepCodec, serviceStepType } from '../../src/ports/service-steps.ts';
import { resultOf } from '../../src/services/commands/outcome.ts';
import { triggerLimits } from '../../src/sqlite/digest.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { checkMachine, testCluster } from '../../src/testing/index.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { withEarlierRules } from '../support/earlier-steps.ts';
import { anything, type SqliteReplica, sqliteReplica } from '../support/sqlite-replica.ts';

const initial = sqlite({
  schema: 'CREATE TABLE accounts (id TEXT PRIMARY KEY, balance CHECK (balance >= 0))',
  keys: { accounts: 'id' },
});
const add = (db: Database, id: string, amount: number): unknown =>
  db.run('UPDATE accounts SET balance = balance + ? WHERE id = ?', amount, id);
const open = command({ key: String }, (db: Database, id: string) => {
  db.run('INSERT INTO accounts VALUES (?, 100)', id);
});
const transfer = command({ key: () => 'a' }, (db: Database, to: string) => {
  add(db, 'a', -10);
  add(db, to, 10);
});
const queries = {
  balance: query({ key: String }, (db: Database, id: string) =>
    db.get('SELECT balance FROM accounts WHERE id = ?', id),
  ),
};
const bank = defineMachine({ initial, commands: { open, transfer }, queries });
const message = /changed a row of "accounts" with another key/;
const refusal =
  /key "a" cannot change or delete a row of "accounts" with the key "b".*context\.send/;

test('checkMachine finds a command that changes the row of another key (slow)', async () => {
  const opening = ['a', 'b'].map((input) => ({ name: 'open', input }) as const);
  const check = (input: string): Promise<void> =>
    checkMachine(bank, { commands: [...opening, { name: 'transfer', input }] });
  await check('a');
  await assert.rejects(check('b'), /transfer.*cannot change or delete a row of "accounts"/s);
});

test('such a command fails, and its partition can be split (slow)', async () => {
  await using cluster = await testCluster({ machines: { bank }, logger: () => {} });
  const service = cluster.node().service(bank);
  for (const id of 'ab') await service.open(id);
  await assert.rejects(service.transfer('b'), { code: 'COMMAND_FAILED', message: refusal });
  for (const id of 'ab') assert.deepEqual(await service.balance(id), { balance: 100 });
  await cluster.node().splitPartition(bank);
});

const linked = defineMachine({
  initial: sqlite({
    schema: `CREATE TABLE accounts (id TEXT PRIMARY KEY, balance);
      CREATE TABLE cards (id TEXT REFERENCES accounts ON DELETE CASCADE);
      CREATE TABLE orders (id TEXT, payee TEXT);
      CREATE TRIGGER pay AFTER INSERT ON orders
        BEGIN UPDATE accounts SET balance = 0 WHERE id = NEW.payee; END`,
    keys: { accounts: 'id', cards: 'id', orders: 'id' },
  }),
  ...anything,
});
const rowsOf = (db: Database): unknown =>
  ['accounts', 'cards', 'orders'].map((table) => db.all(`SELECT rowid, * FROM ${table}`));

async function withAccounts(replica: SqliteReplica): Promise<unknown> {
  for (const id of 'ab')
    await replica.write((db) => {
      db.run('INSERT INTO accounts VALUES (?, 100)', id);
      db.run('INSERT INTO cards VALUES (?)', id);
    }, id);
  return await replica.read(rowsOf);
}

for (const isStaged of [false, true])
  test(`a command that reaches another key fails, even if it catches the error${isStaged ? ', with staged rows' : ''}`, async (t) => {
    if (isStaged) t.mock.property(triggerLimits, 'argumentBytesMax', 0);
    await using replica = sqliteReplica(linked);
    const before = await withAccounts(replica);
    await replica.transact();
    await using restored = sqliteReplica(linked);
    const snapshot = await bytesOfSnapshot(await replica.machine.snapshot());
    await restored.machine.restore(snapshotDataOf(snapshot));
    for (const sql of [
      'UPDATE accounts SET balance = 0',
      'UPDATE OR FAIL accounts SET balance = 0',
      'UPDATE OR IGNORE accounts SET balance = 0',
      "UPDATE OR REPLACE accounts SET id = 'a' WHERE id = 'b'",
      "UPDATE cards SET id = 'a' WHERE id = 'b'",
      'DELETE FROM cards',
      'DELETE FROM accounts RETURNING id',
      "DELETE FROM accounts WHERE id = 'b'",
      "INSERT INTO orders VALUES ('a', 'b')",
      "INSERT INTO accounts VALUES ('b', 0) ON CONFLICT DO UPDATE SET balance = 0",
      "REPLACE INTO accounts VALUES ('b', 0)",
      "REPLACE INTO cards (rowid, id) VALUES (2, 'a')",
      "UPDATE OR REPLACE cards SET oid = 2 WHERE id = 'a'",
    ])
      for (const each of [replica, restored]) {
        const writing = each.write((db) => {
          add(db, 'a', -10);
          assert.throws(() => db.transaction(() => db.run(sql)), TypeError);
        }, 'a');
        const expected = /key "a" .* "(accounts|cards)" .* key "b".*context\.send/;
        await assert.rejects(writing, { code: 'COMMAND_FAILED', message: expected }, sql);
        assert.deepEqual(await each.read(rowsOf), before, sql);
      }
    await replica.write((db) => {
      db.run("REPLACE INTO cards (rowid, id) VALUES (1, 'a')");
      db.run("DELETE FROM accounts WHERE id = 'a'");
    }, 'a');
    assert.equal((await replica.machine.agenda()).splitObstacle, undefined);
  });

test('a command that shares a commit with the step can undo a part while it iterates', async () => {
  const countOrders = (db: Database): number => {
    db.run("INSERT INTO orders VALUES ('a', NULL), ('a', NULL), ('a', NULL)");
    let count = 0;
    for (const _row of db.prepare('SELECT * FROM orders').iterate()) {
      assert.throws(() => db.transaction(() => assert.fail()));
      count += 1;
    }
    return count;
  };
  for (const isNew of [true, false]) {
    await using replica = sqliteReplica(linked);
    if (!isNew) await withAccounts(replica);
    const data = encode(serviceStepCodec, { kind: 'transact', version: 1, secret: '0'.repeat(64) });
    const step = { ...replica.entry(() => {}), type: serviceStepType, data };
    const outcomes = await replica.machine.apply([step, replica.entry(countOrders, 'a')]);
    assert.equal(resultOf(outcomes?.[1]), 3);
  }
});

test('before the step, an insert fails with its earlier text, and REPLACE is not watched', async () => {
  await using replica = sqliteReplica(linked);
  await withAccounts(replica);
  await assert.rejects(
    replica.write((db) => db.run("INSERT INTO cards VALUES ('b')"), 'a'),
    /to another partition \(/,
  );
  await replica.write((db) => db.run("REPLACE INTO cards (rowid, id) VALUES (2, 'a')"), 'a');
  await replica.write((db) => assert.throws(() => db.run("INSERT INTO cards VALUES ('b')")), 'a');
});

test('a command that turns the error at another key into its own still fails with that', async () => {
  await using replica = sqliteReplica(linked);
  await withAccounts(replica);
  await replica.transact();
  const writing = replica.write((db) => {
    try {
      add(db, 'b', 10);
    } catch {
      throw new Error('no such account');
    }
  }, 'a');
  await assert.rejects(writing, { message: refusal });
});

test('before the step, such a command takes effect, is a finding, and prevents splits until a new version (slow)', async () => {
  const earlier = withEarlierRules(bank);
  await using cluster = await testCluster({ machines: { bank: earlier }, logger: () => {} });
  const service = cluster.node().service(earlier);
  for (const id of 'ab') await service.open(id);
  await service.transfer('b');
  await assert.rejects(cluster.node().splitPartition(earlier), {
    code: 'PARTITION_REFUSED',
    message,
  });
  assert.deepEqual(await service.balance('b'), { balance: 110 });
  const { findings } = await cluster.node().explain();
  assert.match(findings.find(({ cause }) => cause === 'apply-bug')?.evidence.join() ?? '', message);
  const next = defineMachine({
    version: 2,
    previous: bank,
    initial,
    commands: { open, create: open },
    queries,
  });
  for (const id of cluster.nodeIds) await cluster.restart(id, { machines: { bank: next } });
  await cluster.node().service(next).create('c');
  await cluster.node().splitPartition(next);
});

test('before the step, only a change that stays counts, also after a restore or a merge (slow)', async () => {
  const machine = defineMachine({ initial, ...anything });
  const cases: [(db: Database) => unknown, boolean][] = [
    [(db) => db.run("DELETE FROM accounts WHERE id = 'b'"), true],
    [(db) => db.run("UPDATE OR REPLACE accounts SET id = 'a' WHERE id = 'b'"), true],
    [(db) => db.run("DELETE FROM accounts WHERE id = 'a'"), false],
    [(db) => [add(db, 'b', 1), add(db, 'a', -101)], false],
    [(db) => assert.throws(() => db.transaction(() => [add(db, 'b', 1), db.run('?')])), false],
    [(db) => assert.throws(() => db.run('UPDATE accounts SET balance = 1 - rowid')), false],
  ];
  for (const [work, isFound] of cases) {
    await using replica = sqliteReplica(machine);
    await using restored = sqliteReplica(machine);
    await using merged = sqliteReplica(machine);
    for (const id of 'ba') await replica.write((db) => open(db, id, undefined as never), id);
    await replica.machine.apply([replica.entry(work, 'a'), replica.entry(() => {})]);
    const snapshot = await bytesOfSnapshot(await replica.machine.snapshot());
    await restored.machine.restore(snapshotDataOf(snapshot));
    const range = { fromHash: 1, endHash: 2, has: () => true };
    await merged.machine.restoreRange(range, snapshotDataOf(snapshot), 9);
    for (const { machine: each } of [replica, restored, merged])
      assert.equal((await each.agenda()).splitObstacle !== undefined, isFound, String(work));
  }
});

test('the refusal of a unique index names it, and proposes what is possible', () => {
  for (const [schema, expected] of [
    ['(id PRIMARY KEY, email UNIQUE)', /UNIQUE \(email\) of "t".*write \(id, email\).*all keys/],
    ['(id, n INTEGER PRIMARY KEY)', /PRIMARY KEY \(n\) of "t".*write \(id, n\)/],
    ['(id, a); CREATE UNIQUE INDEX i ON t (lower(a))', /the unique index "i".*write \(id, …\)/],
    ['(id PRIMARY KEY COLLATE NOCASE)', /"id" without a collation in PRIMARY KEY \(id\) of "t"/],
  ] as const)
    assert.throws(() => sqlite({ schema: `CREATE TABLE t ${schema}`, keys: { t: 'id' } }), {
      code: 'INVALID_OPTION',
      message: expected,
    });
});
