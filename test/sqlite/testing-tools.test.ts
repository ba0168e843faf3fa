// The tools of `kommander/testing` with a service whose state is in SQLite.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine } from '../../src/index.ts';
import { sqlite } from '../../src/sqlite/index.ts';
import { checkMachine, testCluster } from '../../src/testing/index.ts';
import { pricedShows, shows } from '../support/sqlite-shows.ts';

test('a test cluster needs no directory for databases (slow)', async () => {
  await using cluster = await testCluster({ machines: { shows } });
  await cluster.node().service(shows).open('hamlet');
  await cluster.node().service(shows).later({ show: 'hamlet', seats: 2 });
  await cluster.crash('a');
  await cluster.advance(60_000);
  const node = await cluster.start('a');
  assert.equal((await node.service(shows).show('hamlet')).free, 98);
});

test('checkMachine compares databases, and allows a refusal after a change (slow)', async () => {
  await checkMachine(pricedShows, {
    commands: [
      { name: 'open', input: 'hamlet' },
      { name: 'book', input: { show: 'hamlet', seats: 13 } },
      { name: 'later', input: { show: 'hamlet', seats: 2 } },
    ],
  });
  const stamps = defineMachine({
    initial: sqlite({ schema: 'CREATE TABLE stamps (at INTEGER)' }),
    commands: { stamp: (db) => void db.run('INSERT INTO stamps VALUES (?)', performance.now()) },
  });
  await assert.rejects(
    checkMachine(stamps, { commands: [{ name: 'stamp', input: undefined }] }),
    /depends on the clock\n {2}after commands\[0\]/,
  );
});
