// One short way through each part that a user meets, with real processes and a kill. The service of
// the first guide is in `../docs/programs.test.ts`, and stored data in
// `../compatibility/released-data.test.ts`.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { createClient } from '../../src/client/with-recipes.ts';
import type { Call } from '../power-cuts/sqlite-node.ts';
import { statusOf } from '../server/support.ts';
import { startCommand } from '../support/command-line.ts';
import { NodeProcess, openProcesses } from '../support/node-process.ts';
import { freeMembers } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

test('three servers whose leader is killed', async (t) => {
  const nodes = await openProcesses(t);
  const urls = nodes.map(({ url }) => url);
  const client = createClient({ urls });
  t.after(() => client.close());
  const lock = client.lock('l', { leaseMs: 600_000 });
  const queue = client.queue<string>('q');
  const keys = Array.from({ length: 12 }, (_, at) => `key-${at}`);
  for (const key of keys) await client.put(key, `value of ${key}`);
  const held = await lock.acquire();
  await queue.push('job');

  const leader = (await statusOf(urls[0] ?? ''))?.partitions.at(-1)?.leader;
  assert.equal(await nodes.find(({ nodeId }) => nodeId === leader)?.end('SIGKILL'), 'SIGKILL');

  await t.test('keep their keys, and take new ones', async () => {
    for (const key of keys) {
      assert.equal((await client.get(key))?.text(), `value of ${key}`);
      await client.put(key, 'later');
    }
  });

  await t.test('keep their jobs and locks', async () => {
    assert.deepEqual(await queue.size(), { ready: 1, taken: 0 });
    await held.release();
    assert.ok((await lock.run(({ token }) => token)) > held.token);
  });

  await t.test('answer the command line', async () => {
    await client.put('greeting', 'hello');
    const url = nodes.find(({ hasEnded }) => !hasEnded)?.url ?? '';
    const { code, stdout, stderr } = await startCommand(['get', 'greeting', '--url', url]);
    assert.deepEqual({ code, stdout }, { code: 0, stdout: 'hello' }, stderr);
  });
});

test('a service in SQLite has its rows and its receipts after a kill', async (t) => {
  const given = ['a', temporaryDirectory(t), JSON.stringify(await freeMembers(['a']))];
  const program = join(import.meta.dirname, '../power-cuts/sqlite-node.ts');
  const node = new NodeProcess([program, ...given], { t, ipc: true });
  for (const sequence of [1, 2, 3]) assert.equal(await countAt(node, sequence), sequence);
  await node.end('SIGKILL');
  node.restart();
  assert.equal(await countAt(node, 2), 2);
  assert.equal(await countAt(node, 4), 4);
});

/** Repeats a write under its idempotency key while it fails: that node's time limit is short. */
async function countAt(node: NodeProcess, sequence: number): Promise<unknown> {
  const call: Call = { kind: 'write', write: { writer: 'w', sequence, bytes: 16 } };
  for (let attempt = 1; ; attempt++) {
    node.child.send([attempt, call]);
    const [, answer] = await node.message<[number, Record<string, unknown>]>();
    if (answer.error === undefined) return answer.result;
    assert.ok(attempt < 20, JSON.stringify(answer));
  }
}
