// A continuous backup into a real directory, of a service in SQLite on a node in a worker thread,
// restored by the command line.
// Slow: it opens real nodes, and starts processes.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import process from 'node:process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { defineMachine, openNode, restoreBackup } from '../../../src/index.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { memoryStore } from '../../support/memory-store.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const notes = defineMachine({
  initial: sqlite({ schema: 'CREATE TABLE notes (text TEXT)' }),
  commands: {
    add: (db: Database, text: string) => db.run('INSERT INTO notes VALUES (?)', text).changes,
    clear: (db: Database) => db.run('DELETE FROM notes').changes,
  },
  queries: { all: (db: Database) => db.all('SELECT text FROM notes').map((row) => row.text) },
});
const options = { machines: { notes }, logger: () => {} };
const patience = { timeoutMs: 60_000 };

async function kommander(...words: string[]): Promise<string> {
  const main = join(import.meta.dirname, '../../../src/server/main.ts');
  return (await promisify(execFile)(process.execPath, [main, ...words])).stdout;
}

test('a deletion is undone on a single node, whose own backup can be restored again', async (t) => {
  const path = temporaryDirectory(t);
  const [to, then] = [join(path, 'backup'), join(path, 'then')];
  const live = { ...options, data: join(path, 'live'), worker: true };
  await assert.rejects(openNode({ ...live, backup: { to: memoryStore() } }), {
    code: 'INVALID_OPTION',
    message: /cannot reach a worker thread/,
  });
  await using node = await openNode({ ...live, backup: { to } });
  const stored = async (holder: typeof node): Promise<string> => {
    const sinceMs = Date.now();
    for (;;) {
      const { ageMs = Infinity, newestCutMs } = holder.status().backup ?? {};
      if (newestCutMs && ageMs + 50 < Date.now() - sinceMs)
        return new Date(newestCutMs).toISOString();
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
  };
  await node.service(notes).add('first', patience);
  await stored(node);
  await node.service(notes).add('second', { ...patience, idempotencyKey: 'once' });
  const at = await stored(node);
  await node.service(notes).clear(undefined, patience);
  await stored(node);

  assert.match(
    await kommander('backup', 'check', '--from', to),
    /all are intact\n.*\n {2}20\S+ to 20/,
  );
  const said = await kommander('restore', '--from', to, '--at', at, '--data', then);
  assert.ok(
    said.startsWith(
      `chose the recovery point of ${at}\nthe first start needs version 1 of notes\n`,
    ),
    said,
  );
  const again = join(path, 'again');
  await using restored = await openNode({ ...options, data: then, backup: { to: again } });
  await stored(restored);
  await restored.service(notes).add('second', { ...patience, idempotencyKey: 'once' });
  await restored.service(notes).add('third', patience);
  await stored(restored);

  const data = join(path, 'last');
  await restoreBackup({
    from: again,
    wal: durableWal({ path: data }),
    nodeId: 'local',
    members: ['local'],
  });
  await using last = await openNode({ ...options, data });
  assert.deepEqual(await last.service(notes).all(undefined, patience), [
    'first',
    'second',
    'third',
  ]);
});
