// Rows that a schema inserts with random numbers or the time.
// Slow: the first query must come before the leader's first step, as it does in real time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine, openNode } from '../../src/index.ts';
import { type Database, sqlite } from '../../src/sqlite/index.ts';
import { SqliteStore } from '../../src/sqlite/store.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

const patient = { timeoutMs: 50_000 };
const seeds = {
  'random numbers': 'id PRIMARY KEY DEFAULT (hex(randomblob(8)))',
  'the time': 'id DEFAULT CURRENT_TIMESTAMP',
};

for (const [name, column] of Object.entries(seeds)) {
  for (const worker of [false, true]) {
    test(`a row that is seeded with ${name} keeps the values that were read${worker ? ', in a worker thread' : ''}`, async (t) => {
      const schema = `CREATE TABLE teams (${column}, name); INSERT INTO teams (name) VALUES (1), (2)`;
      const teams = defineMachine({
        initial: sqlite({ schema }),
        commands: { touch: () => {} },
        queries: { ids: (db: Database) => db.all('SELECT id FROM teams').map(({ id }) => id) },
      });
      await using node = await openNode({
        nodeId: 'a',
        members: ['a'],
        data: temporaryDirectory(t),
        listen: '127.0.0.1:0',
        machines: { teams },
        logger: () => {},
        tickMs: 10,
        worker,
      });
      const service = node.service(teams);
      const subscribed = async (): Promise<unknown> => {
        for await (const { state } of node.subscribe(teams, { from: { query: 'ids' } }))
          return state?.answer;
        return undefined;
      };
      const before = await Promise.all([
        service.ids(undefined, patient),
        service.ids(undefined, { ...patient, consistency: 'local' }),
        subscribed(),
      ]);
      await service.touch(undefined, patient);
      const after = await service.ids(undefined, patient);
      assert.deepEqual(before, [after, after, after]);

      // A direct read, and a bounded one, meet that moment too rarely to be left to chance.
      for (const times of worker ? [1] : [1, 2]) {
        t.mock.getter(SqliteStore.prototype, 'isProvisional', () => true, { times });
        const bounded = { ...patient, consistency: 'bounded', maxStalenessMs: 60_000 } as const;
        assert.deepEqual(await service.ids(undefined, bounded), after);
      }
    });
  }
}
