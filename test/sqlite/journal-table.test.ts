// The journal in SQLite never reads all its rows in one turn of the event loop: not for its tally,
// not after a rollback, and not to find a rare kind of record.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { blockLength, type RecordKind } from '../../src/services/service/journal-tally.ts';
import { Connection } from '../../src/sqlite/connection.ts';
import { countedRowsMax, SqliteJournal } from '../../src/sqlite/journal-table.ts';
import { OwnTables } from '../../src/sqlite/own-tables.ts';

const rowCount = 2 * countedRowsMax + 10;
const refusalPositions = [5, rowCount - 5];

function recordAt(position: number, kind: RecordKind = 'event') {
  return { position, key: 'k', timeMs: 0, kind, name: 'n', data: '1' };
}

function filled(t: TestContext) {
  const connection = new Connection(':memory:');
  t.after(() => connection.close());
  const own = new OwnTables(connection, 'log');
  connection.step('BEGIN');
  for (let at = 1; at <= rowCount; at++)
    own.journal.append(recordAt(at, refusalPositions.includes(at) ? 'refusal' : 'event'));
  own.summary.index = 1;
  own.save();
  connection.step('COMMIT');
  const reopened = () => new SqliteJournal(connection, { ...own.summary });
  return { connection, own, reopened };
}

test('the tally is counted in several turns, and not used if the journal has changed meanwhile', async (t) => {
  const { own, reopened } = filled(t);
  const journal = reopened();
  let turnCount = 0;
  await journal.prepareTally(async () => {
    turnCount += 1;
  });
  assert.deepEqual([turnCount, journal.tally], [2, own.journal.tally]);

  const changed = reopened();
  await changed.prepareTally(async () => {
    if (turnCount++ === 2) changed.delete([recordAt(1)]);
  });
  assert.deepEqual(changed.tally, reopened().tally);
});

test('a rollback corrects the tally without counting again', (t) => {
  const { connection, own, reopened } = filled(t);
  const { tally } = own.journal;
  connection.step('BEGIN');
  own.journal.dropThrough(blockLength + 7, 'event');
  own.journal.append(recordAt(rowCount + 1, 'failed'));
  connection.step('ROLLBACK');
  own.reload();
  assert.equal(own.journal.tally, tally);
  const { bytes, blocks, failedCounts } = reopened().tally;
  assert.deepEqual([tally.bytes, tally.blocks, tally.failedCounts], [bytes, blocks, failedCounts]);
  assert.equal([...own.journal.recordsAfter(0, 'event')].length, rowCount - 2);
});

test('after a commit that has failed, the tally is counted again', (t) => {
  const { connection, own, reopened } = filled(t);
  assert.ok(own.journal.tally.byteCount > 0);
  connection.step('BEGIN');
  own.journal.append(recordAt(rowCount + 1));
  own.summary.index = 2;
  own.save();
  connection.step('ROLLBACK');
  own.reload();
  assert.deepEqual(own.journal.tally, reopened().tally);
});

test('a search for a rare kind leaves out the blocks without it', (t) => {
  const { connection, own } = filled(t);
  assert.equal(own.journal.tally.blocks.refusal.size, 2);
  // Reading this row would fail.
  connection.raw.exec(
    `UPDATE _kommander_journal SET json = '{' WHERE position = ${2 * blockLength}`,
  );
  const positions = () => [...own.journal.recordsAfter(0, 'refusal')].map((it) => it.position);
  assert.deepEqual(positions(), refusalPositions);
  own.journal.dropThrough(rowCount, 'refusal');
  assert.deepEqual([positions(), own.journal.tally.bytes.refusal], [[], 0]);
});
