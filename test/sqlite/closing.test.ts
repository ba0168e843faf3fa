// SQLite copies its write-ahead log into the database when it closes, on the calling thread.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../src/base/sleep.ts';
import { defineMachine } from '../../src/index.ts';
import { Connection } from '../../src/sqlite/connection.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { nodeCluster } from '../support/node-cluster.ts';

const stateMachine = defineMachine({
  initial: sqlite({ schema: 'CREATE TABLE t (a)' }),
  commands: { add: (db: Database) => db.run('INSERT INTO t VALUES (1)').changes },
});

test('a database that takes long to close is no failure of the log store', async (t) => {
  await using cluster = nodeCluster({ nodes: 1, settings: { stateMachine } });
  const closed: string[] = [];
  const wal = cluster.seat('a').disk.attach(cluster.time);
  t.mock.method(cluster.seat('a').disk, 'attach', () => wal);
  t.mock.method(wal, 'close', async () => {
    for (const _ of ['write', 'sync']) await sleep(cluster.time, 1);
    closed.push('log');
  });
  await cluster.drive((await cluster.open('a')).service(stateMachine).add());
  const { mock } = t.mock.method(Connection.prototype, 'close', function (this: Connection) {
    mock.restore();
    this.close();
    cluster.time.stall(5_000);
    closed.push('database');
  });
  await cluster.close('a');
  assert.deepEqual(closed, ['database', 'log']);
});
