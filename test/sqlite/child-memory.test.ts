// The child processes of a node end before they exhaust the memory of its container.
// Slow: they are real processes, which fill a few hundred MiB.

import assert from 'node:assert/strict';
import process from 'node:process';
import { type TestContext, test } from 'node:test';
import { readerProgram } from '../../src/sqlite/generated/programs.ts';
import { containerShares, SqlProcess } from '../../src/sqlite/processes/sql-process.ts';
import { lowerLimits } from '../support/lower-limits.ts';
import { lacks } from '../support/needs.ts';

const mib = 1_048_576;

/** Holds about 300 MiB in a new process for a while, and then counts. */
function fillIn(t: TestContext, containerBytes: number): Promise<unknown> {
  t.mock.method(process, 'constrainedMemory', () => containerBytes);
  const child = new SqlProcess(readerProgram, 1_024 * mib);
  t.after(() => child.end());
  const numbers = (last: number): string =>
    `(WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ${last}) SELECT i FROM n)`;
  const definitions = [`CREATE TABLE t AS SELECT zeroblob(${mib}) || i FROM ${numbers(300)}`];
  const sql = `SELECT count(*) FROM ${numbers(3e6)}`;
  return child.ask({ step: 'job', definitions, sql, bytesMax: 100 });
}

test('a child process gets at most half of the container', async (t) => {
  lowerLimits(t, containerShares, { family: 100 });
  await assert.rejects(fillIn(t, 400 * mib), /more than 200 MiB of memory/);
  assert.ok('lines' in Object(await fillIn(t, 1_600 * mib)));
});

test('a child process ends when the node and its children fill the container', {
  skip: lacks('Linux'),
}, async (t) => {
  lowerLimits(t, containerShares, { child: 100 });
  await assert.rejects(fillIn(t, 300 * mib), /more than the node has left/);
});
