// An error that follows from a statement and the data fails the command, and stops no replica. An
// error of one node's disk is never a result.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { command, defineMachine, type KeyRange } from '../../src/index.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { bytesOfSnapshot, snapshotDataOf } from '../../src/testing/snapshot-bytes.ts';
import { anything, type SqliteReplica, sqliteReplica } from '../support/sqlite-replica.ts';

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
