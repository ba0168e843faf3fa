// The database in which rows are sorted.

import assert from 'node:assert/strict';
import { DatabaseSync } from 'node:sqlite';
import { test } from 'node:test';
import { parentsFirst } from './order.ts';

test('rows are sorted in a database without a rollback journal', async (t) => {
  const modes: unknown[] = [];
  const close = Reflect.get(DatabaseSync.prototype, 'close');
  t.mock.method(DatabaseSync.prototype, 'close', function (this: DatabaseSync) {
    modes.push(this.prepare('PRAGMA journal_mode').get()?.journal_mode);
    close.call(this);
  });
  const noRows = (async function* () {})();
  const table = { columns: [], selfReferences: [] };
  for await (const _ of parentsFirst(noRows, { table } as never)) assert.fail('there is no row');
  assert.deepEqual(modes, ['off']);
});
