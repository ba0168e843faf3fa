// The keys of a state in SQLite: commands that change the rows of other keys, and the advice for a
// unique index that lacks the key.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { command, defineMachine, query } from '../../src/index.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { checkMachine, testCluster } from '../../src/testing/index.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { anything, sqliteReplica } from '../support/sqlite-replica.ts';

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

test('checkMachine finds a command that changes the row of another key (slow)', async () => {
  const opening = ['a', 'b'].map((input) => ({ name: 'open', input }) as const);
  const check = (input: string): Promise<void> =>
    checkMachine(bank, { commands: [...opening, { name: 'transfer', input }] });
  await check('a');
  await assert.rejects(check('b'), /transfer.*changed a row of "accounts" with another key/s);
});

test('such a command takes effect, is a finding, and prevents splits until a new version (slow)', async () => {
  await using cluster = await testCluster({ machines: { bank }, logger: () => {} });
  const service = cluster.node().service(bank);
  for (const id of 'ab') await service.open(id);
  await service.transfer('b');
  await assert.rejects(cluster.node().splitPartition(bank), { code: 'PARTITION_REFUSED', message });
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

test('only a change that stays counts, also after a restore or a merge (slow)', async () => {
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
